// Lossless conversions of keys and values (bytes) for display, JSON and URL paths.

const strict = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const utf8 = new TextEncoder();

/**
 * Return the bytes of a JSON field, from `name` or `<name>_base64`.
 * @template {string} Name
 * @param {Encoded<NoInfer<Name>>} item
 * @param {Name} name
 * @returns {Bytes}
 */
export function bytesOf(item, name) {
  /** @type {Record<string, string | undefined>} */
  const fields = item;
  const text = fields[name];
  return text !== undefined ? utf8.encode(text) : fromBase64(fields[`${name}_base64`] ?? '');
}

/**
 * Return the start of the next part of a listing, or null after the last.
 * @param {Encoded<'next'>} part
 */
export const nextOf = (part) => ((part.next ?? part.next_base64) ? bytesOf(part, 'next') : null);

/** @param {string} text */
export function fromBase64(text) {
  return Uint8Array.from(atob(text), (char) => char.charCodeAt(0));
}

/** @param {Bytes} bytes */
export function toBase64(bytes) {
  let text = '';
  for (let at = 0; at < bytes.length; at += 8192) text += String.fromCharCode(...bytes.subarray(at, at + 8192));
  return btoa(text);
}

/**
 * Compare keys bytewise; the result is negative if `a` sorts first.
 * @param {Bytes} a
 * @param {Bytes} b
 */
export function compare(a, b) {
  const common = Math.min(a.length, b.length);
  for (let at = 0; at < common; at += 1) if (a[at] !== b[at]) return a[at] - b[at];
  return a.length - b.length;
}

/**
 * @param {Bytes} key
 * @param {Bytes} prefix
 */
export const startsWith = (key, prefix) => compare(key.subarray(0, prefix.length), prefix) === 0;

/**
 * Decode UTF-8, or return null if the bytes are invalid.
 * @param {Bytes} bytes
 */
export function textOf(bytes) {
  try {
    return strict.decode(bytes);
  } catch {
    return null;
  }
}

/**
 * Return whether a textarea preserves these bytes. It does not preserve carriage returns.
 * @param {Bytes} bytes
 */
export function isPlain(bytes) {
  const text = textOf(bytes);
  return text !== null && !/[\r\0]/.test(text);
}

/**
 * Return the first `count` bytes, or up to three fewer if that avoids splitting a character.
 * @param {Bytes} bytes
 * @param {number} count
 */
export function startOfText(bytes, count) {
  const part = bytes.subarray(0, count);
  if (part.length === bytes.length) return part;
  return [0, 1, 2, 3].map((less) => part.subarray(0, count - less)).find((start) => textOf(start) !== null) ?? part;
}

/** @type {Record<string, string | undefined>} */
const ESCAPES = { '\\': '\\\\', '\n': '\\n', '\r': '\\r', '\t': '\\t' };
// Characters that are escaped because they are invisible or would reorder the surrounding text.
const INVISIBLE = /[\\\p{Cc}\p{Cf}\p{Co}\p{Cn}\p{Zl}\p{Zp}]/gu;

/** @param {string} text */
const escapeText = (text) => text.replace(INVISIBLE, (c) => ESCAPES[c] ?? [...utf8.encode(c)].map(hexEscape).join(''));
/** @param {number} byte */
const hexEscape = (byte) => `\\x${byte.toString(16).padStart(2, '0')}`;

/**
 * Return whether all of a text can be seen without escapes. A line break at its end cannot.
 * @param {string} text
 */
export const isVisible = (text) => text.replace(/\\|\n(?!$)/g, '').search(INVISIBLE) < 0;

/**
 * Format a key as text, with `\xNN` for unprintable bytes. `parseKey` is the inverse.
 * @param {Bytes} bytes
 */
export function showKey(bytes) {
  const text = textOf(bytes);
  if (text !== null) return escapeText(text);
  let shown = '';
  for (let at = 0; at < bytes.length;) {
    const length = charLengthAt(bytes, at);
    shown += length ? escapeText(strict.decode(bytes.subarray(at, at + length))) : hexEscape(bytes[at]);
    at += length || 1;
  }
  return shown;
}

/**
 * Shorten a long key's text by omitting its middle, because long keys often differ only at the end.
 * @param {string} text
 */
export function abbreviate(text) {
  const chars = [...text];
  return chars.length <= 200 ? text : `${chars.slice(0, 100).join('')}…${chars.slice(-60).join('')}`;
}

/**
 * Return the length of the UTF-8 character at `at`, or 0 if it is invalid.
 * @param {Bytes} bytes
 * @param {number} at
 */
function charLengthAt(bytes, at) {
  const first = bytes[at];
  const length = first < 0x80 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
  return textOf(bytes.subarray(at, at + length)) !== null && at + length <= bytes.length ? length : 0;
}

/**
 * Parse a key with escapes. A backslash that starts no escape is literal.
 * @param {string} text
 */
export function parseKey(text) {
  /** @type {Record<string, number>} */
  const named = { n: 10, r: 13, t: 9, '\\': 92 };
  const bytes = [];
  for (const [part] of text.matchAll(/\\x[0-9a-fA-F]{2}|\\[nrt\\]|[^\\]+|\\/gu)) {
    if (part.length === 4 && part.startsWith('\\x')) bytes.push(parseInt(part.slice(2), 16));
    else if (part.length === 2 && part[0] === '\\') bytes.push(named[part[1]]);
    else for (const byte of utf8.encode(part)) bytes.push(byte);      // too many to pass as arguments
  }
  return Uint8Array.from(bytes);
}

/**
 * Parse a search, which is a prefix or a Redis pattern, with the escapes of keys. Return the `prefix` of all results,
 * and the pattern to `match`, or null if there is no wildcard.
 * @param {string} text
 */
export function parsePattern(text) {
  const prefix = [];
  const match = [];
  let hasWildcard = false;
  for (const [part] of text.matchAll(/\\x[0-9a-fA-F]{2}|\\[nrt\\*?[\]]|./gsu)) {
    const bytes = parseKey(part.replace(/^\\(?=[*?[\]])/, ''));
    hasWildcard ||= '*?['.includes(part);
    if (!hasWildcard) prefix.push(...bytes);
    match.push(...(part[0] === '\\' ? [92] : []), ...bytes);
  }
  return { prefix: Uint8Array.from(prefix), match: hasWildcard ? Uint8Array.from(match) : null };
}

/**
 * Format a prefix as a search.
 * @param {Bytes} bytes
 */
export const showPrefix = (bytes) => showKey(bytes).replace(/[*?[]/g, '\\$&');

/**
 * Percent-encode bytes for a path or query. Slashes are encoded too, so that no proxy resolves `..`.
 * @param {Bytes} bytes
 */
export function percent(bytes) {
  let out = '';
  for (const byte of bytes) {
    const plain = (byte >= 48 && byte <= 57) || (byte >= 65 && byte <= 90) || (byte >= 97 && byte <= 122);
    out += plain || byte === 45 || byte === 46 || byte === 95 || byte === 126
      ? String.fromCharCode(byte)
      : `%${byte.toString(16).toUpperCase().padStart(2, '0')}`;
  }
  return out;
}

/**
 * Return whether a browser can put the key in a path: it drops `.` and `..` segments, even if encoded.
 * @param {Bytes} bytes
 */
export function isAddressable(bytes) {
  const text = textOf(bytes);
  return text !== '.' && text !== '..';
}

/**
 * Format a hex dump with 16 bytes per line: offset, hexadecimal and printable ASCII.
 * @param {Bytes} bytes
 */
export function hexDump(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const row = [...bytes.subarray(at, at + 16)];
    const hex = row.map((byte) => byte.toString(16).padStart(2, '0')).join(' ').padEnd(47);
    const ascii = row.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : '·')).join('');
    lines.push(`${at.toString(16).padStart(6, '0')}  ${hex}  ${ascii}`);
  }
  return lines.join('\n');
}
