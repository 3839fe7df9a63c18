// The dialog that adds, changes or removes one element of a collection.
//
// A write applies only if the element is still as it was shown, so other clients may keep changing the collection.

import { editElement } from './api.js';
import { bytesOf, showKey, toBase64 } from './bytes.js';
import { BASE64, BytesInput } from './bytes_input.js';
import { FormDialog, button } from './dialog.js';
import { el, required, setText } from './dom.js';

/** @typedef {'field' | 'member' | 'value' | 'score'} InputName */

/** @type {Record<CollectionType, InputName[]>} */
const INPUTS = {
  list: ['value'], hash: ['field', 'value'], set: ['member'], zset: ['member', 'score'], stream: ['field', 'value'],
};

/**
 * Open the dialog for an element as the node has listed it, or for a new one if `item` is undefined.
 * With `create`, it is the first element of a new key.
 * @param {string} db
 * @param {Bytes} key
 * @param {CollectionType} type
 * @param {CollectionElement | undefined} item
 * @param {() => unknown} onWritten
 */
export function openEditor(db, key, type, item, onWritten, create = false) {
  const dialog = new FormDialog();
  const isFixed = item && type === 'stream';
  if (isFixed) setText(dialog.note, `The entry ${item.id} can be removed, but not changed.`);
  /** @param {string} text */
  const showError = (text) => dialog.showError(text);
  const inputs = (isFixed ? [] : INPUTS[type]).map((name) => createInput(name, item, showError));

  function save() {
    const typed = inputs.map(({ name, read }) => ({ name, bytes: read() }));
    if (typed.some(({ bytes }) => !bytes)) return;
    send(Object.fromEntries(typed.map(({ name, bytes }) => [`${name}_base64`, toBase64(required(bytes))])));
  }

  /** @param {Record<string, string>} [add] */
  const send = (add) => dialog.submit(() => editElement(db, key, { type, remove: item, add, create }), onWritten);

  dialog.open(showKey(key), inputs.flatMap(({ parts }) => parts),
    [item && button('Remove', () => send(), 'danger'), isFixed ? null : button('Save', save, 'main')]);
}

/**
 * Create the `parts` of the form for one cell, and a function to `read` its bytes.
 * @param {InputName} name
 * @param {CollectionElement | undefined} item
 * @param {(text: string) => void} showError
 */
function createInput(name, item, showError) {
  const area = el('textarea', { name, rows: name === 'value' ? 4 : 1, spellcheck: 'false' });
  const label = el('label', {}, name, area);
  if (name === 'score') {
    area.value = `${item?.score ?? ''}`;
    return { name, parts: [label], read: () => new TextEncoder().encode(area.value.trim()) };
  }
  const input = new BytesInput(area, bytesOf(item ?? {}, name), BASE64, showError);
  return { name, parts: [label, input.toggle], read: () => input.read() };
}
