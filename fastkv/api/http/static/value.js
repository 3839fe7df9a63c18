// The value of one key: shown as text, hexadecimal or base64; edited and deleted where the node lets the page write.
//
// Every write names the revision that was shown, so that nothing is overwritten that nobody has seen, and has a name of
// its own, so that it can be sent again where its answer was lost. Where somebody else was faster, their value is shown
// beside what was typed, and the write can go on over that one.

import { Refused, get, onceKey, put, remove } from './api.js';
import { bytesOf, fromBase64, hexDump, isAddressable, parseKey, showKey, textOf, toBase64 } from './bytes.js';
import { $, make, moment, say, size, whole } from './dom.js';

const SHOWN_BYTES = 65_536;
const VIEWS = { Text: (bytes) => textOf(bytes), Hex: hexDump, Base64: toBase64 };

/** Whether a text field gives back these bytes as they are: it knows no carriage return. */
const isPlain = (bytes) => textOf(bytes) !== null && !/[\r\0]/.test(textOf(bytes));

export class ValuePane {
  #host = $('value');
  #key = null;
  #shown = null;
  #view = 'Text';
  #writes = false;
  #form = null;
  #goOn = null;
  #loading = null;
  #onWritten;

  /** `onWritten(key)` is told of what this pane has written, `onWritten(null)` of what it has deleted. */
  constructor(onWritten) {
    this.#onWritten = onWritten;
    this.#empty();
  }

  /** Whether the page may write. */
  allow(writes) {
    if (writes === this.#writes) return;
    this.#writes = writes;
    if (this.#shown && !this.#form) this.#show();
  }

  /** Show a key's value. */
  async open(key) {
    this.#key = key;
    this.#form = null;
    await this.#load();
  }

  /** Something in the store has changed: look again, unless it is this pane's own write. What is edited stays. */
  async refresh() {
    if (this.#key && !this.#form?.dataset.busy) await this.#load(true);
  }

  async #load(isAgain = false) {
    this.#loading?.abort();
    const loading = new AbortController();
    this.#loading = loading;
    const key = this.#key;
    try {
      const { answer, etag, isStale } = await this.#read(key, loading.signal);
      const isSame = isAgain && this.#shown?.etag === etag && this.#shown.isStale === isStale;
      if (isSame || key !== this.#key) return;
      const { revision, version } = answer;
      if (this.#form) {
        if (etag !== this.#shown?.etag && !this.#offers) {
          this.#note('bad', `Somebody else has changed it: revision ${revision}.`);
          this.#offer({ answer, etag });
        }
        return;
      }
      this.#shown = { bytes: bytesOf(answer, 'value'), etag, isStale, revision, version, ends: endOf(answer) };
      this.#show();
    } catch (error) {
      if (loading.signal.aborted || key !== this.#key) return;
      const isGone = error.code === 'KEY_NOT_FOUND';
      if (!this.#form) this.#empty(isGone ? 'The key does not exist any more.' : error.message, 'bad');
      else if (!this.#offers) {
        this.#note('bad', isGone ? 'Deleted by somebody else.' : error.message);
        if (isGone) this.#offer(null);
      }
    }
  }

  async #read(key, signal) {
    if (isAddressable(key)) return get(key, signal);
    throw new Refused(`A browser cannot ask for the key ${showKey(key)}: it takes it for a directory. Use the shell.`);
  }

  // -- showing -------------------------------------------------------------------------------------------------------

  #empty(text = 'Choose a key to see its value.', tone = '') {
    this.#shown = null;
    const name = this.#key && tone ? [make('h3', { class: 'key' }, showKey(this.#key))] : [];
    this.#fill(...name, make('p', { class: `nothing ${tone}` }, text));
  }

  #fill(...children) {
    const focused = this.#host.contains(document.activeElement) ? document.activeElement.dataset.role : null;
    this.#host.replaceChildren(...children.filter(Boolean));
    if (focused) this.#host.querySelector(`[data-role="${focused}"]`)?.focus();
  }

  #show() {
    const { bytes, revision, version, isStale, ends } = this.#shown;
    const isText = textOf(bytes) !== null;
    const view = isText || this.#view !== 'Text' ? this.#view : 'Hex';
    const facts = [`revision ${whole(revision)}`, `version ${whole(version)}`, size(bytes.length),
      isText ? 'UTF-8' : 'binary', ...(ends.at ? [`ends at ${moment(ends.at)}`] : []),
      ...(ends.lease ? [`ends with lease ${ends.lease}`] : []), ...(isStale ? ['this node’s own copy: no leader'] : [])];
    const cut = beginning(bytes, view);
    this.#fill(
      make('h3', { class: 'key' }, showKey(this.#key)),
      make('p', { class: 'note' }, facts.join(' · ')),
      make('div', { class: 'bar' }, this.#choice(view, isText), this.#writes ? this.#actions() : null),
      make('pre', { tabindex: 0, 'aria-label': `The value as ${view}` }, VIEWS[view](cut)),
      bytes.length ? null : make('p', { class: 'nothing' }, 'The value is empty.'),
      bytes.length > cut.length && make('p', { class: 'note' }, `The first ${size(cut.length)} of it.`),
    );
  }

  #choice(chosen, isText) {
    const choose = (name) => {
      this.#view = name;
      this.#show();
    };
    return make('div', { class: 'choice', role: 'group', 'aria-label': 'Show as' },
      ...Object.keys(VIEWS).map((name) => make('button', {
        type: 'button', 'data-role': name, 'aria-pressed': String(name === chosen), click: () => choose(name),
        disabled: name === 'Text' && !isText,
      }, name)));
  }

  #actions() {
    return make('div', { class: 'actions' },
      make('button', { type: 'button', 'data-role': 'edit', click: () => this.#edit() }, 'Edit'),
      make('button', { type: 'button', 'data-role': 'delete', class: 'danger', click: () => this.#ask() }, 'Delete'));
  }

  #note(tone, text) {
    const note = this.#host.querySelector('[data-role="note"]');
    note.className = `notice ${tone}`;
    say(note, text);
  }

  // -- writing -------------------------------------------------------------------------------------------------------

  /** A form for a key that does not exist yet. */
  create(prefix) {
    this.#key = this.#shown = null;
    const name = make('input', { id: 'new-name', autocomplete: 'off', spellcheck: 'false', required: true });
    name.value = showKey(prefix);
    name.addEventListener('input', () => this.#withdraw());
    const blank = { bytes: new Uint8Array(), etag: null, ends: {} };
    this.#openForm('New key', [make('label', { for: 'new-name' }, 'Key'), name], blank, () => parseKey(name.value));
    name.focus();
  }

  #edit() {
    this.#openForm(showKey(this.#key), [], this.#shown, () => this.#key);
    this.#host.querySelector('textarea').focus();
  }

  #openForm(title, fields, { bytes, etag, ends }, keyOf) {
    const isText = isPlain(bytes);
    const area = make('textarea', { id: 'edited', rows: 10, spellcheck: 'false' });
    area.value = isText ? textOf(bytes) : toBase64(bytes);
    let sent;
    let once;
    let ending;
    const save = async (over = etag, kept = ends) => {
      const value = this.#entered(area.value, isText);
      const key = keyOf();
      const asked = JSON.stringify([toBase64(key), area.value, over]);
      if (asked !== sent) [sent, once, ending] = [asked, onceKey(), endingOf(kept)];
      if (value && key.length) await this.#write(() => put(key, value, over, once, ending), key, key);
    };
    this.#goOn = { over: 'Save mine over it', anew: 'Save mine as a new key', isText, go: save };
    this.#form = make('form', {
      submit: (event) => {
        event.preventDefault();
        save();
      },
      keydown: (event) => {
        if (event.key === 'Escape') this.#cancel();
        if (event.key === 'Enter' && (event.ctrlKey || event.metaKey)) save();
      },
    },
    make('h3', { class: 'key' }, title), ...fields,
    make('label', { for: 'edited' }, isText ? 'Value, as text' : 'Value, as base64'), area,
    ...this.#outcome(''),
    make('div', { class: 'actions' }, make('button', { type: 'submit', class: 'main', 'data-role': 'again' }, 'Save'),
      overButton(), make('button', { type: 'button', click: () => this.#cancel() }, 'Cancel')));
    this.#host.replaceChildren(this.#form);
  }

  /** The bytes that were entered, or null where they are none. */
  #entered(text, isText) {
    try {
      if (isText && text.isWellFormed?.() === false) throw new TypeError();
      return isText ? new TextEncoder().encode(text) : fromBase64(text);
    } catch {
      this.#note('bad', isText ? 'That is no valid text.' : 'That is not base64.');
      return null;
    }
  }

  #cancel() {
    this.#form = null;
    if (this.#key) this.#load();
    else this.#empty();
    this.#host.querySelector('[data-role="edit"]')?.focus();
  }

  #ask() {
    const dialog = $('confirm');
    const { etag } = this.#shown;
    const once = onceKey();
    say($('confirm-text'), `Delete ${showKey(this.#key)}?`);
    $('confirm-yes').onclick = () => {
      dialog.close();
      this.#delete(etag, once);
    };
    $('confirm-no').onclick = () => dialog.close();
    dialog.showModal();
    $('confirm-no').focus();
  }

  async #delete(etag, once) {
    const key = this.#key;
    this.#goOn = { over: 'Delete it all the same', isText: true, go: (over) => this.#delete(over, onceKey()) };
    this.#form = make('div', { class: 'form' }, make('h3', { class: 'key' }, showKey(key)), ...this.#outcome('Deleting'),
      make('div', { class: 'actions' },
        make('button', { type: 'button', 'data-role': 'again', click: () => this.#delete(etag, once) }, 'Try again'),
        overButton(), make('button', { type: 'button', click: () => this.#cancel() }, 'Show the value')));
    this.#host.replaceChildren(this.#form);
    await this.#write(() => remove(key, etag, once), key, null);
  }

  /** Where a form says what became of its write, and shows what somebody else has stored meanwhile. */
  #outcome(text) {
    return [make('p', { class: 'notice', role: 'status', 'data-role': 'note' }, text),
      make('div', { class: 'other', 'data-role': 'other' })];
  }

  /** Whether what somebody else has stored is shown. It stays until a write was refused: it may be about to be chosen. */
  get #offers() {
    return !this.#form.querySelector('[data-role="over"]').hidden;
  }

  /** Take back what was offered: the write is about another key. */
  #withdraw() {
    this.#form.querySelector('[data-role="again"]').hidden = false;
    this.#form.querySelector('[data-role="over"]').hidden = true;
    this.#form.querySelector('[data-role="other"]').replaceChildren();
  }

  /** Show what the key holds by now, null for nothing, and let the write go on over that, and over nothing newer. */
  #offer(other) {
    this.#withdraw();
    const { over, anew, isText, go } = this.#goOn;
    const button = this.#form.querySelector('[data-role="over"]');
    button.hidden = !(other ? over : anew);
    button.onclick = () => go(other?.etag ?? null, endOf(other?.answer ?? {}));
    say(button, (other ? over : anew) ?? '');
    if (!other) return;
    const bytes = bytesOf(other.answer, 'value');
    const view = isText && textOf(bytes) !== null ? 'Text' : 'Base64';
    const cut = beginning(bytes, view);
    const what = `Revision ${whole(other.answer.revision)}, by somebody else${view === 'Text' ? '' : ', as base64'}`;
    const part = cut.length < bytes.length ? `, the first ${size(cut.length)} of it` : '';
    this.#form.querySelector('[data-role="other"]').append(make('p', { class: 'note' }, `${what}${part}:`),
      make('pre', { tabindex: 0, 'aria-label': what }, VIEWS[view](cut)));
  }

  /** Somebody else was faster than a write: say so, and show with what. All at once, so that nothing moves twice. */
  async #compare(key, text) {
    const form = this.#form;
    let other = null;
    let isKnown = true;
    try {
      other = await this.#read(key);
    } catch (error) {
      isKnown = error.code === 'KEY_NOT_FOUND';
    }
    if (this.#form !== form) return;
    this.#note('bad', text);
    if (!isKnown) return;       // what was refused can be tried again
    this.#offer(other);
    form.querySelector('[data-role="again"]').hidden = true;
    (form.querySelector('pre') ?? form.querySelector('.actions button:last-child')).focus();
  }

  /** Carry a write to `key` out; `written` is the key to show afterwards, null for none. */
  async #write(send, key, written) {
    const form = this.#form;
    if (form.dataset.busy) return;
    form.dataset.busy = 'yes';
    try {
      await send();
      if (this.#form === form) {
        this.#form = null;
        this.#key = written;
        if (written) await this.#load();
        else this.#empty('Deleted.');
      }
      this.#onWritten(written);
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      if (this.#form !== form) return;
      if (error.code === 'PRECONDITION_FAILED') await this.#compare(key, refusal(error));
      else this.#note('bad', refusal(error));
    } finally {
      delete form.dataset.busy;
    }
  }
}

/** What a refused write means. */
function refusal(error) {
  if (error.code === 'PRECONDITION_FAILED') {
    const now = error.answer.revision;
    return `Nothing was changed: ${now ? `the key is at revision ${now} by now` : 'the key does not exist any more'}.`;
  }
  if (error.isUnknown) return `${error.message} It may or may not have been done; trying again does it once.`;
  return `Nothing was changed: ${error.message}`;
}

/** When a key ends: `at` a time of its own, or with a `lease`; never, where it has neither. */
function endOf(answer) {
  return { at: answer.ttl === undefined ? null : Date.now() + 1000 * answer.ttl, lease: answer.lease ?? null };
}

/** What a write says so that the key ends when it did before. Without it, the key would stay. */
function endingOf({ at, lease }) {
  if (lease) return { lease };
  return at ? { ttl: Math.max(1, Math.round(at - Date.now())) / 1000 } : {};
}

const overButton = () => make('button', { type: 'button', 'data-role': 'over', hidden: true });

/** As much of a value as a page shows; of a text without a letter that would be cut, which is at most three bytes. */
function beginning(bytes, view) {
  const part = bytes.subarray(0, SHOWN_BYTES);
  if (view !== 'Text' || part.length === bytes.length) return part;
  return [0, 1, 2, 3].map((less) => part.subarray(0, part.length - less)).find((cut) => textOf(cut) !== null);
}
