// The dialogs that change a key's TTL or its name.

import { ApiError, asApiError, call, get, newIdempotencyKey, remove } from './api.js';
import { compare, showKey } from './bytes.js';
import { BytesInput, ESCAPES } from './bytes_input.js';
import { FormDialog, button } from './dialog.js';
import { el, formatDuration, setText } from './dom.js';
import { lineOf } from './resp.js';

/** @type {Record<string, number | undefined>} */
const UNITS_MS = { '': 1000, ms: 1, s: 1000, m: 60_000, min: 60_000, h: 3_600_000, d: 86_400_000 };
/** @param {string} text */
const refusal = (text) => new ApiError(text, 400);

/**
 * Return the milliseconds of a text such as `90`, `1.5 h` or `2 d 3 h`, or 0 if it is invalid.
 * @param {string} text
 */
export function parseDuration(text) {
  const parts = [...text.toLowerCase().matchAll(/\s*(\d+(?:\.\d+)?)\s*([a-z]*)\s*/gy)];
  const isComplete = parts.map(([whole]) => whole).join('').length === text.length;
  if (!isComplete || (parts.length > 1 && parts.some(([, , unit]) => !unit))) return 0;
  const ms = parts.reduce((sum, [, number, unit]) => sum + Number(number) * Number(UNITS_MS[unit]), 0);
  return Number.isSafeInteger(Math.round(ms)) ? Math.round(ms) : 0;
}

/**
 * @param {string} db
 * @param {Bytes} key
 * @param {Expiry} expiry
 * @param {() => unknown} onWritten
 */
export function openTtl(db, key, { at, lease }, onWritten) {
  const dialog = new FormDialog();
  const input = el('input', { name: 'ttl', autocomplete: 'off', placeholder: '90 s, 15 min, 2 h or 7 d' });
  /** @param {number} ms */
  async function expire(ms) {
    if (!ms) throw refusal('Enter a positive time, such as 90 s, 15 min, 2 h or 7 d.');
    if (lineOf(await call(db, 'PEXPIRE', key, ms), ':') !== '1') throw refusal('The key no longer exists.');
  }
  if (lease) setText(dialog.note, `The key expires with lease ${lease}. A change detaches it from that lease.`);
  else setText(dialog.note, at ? `${formatDuration(Math.max(0, at - Date.now()))} left.` : 'The key has no TTL.');
  dialog.open(showKey(key), [el('label', {}, 'Expire in', input)], [
    at || lease ? button('Remove', () => dialog.submit(() => call(db, 'PERSIST', key), onWritten)) : null,
    button('Save', () => dialog.submit(() => expire(parseDuration(input.value)), onWritten), 'main'),
  ]);
  input.focus();
}

/**
 * @param {string} db
 * @param {Bytes} key
 * @param {(name: Bytes) => unknown} onRenamed
 */
export function openRename(db, key, onRenamed) {
  const dialog = new FormDialog();
  const field = el('input', { name: 'name', autocomplete: 'off', spellcheck: 'false' });
  const input = new BytesInput(field, key, ESCAPES, (text) => dialog.showError(text));
  function save() {
    const name = input.read();
    if (name && compare(name, key) === 0) dialog.close();
    else if (name) dialog.submit(() => rename(db, key, name), () => onRenamed(name));
  }
  dialog.open(showKey(key), [el('label', {}, 'New name', field), input.toggle], [button('Rename', save, 'main')]);
  field.focus();
}

/**
 * Rename a key, unless another has that name.
 * @param {string} db
 * @param {Bytes} key
 * @param {Bytes} name
 */
async function rename(db, key, name) {
  const taken = refusal('Nothing was changed: a key with this name exists.');
  if (!name.length) throw refusal('Enter a name.');
  try {
    if (lineOf(await call(db, 'RENAMENX', key, name), ':') !== '1') throw taken;
  } catch (error) {
    if (asApiError(error).code !== 'CROSSSLOT') throw error;
    await move(db, key, name).catch((failure) => {
      throw asApiError(failure).code === 'BUSYKEY' ? taken : failure;
    });
  }
}

/**
 * Copy a key to a name in another hash slot, and then delete it unless it has changed meanwhile.
 * @param {string} db
 * @param {Bytes} key
 * @param {Bytes} name
 */
async function move(db, key, name) {
  const { etag = null } = await get(db, key);
  const expiresAtMs = Number(lineOf(await call(db, 'PEXPIRETIME', key), ':'));
  const payload = await call(db, 'DUMP', key);
  if (!(payload instanceof Uint8Array)) throw refusal('The key no longer exists.');
  await call(db, 'RESTORE', name, Math.max(0, expiresAtMs), payload, 'ABSTTL');
  try {
    await remove(db, key, etag, newIdempotencyKey());
  } catch (thrown) {
    const { code, message } = asApiError(thrown);
    const cause = code === 'PRECONDITION_FAILED' ? 'another client has changed it since' : message;
    throw refusal(`The key was copied to ${showKey(name)}, but may still exist too: ${cause}`);
  }
}
