// An input for bytes. What is typed is what is stored, unless its checkbox selects an encoding.

import { fromBase64, isPlain, parseKey, showKey, textOf, toBase64 } from './bytes.js';
import { el, required } from './dom.js';

export const BASE64 = { name: 'base64', show: toBase64, parse: fromBase64 };
export const ESCAPES = { name: 'text with \\xNN escapes', show: showKey, parse: parseKey };

export class BytesInput {
  #field;
  #encoding;
  #onError;
  /** @type {HTMLInputElement} */
  #box = el('input', { type: 'checkbox', click: (event) => this.#convert(event) });

  /**
   * `field` is an input or a textarea. Bytes that it cannot hold as text start in the encoding.
   * @param {HTMLInputElement | HTMLTextAreaElement} field
   * @param {Bytes} bytes
   * @param {Encoding} encoding
   * @param {(text: string) => void} onError
   */
  constructor(field, bytes, encoding, onError) {
    this.#field = field;
    this.#encoding = encoding;
    this.#onError = onError;
    this.#box.checked = !this.#fits(bytes);
    field.value = this.#box.checked ? encoding.show(bytes) : required(textOf(bytes));
    this.#box.dataset.role = `encoded-${field.name}`;
    this.toggle = el('label', { class: 'toggle' }, this.#box, `${field.name} as ${encoding.name}`);
  }

  /** Return the entered bytes, or show an error and return null if the input is invalid. */
  read(isEncoded = this.#box.checked) {
    const text = this.#field.value;
    if (text.isWellFormed?.() === false) return this.#refuse('is not valid Unicode');
    try {
      return isEncoded ? this.#encoding.parse(text) : new TextEncoder().encode(text);
    } catch {
      return this.#refuse(`is not valid ${this.#encoding.name}`);
    }
  }

  /** @param {Bytes} bytes */
  #fits(bytes) {
    return isPlain(bytes) && (this.#field.type === 'textarea' || !bytes.includes(10));
  }

  /** @param {string} text */
  #refuse(text) {
    this.#onError(`The ${this.#field.name} ${text}.`);
    return null;
  }

  /**
   * Show the same bytes in the other form. The checkbox has already changed.
   * @param {Event} event
   */
  #convert(event) {
    const bytes = this.read(!this.#box.checked);
    if (bytes && this.#box.checked) this.#field.value = this.#encoding.show(bytes);
    else if (bytes && this.#fits(bytes)) this.#field.value = required(textOf(bytes));
    else {
      event.preventDefault();
      if (bytes) this.#refuse('cannot be edited as text; clear it first');
    }
  }
}
