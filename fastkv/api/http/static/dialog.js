// The two modal dialogs: a question, and a small form.

import { ApiError } from './api.js';
import { $, el, focusedElement, rescueFocus, setText } from './dom.js';

/**
 * Ask before something is deleted, and return whether the user has agreed.
 * @param {string} question
 * @param {string} verb
 * @returns {Promise<boolean>}
 */
export function askFirst(question, verb) {
  const dialog = $('confirm');
  setText($('confirm-text'), question);
  setText($('confirm-yes'), verb);
  dialog.showModal();
  $('confirm-no').focus();
  return new Promise((resolve) => {
    dialog.onclose = () => dialog.open || resolve(false);      // the event of an earlier question may be late
    $('confirm-no').onclick = () => dialog.close();
    $('confirm-yes').onclick = () => {
      resolve(true);
      dialog.close();
    };
  });
}

/**
 * @param {string} name
 * @param {() => unknown} click
 * @param {string} [tone]
 */
export const button = (name, click, tone) => (
  el('button', { type: 'button', 'data-role': name, class: tone, click }, name));

export class FormDialog {
  /** @type {FormDialog | undefined} */
  static #last;

  note = el('p', { class: 'note', role: 'status' });
  /** Called when the form has been closed, possibly more than once. */
  onClosed = () => {};
  #form = el('div', { class: 'editor' });

  /**
   * Show the form. Enter in an input clicks the last button.
   * @param {string} title
   * @param {Child[]} fields
   * @param {Child[]} buttons
   */
  open(title, fields, buttons) {
    const actions = el('div', { class: 'actions' }, button('Cancel', () => this.close()), ...buttons);
    this.#form = el('div', {
      class: 'editor',
      keydown: (event) => {
        if (event.key !== 'Enter' || !event.target.matches('input:not([type=checkbox])')) return;
        event.preventDefault();
        actions.lastChild?.dispatchEvent(new Event('click'));
      },
    }, el('h3', { class: 'key' }, title), ...fields, this.note, actions);
    // The browser reports a close late, so the event of the last form may arrive while this one is open.
    FormDialog.#last?.onClosed();
    FormDialog.#last = this;
    $('editor').replaceChildren(this.#form);
    $('editor').onclose = () => {
      if ($('editor').open) return;
      this.onClosed();
      rescueFocus($('value'));      // the button that opened it may have been redrawn
    };
    $('editor').showModal();
  }

  close() {
    if (this.#form.isConnected) $('editor').close();
  }

  /** @param {string} text */
  showError(text) {
    this.note.classList.add('bad');
    setText(this.note, text);
  }

  /**
   * Send a write. Close the form and call `onWritten`, or else show the error.
   * @param {() => Promise<unknown>} write
   * @param {() => unknown} onWritten
   */
  async submit(write, onWritten) {
    const focused = focusedElement();
    this.#form.inert = true;
    try {
      await write();
      this.close();
      onWritten();
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      this.showError(error.message + (error.isUnknown ? ' The change may or may not have been applied.' : ''));
    } finally {
      this.#form.inert = false;
      rescueFocus(focused);
    }
  }
}
