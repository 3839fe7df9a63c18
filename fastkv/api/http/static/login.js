// The form for a password or a token, and the button that logs out.

import { hasCredentials, setCredentials } from './api.js';
import { toBase64 } from './bytes.js';
import { $, setText } from './dom.js';

/**
 * Call `onEntered` whenever the user submits credentials.
 * @param {() => void} onEntered
 */
export function watchLogin(onEntered) {
  $('login').addEventListener('submit', (event) => {
    event.preventDefault();
    const name = $('login-name').value;
    const secret = $('login-secret').value;
    const basic = toBase64(new TextEncoder().encode(`${name}:${secret}`));
    const isToken = !name && /^[!-~]+$/.test(secret.trim());
    setCredentials(isToken ? `Bearer ${secret.trim()}` : `Basic ${basic}`);
    $('login-secret').value = '';
    setText($('login-note'), '');
    onEntered();
  });
  $('logout').addEventListener('click', () => {
    sessionStorage.clear();
    history.replaceState(null, '', location.pathname);
    location.reload();      // nothing that this user has seen stays on the page
  });
}

/**
 * Show the form instead of the views. `reason` is why the node has refused the credentials, if there were any.
 * @param {string} reason
 */
export function askForLogin(reason) {
  setText($('login-note'), hasCredentials() ? `Cannot log in: ${reason}.` : '');
  setCredentials('');
  for (const dialog of document.querySelectorAll('dialog')) dialog.close();
  $('user').hidden = $('logout').hidden = true;
  $('login').hidden = false;
  $($('login-name').value ? 'login-secret' : 'login-name').focus();
}

/** @param {string} name */
export function showUser(name) {
  setText($('user'), `Logged in as ${name}`);
  $('user').hidden = !name;
  $('login').hidden = true;
  $('logout').hidden = !hasCredentials();      // the page cannot forget a certificate, or the login at a proxy
}
