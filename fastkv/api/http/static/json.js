// Indents JSON. It keeps the tokens as they are stored, because parsing would round large numbers and drop fields.

import { textOf } from './bytes.js';

const MAX_DEPTH = 16;
const TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g;
const INVISIBLE = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

/** @param {string} char */
const escapeUnits = (char) => char.replace(/./gs, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`);

/**
 * Return an object or an array with indentation, or null if the bytes are anything else.
 * @param {Bytes} bytes
 */
export function formatJson(bytes) {
  const text = textOf(bytes) ?? '';
  if (!/^\s*[{[]/.test(text)) return null;
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  let depth = 0;
  /** @param {number} step */
  const newline = (step) => {
    depth += step;
    return `\n${'  '.repeat(Math.min(depth, MAX_DEPTH))}`;
  };
  return text.replace(TOKEN, (token) => {
    if (token === '{' || token === '[') return token + newline(1);
    if (token === '}' || token === ']') return newline(-1) + token;
    if (token === ',') return token + newline(0);
    if (token === ':') return ': ';
    return token[0] === '"' ? token.replace(INVISIBLE, escapeUnits) : token.replace(/\s/g, '');
  });
}
