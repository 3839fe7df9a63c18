// The dialog that deletes all results of a search: it counts them, shows some, and deletes them part by part.

import { asApiError, deleteMatching } from './api.js';
import { abbreviate, bytesOf, compare, nextOf, showKey } from './bytes.js';
import { FormDialog, button } from './dialog.js';
import { el, formatInt, plural, query, required, setText } from './dom.js';
import { countKeys } from './key_search.js';
import { describeMissing, onEachShard } from './shards.js';

const SAMPLE_KEYS = 10;

export class BulkDelete {
  #dialog = new FormDialog();
  #sample = el('ul', { class: 'sample', 'aria-label': 'Some of the keys' });
  #progress = el('progress', { 'aria-label': 'Deleted keys', hidden: true });
  #start = button('Delete', () => this.#delete(), 'danger');
  #stopped = new AbortController();
  #search;
  #onDeleted;
  #deleted = 0;

  /**
   * Open the dialog for a search that the user has typed as `text`.
   * @param {Search} search
   * @param {string} text
   * @param {() => unknown} onDeleted
   */
  constructor(search, text, onDeleted) {
    this.#search = search;
    this.#onDeleted = onDeleted;
    const keys = [search.type, 'keys that', search.match ? 'match' : 'start with'].filter(Boolean).join(' ');
    this.#start.hidden = true;
    this.#dialog.open(`Delete the ${keys} ${abbreviate(text)} from database ${search.db}`,
      [this.#sample, this.#progress], [this.#start]);
    this.#dialog.onClosed = () => this.#stopped.abort();
    this.#count();
  }

  get #cancel() {
    return required(query(required(this.#start.parentElement), '[data-role=Cancel]'));
  }

  async #count() {
    const { note } = this.#dialog;
    setText(note, 'Counting…');
    try {
      const { count, sample, missing } = await countKeys({ ...this.#search, limit: SAMPLE_KEYS }, this.#stopped.signal,
        Infinity, (soFar) => setText(note, `Counting… ${plural(soFar, 'key')}`));
      const names = sample.map((each) => bytesOf(each, 'key')).sort(compare).slice(0, SAMPLE_KEYS);
      this.#sample.append(...names.map((name) => el('li', {}, abbreviate(showKey(name)))));
      if (count > names.length) this.#sample.append(el('li', {}, '…'));
      const found = count ? `${plural(count, 'key')}. Keys that appear meanwhile may be deleted too` : 'No keys';
      setText(note, `${found}${describeMissing(missing)}.`);
      this.#progress.max = count;
      this.#start.hidden = !count;
    } catch (error) {
      if (!this.#stopped.signal.aborted) this.#dialog.showError(asApiError(error).message);
    }
  }

  async #delete() {
    const stop = button('Stop', () => this.#stopped.abort());
    this.#start.hidden = this.#cancel.hidden = true;
    this.#start.after(stop);
    stop.focus();
    this.#progress.hidden = false;
    this.#showProgress();
    /** @type {string[]} */
    const errors = [];
    /** @param {unknown} error */
    const fail = (error) => {
      const { message, isUnknown, body } = asApiError(error);
      this.#deleted += body.deleted ?? 0;
      errors.push(isUnknown ? `${message} More keys may have been deleted.` : message);
      return { parts: [], missing: [] };
    };
    const { parts, missing } = await onEachShard(({ name }) => this.#deleteOn(name).catch(fail)).catch(fail);
    const isComplete = parts.every((part) => part.result === true) && !errors.length;
    const summary = `${isComplete ? 'Deleted' : 'Stopped after'} ${plural(this.#deleted, 'key')}`;
    const text = [`${summary}${describeMissing(missing)}.`, ...errors].join(' ');
    if (errors.length || missing.length) this.#dialog.showError(text);
    else setText(this.#dialog.note, text);
    stop.remove();
    setText(this.#cancel, 'Close');
    this.#cancel.hidden = false;
    this.#cancel.focus();
    this.#onDeleted();
  }

  /**
   * Return whether all keys are deleted. A part is never aborted, so that the count stays exact.
   * @param {string} shard
   */
  async #deleteOn(shard) {
    /** @type {Bytes | null} */
    let start = this.#search.prefix;
    while (start && !this.#stopped.signal.aborted) {
      const part = await deleteMatching({ ...this.#search, start, shard });
      this.#deleted += part.deleted;
      this.#showProgress();
      start = nextOf(part);
    }
    return !start;
  }

  #showProgress() {
    this.#progress.value = this.#deleted;
    setText(this.#dialog.note, `Deleting… ${formatInt(this.#deleted)} of ${formatInt(this.#progress.max)}`);
  }
}
