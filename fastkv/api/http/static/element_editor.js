// The dialog that adds, changes or removes one element of a collection.
//
// A write applies only if the element is still as it was shown, so other clients may keep changing the collection.

import { ApiError, editElement } from './api.js';
import { bytesOf, parseKey, showKey, toBase64 } from './bytes.js';
import { $, el, rescueFocus, setText } from './dom.js';

const INPUTS = {
  list: ['value'], hash: ['field', 'value'], set: ['member'], zset: ['member', 'score'], stream: ['field', 'value'],
};

/** Open the dialog for an element as the node has listed it, or for a new one if `item` is undefined. */
export function openEditor(db, key, type, item, onWritten) {
  const isFixed = item && type === 'stream';
  const inputs = (isFixed ? [] : INPUTS[type]).map((name) => el('textarea', {
    name, rows: name === 'value' ? 4 : 1, spellcheck: 'false',
  }, item && (name === 'score' ? item.score : showKey(bytesOf(item, name)))));
  const note = el('p', { class: 'note', role: 'status' },
    isFixed ? `The entry ${item.id} can be removed, but not changed.` : '\\xNN enters a byte, and \\\\ a backslash.');
  const typed = () => Object.fromEntries(
    inputs.map(({ name, value }) => [`${name}_base64`, toBase64(parseKey(name === 'score' ? value.trim() : value))]));

  async function send(add) {
    const focused = document.activeElement;
    form.inert = true;
    try {
      await editElement(db, key, { type, remove: item, add });
      if (form.isConnected) $('editor').close();
      onWritten();
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      note.classList.add('bad');
      setText(note, error.message + (error.isUnknown ? ' The change may or may not have been applied.' : ''));
    } finally {
      form.inert = false;
      rescueFocus(focused);
    }
  }

  const button = (name, click, tone) => el('button', { type: 'button', 'data-role': name, class: tone, click }, name);
  const form = el('div', { class: 'editor' },
    el('h3', { class: 'key' }, showKey(key)), ...inputs.map((input) => el('label', {}, input.name, input)), note,
    el('div', { class: 'actions' },
      button('Cancel', () => $('editor').close()), item && button('Remove', () => send(), 'danger'),
      isFixed ? null : button('Save', () => send(typed()))));
  $('editor').replaceChildren(form);
  $('editor').onclose = () => rescueFocus($('value'));      // the element's row may have been redrawn
  $('editor').showModal();
}
