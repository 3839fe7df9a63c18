// The Redis protocol (RESP2), and commands and replies as redis-cli reads and prints them.

import { parseKey, showKey, startOfText, textOf } from './bytes.js';
import { formatBytes, formatInt } from './dom.js';

const SHOWN_BYTES = 65_536;
const SHOWN_ELEMENTS = 1000;
const WORD = /\s*((?:"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|[^\s"']+)+)/gsy;
const PIECE = /"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|[^"']+/gs;
const utf8 = new TextEncoder();

/**
 * Split a line into words. Double quotes allow escapes such as `\xNN`. Return null if a quote is not closed.
 * @param {string} line
 */
export function splitCommand(line) {
  const words = [...line.matchAll(WORD)];
  if (words.map(([whole]) => whole).join('') !== line.trimEnd()) return null;
  /** @param {RegExpExecArray} piece */
  const bytesIn = ([plain, double, single]) => {
    if (double !== undefined) return parseKey(double.replace(/\\./gs, (pair) => (pair[1] === '"' ? '"' : pair)));
    return utf8.encode(single?.replaceAll("\\'", "'") ?? plain);
  };
  return words.map(([, word]) => Uint8Array.from([...word.matchAll(PIECE)].flatMap((piece) => [...bytesIn(piece)])));
}

/** @param {Word[]} words */
export function encodeCommand(words) {
  const strings = words.map((word) => (word instanceof Uint8Array ? word : utf8.encode(`${word}`)));
  return new Blob([`*${words.length}\r\n`, ...strings.flatMap((word) => [`$${word.length}\r\n`, word, '\r\n'])]);
}

/**
 * Parse a complete reply. An integer stays text, because it may be too large for a number.
 * @param {Bytes} bytes
 */
export function parseReply(bytes) {
  const decoder = new TextDecoder();
  let at = 0;
  /** @returns {RedisReply} */
  function next() {
    const end = bytes.indexOf(13, at);
    const kind = String.fromCharCode(bytes[at]);
    const line = decoder.decode(bytes.subarray(at + 1, end));
    at = end + 2;
    if (kind === '+' || kind === '-' || kind === ':') return { kind, line };
    if (line === '-1') return null;
    if (kind === '*') return Array.from({ length: Number(line) }, next);
    const string = bytes.subarray(at, at + Number(line));
    at += string.length + 2;
    return string;
  }
  return next();
}

/**
 * Return the line of a status, an error or an integer, or else an empty string.
 * @param {RedisReply} reply
 * @param {'+' | '-' | ':'} kind
 */
export const lineOf = (reply, kind) => (reply && 'kind' in reply && reply.kind === kind ? reply.line : '');

/**
 * Format the start of a reply. Text of several lines, such as that of INFO, is not quoted.
 * @param {RedisReply} reply
 */
export function formatReply(reply) {
  let elementsLeft = SHOWN_ELEMENTS;
  let bytesLeft = SHOWN_BYTES;
  /**
   * @param {RedisReply} value
   * @returns {string[]}
   */
  function linesOf(value) {
    if (value === null) return ['(nil)'];
    if ('kind' in value) return [{ '+': '', '-': '(error) ', ':': '(integer) ' }[value.kind] + value.line];
    if (value instanceof Uint8Array) {
      const shown = startOfText(value, bytesLeft);
      bytesLeft = Math.max(0, bytesLeft - shown.length);
      const rest = shown.length < value.length ? `… (${formatBytes(value.length)})` : '';
      const lines = value === reply && /\n./.test(textOf(shown) ?? '') && textOf(shown)?.split(/\r?\n/);
      if (lines) return [...lines.map((line) => showKey(utf8.encode(line))), rest];
      return [`"${showKey(shown).replaceAll('"', '\\"')}"${rest}`];
    }
    const lines = value.length ? [] : ['(empty array)'];
    for (const [at, element] of value.entries()) {
      if (elementsLeft <= 0 || !bytesLeft) return [...lines, `… (${formatInt(value.length - at)} more)`];
      elementsLeft -= 1;
      const number = `${at + 1}) `.padStart(`${value.length}) `.length);
      lines.push(...linesOf(element).map((line, row) => (row ? ' '.repeat(number.length) : number) + line));
    }
    return lines;
  }
  return linesOf(reply).join('\n').trimEnd();
}
