// The value pane: shows a value as JSON, text, hex or base64, and edits or deletes it if `console.writes` is enabled.
// A collection is shown as a table.
//
// A write of a value is conditional on the revision that was shown, so it overwrites none that the user has not seen.
// It also carries an idempotency key, so it can be retried if the response is lost. On a conflict, the pane shows the
// other client's value and offers to overwrite it.

import { ApiError, asApiError, editElement, get, newIdempotencyKey, put, remove } from './api.js';
import {
  abbreviate, bytesOf, compare, fromBase64, hexDump, isAddressable, isPlain, showKey, showPrefix, startOfText, textOf,
  toBase64,
} from './bytes.js';
import { BytesInput, ESCAPES } from './bytes_input.js';
import { askFirst } from './dialog.js';
import {
  $, el, focusedElement, formatBytes, formatDateTime, formatInt, query, queryAll, required, rescueFocus, setText,
  untilReleased,
} from './dom.js';
import { openEditor } from './element_editor.js';
import { ElementTable } from './elements.js';
import { formatJson } from './json.js';
import { openRename, openTtl } from './key_dialogs.js';
import { hrefOf } from './route.js';

/**
 * @typedef {object} Shown
 * @property {Bytes} key
 * @property {Bytes} bytes Empty for a collection.
 * @property {ElementTable | undefined} table Only for a collection.
 * @property {string | undefined} type
 * @property {string | null} etag
 * @property {boolean} isStale
 * @property {number} revision
 * @property {number} version
 * @property {Expiry} expiry
 */

const SHOWN_BYTES = 65_536;
const TYPES = ['string', 'list', 'hash', 'set', 'zset', 'stream', 'json'];
/** @type {Record<string, (bytes: Bytes) => string | null>} */
const VIEWS = { JSON: formatJson, Text: textOf, Hex: hexDump, Base64: toBase64 };

export class ValuePane {
  #host = $('value');
  #db = '';
  /** @type {Bytes | null} */
  #key = null;
  /** @type {Shown | null} */
  #shown = null;
  /** @type {Position} */
  #position = {};
  #view = 'JSON';
  #writes = false;
  /** @type {HTMLElement | null} */
  #form = null;
  /** @type {ConflictAction | null} */
  #conflictAction = null;
  /** @type {AbortController | null} */
  #loading = null;
  #isRefreshDue = false;
  #isUnavailable = false;
  #onWritten;

  /**
   * `onWritten` is called with the key after a put, and with null after a delete.
   * @param {(key: Bytes | null) => unknown} onWritten
   */
  constructor(onWritten) {
    this.#onWritten = onWritten;
  }

  /** @param {Setup} setup */
  configure({ console_writes: writes }) {
    if (writes === this.#writes) return;
    this.#writes = writes;
    this.#shown?.table?.root.remove();
    if (this.#shown && !this.#form && !this.#host.inert) this.#show();
  }

  /**
   * Show a key's value, or nothing for null. A collection opens at `position`.
   * @param {string} db
   * @param {Bytes | null} key
   * @param {Position} position
   */
  async open(db, key, position) {
    const isSame = db === this.#db && key && this.#key && compare(key, this.#key) === 0;
    this.#position = position;
    if (isSame && this.#shown?.table && !this.#form && !this.#host.inert) return this.#shown.table.seek(position);
    if (!key || db !== this.#db) this.#empty();
    this.#host.inert = Boolean(key);      // it still shows the previous key
    [this.#db, this.#key, this.#form] = [db, key, null];
    return key && this.#load();
  }

  /** Whether the value should be read again even if nothing has changed. */
  get hasFailed() {
    return this.#shown ? Boolean(this.#shown.table?.isOutdated) : this.#isUnavailable;
  }

  /** Return whether another key may be shown. Ask the user if that would discard an edit. */
  mayClose() {
    const area = this.#form?.querySelector('textarea');
    return !area || area.value === area.defaultValue || confirm('Discard the unsaved value?');
  }

  /** Reload the value after a change, unless this pane's own write is in flight. Unsaved edits are kept. */
  async refresh() {
    this.#isRefreshDue = true;
    if (this.#key && !this.#loading && !this.#form?.dataset.busy) await this.#load(true);
  }

  async #load(isRefresh = false) {
    this.#loading?.abort();
    const loading = new AbortController();
    [this.#loading, this.#isRefreshDue] = [loading, false];
    await this.#fetch(loading, isRefresh);
    if (this.#loading !== loading) return;
    this.#loading = null;
    if (this.#isRefreshDue) this.refresh();
  }

  /**
   * @param {AbortController} loading
   * @param {boolean} isRefresh
   */
  async #fetch(loading, isRefresh) {
    const key = required(this.#key);
    try {
      const isComplete = isRefresh && !this.hasFailed;
      const known = isComplete && !this.#shown?.isStale ? this.#shown?.etag : null;
      const { body, etag, isStale } = await this.#read(key, loading.signal, known);
      const isSame = isComplete && this.#shown?.etag === etag && this.#shown?.isStale === isStale;
      if (isSame || key !== this.#key) return;
      if (!body) {
        if (isStale) await this.#fetch(loading, false);      // to show that
        return;
      }
      const { revision, version } = body;
      if (this.#form) {
        if (etag !== this.#shown?.etag && !this.#isConflictShown) {
          this.#note('bad', `Another client changed this key at revision ${revision}.`);
          this.#showConflict({ body, etag });
        }
        return;
      }
      const kept = isRefresh && this.#shown?.key === key && this.#shown.table?.type === body.type;
      const type = body.type === 'json' ? undefined : body.type;
      const table = type && (kept ? this.#shown?.table : this.#newTable(key, type));
      await table?.refresh();
      await untilReleased(this.#host);
      if (loading.signal.aborted || key !== this.#key || this.#form) return;
      const expiry = expiryOf(body);
      const bytes = bytesOf(body, 'value');
      this.#shown = { key, bytes, table, etag: etag ?? null, isStale, revision, version, expiry, type: body.type };
      this.#show();
    } catch (thrown) {
      if (loading.signal.aborted || key !== this.#key) return;
      const error = asApiError(thrown);
      const isGone = error.code === 'KEY_NOT_FOUND';
      if (!this.#form) this.#showError(error, key);
      else if (!this.#isConflictShown) {
        this.#note('bad', isGone ? 'Another client deleted this key.' : error.message);
        if (isGone) this.#showConflict(null);
      }
    }
  }

  /**
   * @param {Bytes} key
   * @param {CollectionType} type
   */
  #newTable(key, type) {
    const table = new ElementTable(this.#db, key, type, this.#position, async () => {
      await untilReleased(this.#host);
      if (this.#shown?.table === table && !this.#form && !this.#host.inert) this.#show();
    });
    return table;
  }

  /**
   * @param {Bytes} key
   * @param {AbortSignal} [signal]
   * @param {string | null} [knownEtag]
   */
  async #read(key, signal, knownEtag) {
    if (isAddressable(key)) return get(this.#db, key, signal, knownEtag);
    throw new ApiError(`A browser cannot request the key ${showKey(key)} because it is a relative path. Use the CLI.`);
  }

  // -- rendering -----------------------------------------------------------------------------------------------------

  /**
   * @param {string} [text]
   * @param {string} [tone]
   * @param {HTMLElement | null} [link]
   */
  #empty(text = 'Select a key to see its value.', tone = '', link = null) {
    this.#shown = null;
    const name = this.#key && tone ? [el('h3', { class: 'key' }, showKey(this.#key))] : [];
    this.#fill(...name, el('p', { class: `nothing ${tone}` }, text), link);
  }

  /**
   * @param {ApiError} error
   * @param {Bytes} key
   */
  #showError({ code, message, status }, key) {
    this.#isUnavailable = isAddressable(key) && (!status || status === 429 || status >= 500);
    if (code === 'KEY_NOT_FOUND') {
      const href = hrefOf('keys', { db: Number(this.#db), q: showPrefix(key) });
      this.#empty('The key does not exist.', 'bad', el('a', { href, 'data-role': 'go' }, 'Find keys that start with it'));
    } else this.#empty(message, 'bad');
  }

  /** @param {...(HTMLElement | null | false)} children */
  #fill(...children) {
    const focused = this.#host.contains(document.activeElement) ? focusedElement().dataset.role : null;
    const text = () => this.#host.querySelector('[data-role=text]');
    const scrolled = this.#host.inert ? 0 : text()?.scrollTop ?? 0;
    this.#host.replaceChildren(...children.flatMap((child) => child || []));
    text()?.scrollTo(0, scrolled);
    this.#host.inert = false;
    if (focused) query(this.#host, `[data-role="${focused}"]`)?.focus({ preventScroll: true });
  }

  #show() {
    const { bytes, table, type, revision, version, isStale, expiry } = required(this.#shown);
    const isText = textOf(bytes) !== null;
    const isJson = bytes.length <= SHOWN_BYTES && formatJson(bytes) !== null;
    const views = Object.keys(VIEWS).slice(isJson ? 0 : isText ? 1 : 2);
    const view = views.includes(this.#view) ? this.#view : views[0];
    const facts = [`revision ${formatInt(revision)}`, `version ${formatInt(version)}`,
      ...(table?.facts ?? [formatBytes(bytes.length), type ? 'JSON document' : isText ? 'UTF-8' : 'binary']),
      ...(expiry.at ? [`expires at ${formatDateTime(expiry.at)}`] : []),
      ...(expiry.lease ? [`expires with lease ${expiry.lease}`] : []), ...(isStale ? ['stale read: no leader'] : [])];
    const top = [
      el('div', { class: 'bar' }, el('h3', { class: 'key' }, showKey(required(this.#key))),
        this.#writes ? this.#actions() : null),
      el('p', { class: 'note' }, facts.join(' · ')),
    ];
    if (table) {
      // A busy key is redrawn often, which must not disturb a click or what is being typed.
      if (table.root.isConnected) setText(this.#host.children[1], facts.join(' · '));
      else this.#fill(...top, table.root);
      table.draw(this.#writes);
      return;
    }
    const visible = truncate(bytes, view);
    this.#fill(
      ...top,
      this.#choice(view, views),
      el('pre', { tabindex: 0, 'data-role': 'text', 'aria-label': `The value as ${view}` }, VIEWS[view](visible)),
      bytes.length ? null : el('p', { class: 'nothing' }, 'The value is empty.'),
      bytes.length > visible.length && el('p', { class: 'note' }, `Showing the first ${formatBytes(visible.length)}.`),
    );
  }

  /**
   * @param {string} chosen
   * @param {string[]} views
   */
  #choice(chosen, views) {
    /** @param {string} name */
    const choose = (name) => {
      this.#view = name;
      this.#show();
    };
    return el('div', { class: 'choice', role: 'group', 'aria-label': 'Show as' },
      ...views.map((name) => el('button', {
        type: 'button', 'data-role': name, 'aria-pressed': String(name === chosen), click: () => choose(name),
      }, name)));
  }

  #actions() {
    return el('div', { class: 'actions' },
      this.#shown?.table ? null : el('button', { type: 'button', 'data-role': 'edit', click: () => this.#edit() },
        'Edit'),
      el('button', { type: 'button', 'data-role': 'ttl', click: () => this.#editTtl() }, 'TTL'),
      el('button', { type: 'button', 'data-role': 'rename', click: () => this.#rename() }, 'Rename'),
      el('button', { type: 'button', 'data-role': 'delete', class: 'danger', click: () => this.#confirmDelete() },
        'Delete'));
  }

  /**
   * @param {string} tone
   * @param {string} text
   */
  #note(tone, text) {
    const note = required(this.#host.querySelector('[data-role="note"]'));
    note.className = `notice ${tone}`;
    setText(note, text);
  }

  // -- writing -------------------------------------------------------------------------------------------------------

  /**
   * Open the form for a new key.
   * @param {Bytes} prefix
   */
  create(prefix) {
    this.#key = this.#shown = null;
    const name = el('input', { id: 'new-name', name: 'key', autocomplete: 'off', spellcheck: 'false', required: true });
    const input = new BytesInput(name, prefix, ESCAPES, (text) => this.#note('bad', text));
    name.addEventListener('input', () => this.#clearConflict());
    const blank = { bytes: new Uint8Array(), etag: null, expiry: {}, type: undefined };
    const type = el('select', { id: 'new-type' }, ...TYPES.map((each) => el('option', {}, each)));
    type.addEventListener('change', () => {
      const isCollection = !['string', 'json'].includes(type.value);
      for (const part of queryAll(this.#host, '#edited, [for=edited]')) part.hidden = isCollection;
      setText(this.#formPart('again'), isCollection ? 'Add the first element' : 'Save');
      this.#clearConflict();
    });
    const fields = [el('label', { for: 'new-name' }, 'Key'), name, input.toggle,
      el('label', { for: 'new-type' }, 'Type'), type];
    this.#openForm('New key', fields, blank, () => input.read() ?? new Uint8Array(), () => type.value);
    name.focus();
  }

  #editTtl() {
    const { key, expiry } = required(this.#shown);
    openTtl(this.#db, key, expiry, () => this.#showWritten(key));
  }

  #rename() {
    openRename(this.#db, required(this.#key), (name) => this.#showWritten(name));
  }

  /**
   * Show a key after a write by this pane, or nothing after a delete.
   * @param {Bytes | null} key
   */
  async #showWritten(key) {
    [this.#form, this.#key] = [null, key];
    this.#onWritten(key);
    if (key) await this.#load();
    else this.#empty('Deleted.');
    rescueFocus(this.#host);
  }

  #edit() {
    this.#openForm(showKey(required(this.#key)), [], required(this.#shown), () => required(this.#key));
    this.#host.querySelector('textarea')?.focus();
  }

  /**
   * @param {string} title
   * @param {HTMLElement[]} fields
   * @param {Pick<Shown, 'bytes' | 'etag' | 'expiry' | 'type'>} edited
   * @param {() => Bytes} keyOf
   * @param {() => string} [typeOf]
   */
  #openForm(title, fields, { bytes, etag, expiry, type: stored }, keyOf, typeOf = () => stored ?? 'string') {
    const isText = stored === 'json' || isPlain(bytes);
    const area = el('textarea', { id: 'edited', rows: 10, spellcheck: 'false' });
    area.defaultValue = isText ? required(textOf(bytes)) : toBase64(bytes);
    let sent = '';
    let idempotencyKey = '';
    /** @type {Query} */
    let expiryQuery;
    const save = async (over = etag, kept = expiry, replaced = bytes) => {
      const value = this.#parseInput(area.value, isText);
      const key = keyOf();
      const attempt = JSON.stringify([toBase64(key), area.value, over]);
      if (attempt !== sent) [sent, idempotencyKey, expiryQuery] = [attempt, newIdempotencyKey(), expiryParams(kept)];
      if (!value || !key.length) return;
      const type = typeOf();
      if (type !== 'string' && type !== 'json') {
        openEditor(this.#db, key, /** @type {CollectionType} */ (type), undefined, () => this.#showWritten(key), true);
        return;
      }
      // A put stores only strings.
      const condition = over === null ? { create: true } : { remove: { value: textOf(replaced) ?? '' } };
      /** @param {string} db */
      const send = (db) => (type === 'json' ? editElement(db, key, { type, ...condition, add: { value: area.value } })
        : put(db, key, value, over, idempotencyKey, expiryQuery));
      await this.#write(send, key, key);
    };
    this.#conflictAction = { over: 'Overwrite', recreate: 'Recreate key', isText, keyOf, run: save };
    this.#form = el('form', {
      submit: (event) => {
        event.preventDefault();
        save();
      },
      keydown: (event) => {
        if (event.key === 'Escape') this.#cancel();
        if (event.key === 'Enter' && (event.ctrlKey || event.metaKey)) save();
      },
    },
    el('h3', { class: 'key' }, title), ...fields,
    el('label', { for: 'edited' }, isText ? 'Value, as text' : 'Value, as base64'), area,
    ...this.#outcome(''),
    el('div', { class: 'actions' }, el('button', { type: 'submit', class: 'main', 'data-role': 'again' }, 'Save'),
      overwriteButton(), el('button', { type: 'button', click: () => this.#cancel() }, 'Cancel')));
    this.#host.replaceChildren(this.#form);
  }

  /**
   * Return the entered bytes, or show an error and return null if the input is invalid.
   * @param {string} text
   * @param {boolean} isText
   */
  #parseInput(text, isText) {
    try {
      if (isText && text.isWellFormed?.() === false) throw new TypeError();
      return isText ? new TextEncoder().encode(text) : fromBase64(text);
    } catch {
      this.#note('bad', isText ? 'The value is not valid Unicode.' : 'The value is not valid base64.');
      return null;
    }
  }

  async #cancel() {
    this.#form = null;
    if (this.#key) await this.#load();
    else this.#empty();
    query(this.#host, '[data-role="edit"]')?.focus();
  }

  async #confirmDelete() {
    const { key, etag, table } = required(this.#shown);
    const from = Number(this.#db) ? ` from database ${this.#db}` : '';
    const question = `Delete ${abbreviate(showKey(key))}${table ? ' with all its elements' : ''}${from}?`;
    // A busy collection changes faster than anyone can confirm its revision.
    if (await askFirst(question, 'Delete')) await this.#delete(table ? null : etag, newIdempotencyKey());
  }

  /**
   * @param {string | null} etag
   * @param {string} idempotencyKey
   */
  async #delete(etag, idempotencyKey) {
    const key = required(this.#key);
    /** @param {string | null} over */
    const run = (over) => this.#delete(over, newIdempotencyKey());
    this.#conflictAction = { over: 'Delete anyway', isText: true, keyOf: () => key, run };
    this.#form = el('div', { class: 'form' }, el('h3', { class: 'key' }, showKey(key)), ...this.#outcome('Deleting'),
      el('div', { class: 'actions' },
        el('button', { type: 'button', 'data-role': 'again', click: () => this.#delete(etag, idempotencyKey) },
          'Retry'),
        overwriteButton(), el('button', { type: 'button', click: () => this.#cancel() }, 'Show the value')));
    this.#host.replaceChildren(this.#form);
    await this.#write((db) => remove(db, key, etag, idempotencyKey), key, null);
  }

  /**
   * Create the elements for the result of a write and for a conflicting value.
   * @param {string} text
   */
  #outcome(text) {
    return [el('p', { class: 'notice', role: 'status', 'data-role': 'note' }, text),
      el('div', { class: 'other', 'data-role': 'other' })];
  }

  /** @param {'again' | 'over' | 'other'} role */
  #formPart(role) {
    return required(query(required(this.#form), `[data-role="${role}"]`));
  }

  /** Whether a conflict is shown. It is not updated until a write fails, because the user may be about to act on it. */
  get #isConflictShown() {
    return !this.#formPart('over').hidden;
  }

  /** Hide the conflict, for example because the user has changed the key name. */
  #clearConflict() {
    this.#formPart('again').hidden = false;
    this.#formPart('over').hidden = true;
    this.#formPart('other').replaceChildren();
  }

  /**
   * Show the key's current state (null if deleted), and offer to overwrite exactly that revision.
   * @param {Reply<Item> | null} other
   */
  #showConflict(other) {
    this.#clearConflict();
    const { over, recreate, isText, run } = required(this.#conflictAction);
    const button = this.#formPart('over');
    button.hidden = !(other ? over : recreate);
    const bytes = other ? bytesOf(other.body, 'value') : new Uint8Array();
    button.onclick = () => run(other?.etag ?? null, expiryOf(other?.body ?? {}), bytes);
    setText(button, (other ? over : recreate) ?? '');
    if (!other) return;
    if (other.body.type && other.body.type !== 'json') {
      const text = `Revision ${formatInt(other.body.revision)}, by another client, is a ${other.body.type}.`;
      this.#formPart('other').append(el('p', { class: 'note' }, text));
      return;
    }
    const view = isText && textOf(bytes) !== null ? 'Text' : 'Base64';
    const visible = truncate(bytes, view);
    const what = `Revision ${formatInt(other.body.revision)}, by another client${view === 'Text' ? '' : ', as base64'}`;
    const part = visible.length < bytes.length ? `, first ${formatBytes(visible.length)}` : '';
    this.#formPart('other').append(el('p', { class: 'note' }, `${what}${part}:`),
      el('pre', { tabindex: 0, 'aria-label': what }, VIEWS[view](visible)));
  }

  /**
   * Report a failed precondition together with the current value, in one update so that the layout shifts only once.
   * @param {Bytes} key
   * @param {string} text
   */
  async #onConflict(key, text) {
    const form = required(this.#form);
    let other = null;
    let isKnown = true;
    try {
      const { body, etag } = await this.#read(key);
      other = { body: required(body), etag };
    } catch (error) {
      isKnown = asApiError(error).code === 'KEY_NOT_FOUND';
    }
    if (this.#form !== form) return;
    this.#note('bad', text);
    // The name of a new key was changed meanwhile. The two keys may have the same revision.
    if (compare(key, required(this.#conflictAction).keyOf()) !== 0) return;
    if (!isKnown) return;       // the user can retry the write
    this.#showConflict(other);
    this.#formPart('again').hidden = true;
    (form.querySelector('pre') ?? required(query(form, '.actions button:last-child'))).focus();
  }

  /**
   * Send a write to `key`. `written` is the key to show afterwards, or null for none.
   * @param {(db: string) => Promise<unknown>} send
   * @param {Bytes} key
   * @param {Bytes | null} written
   */
  async #write(send, key, written) {
    const form = required(this.#form);
    if (form.dataset.busy) return;
    form.dataset.busy = 'yes';
    this.#loading?.abort();     // it would show the conflict early, and the buttons would then move under the pointer
    try {
      await send(this.#db);
      if (this.#form === form) await this.#showWritten(written);
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      if (this.#form !== form) return;
      if (error.code === 'PRECONDITION_FAILED') await this.#onConflict(key, describeFailure(error));
      else this.#note('bad', describeFailure(error));
    } finally {
      delete form.dataset.busy;
    }
  }
}

/**
 * Return the message for a failed write.
 * @param {ApiError} error
 */
function describeFailure(error) {
  if (error.code === 'PRECONDITION_FAILED') {
    const now = error.body.revision;
    if (error.message.endsWith('; nothing was done') && now === undefined) {      // from POST /elements
      return `Nothing was changed: ${error.message.split(';')[0]}.`;
    }
    return `Nothing was changed: ${now ? `the key is now at revision ${now}` : 'the key no longer exists'}.`;
  }
  if (error.isUnknown) return `${error.message} The write may or may not have been applied; it is safe to retry.`;
  return `Nothing was changed: ${error.message}`;
}

/**
 * Return a key's expiry: a time `at`, a `lease`, or neither if the key does not expire.
 * @param {Partial<Item>} body
 * @returns {Expiry}
 */
function expiryOf(body) {
  return { at: body.ttl === undefined ? null : Date.now() + 1000 * body.ttl, lease: body.lease ?? null };
}

/**
 * Return the query parameters that preserve a key's expiry. A put without them would clear it.
 * @param {Expiry} expiry
 */
function expiryParams({ at, lease }) {
  if (lease) return { lease };
  return at ? { ttl: Math.max(1, Math.round(at - Date.now())) / 1000 } : {};
}

const overwriteButton = () => el('button', { type: 'button', 'data-role': 'over', hidden: true });

/**
 * @param {Bytes} bytes
 * @param {string} view
 */
const truncate = (bytes, view) => (view === 'Text' ? startOfText(bytes, SHOWN_BYTES) : bytes.subarray(0, SHOWN_BYTES));
