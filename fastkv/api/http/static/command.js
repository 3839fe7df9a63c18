// The view that runs Redis commands. Only its form starts one: the address never holds a command.

import { asApiError, runCommand, usages } from './api.js';
import { textOf } from './bytes.js';
import { askFirst } from './dialog.js';
import { $, childrenOf, el, reconcile, setText } from './dom.js';
import { formatReply, lineOf, splitCommand } from './resp.js';
import { servingShards } from './shards.js';

const KEPT_REPLIES = 100;
const KEPT_COMMANDS = 100;
const SUGGESTIONS = 12;
const HISTORY = 'fastkv.history';
const HAS_SECRET = /^(auth|hello|migrate|acl setuser|config set)\b/;
const INTRODUCTION = 'Type a command, or HELP. ↑ and ↓ recall earlier commands.';

export class CommandView {
  /** @type {Record<string, [string, string]>} */
  #usages = {};
  /** @type {string[]} */
  #history = JSON.parse(sessionStorage.getItem(HISTORY) ?? '[]');
  #recalled = this.#history.length;
  #draft = '';
  #isRunning = false;

  constructor() {
    $('command-form').addEventListener('submit', (event) => {
      event.preventDefault();
      this.#submit();
    });
    $('command').addEventListener('input', () => this.#showUsage());
    $('command').addEventListener('keydown', (event) => {
      if (event.key !== 'ArrowUp' && event.key !== 'ArrowDown') return;
      event.preventDefault();
      this.#recall(event.key === 'ArrowUp' ? -1 : 1);
    });
    $('command').addEventListener('paste', (event) => {
      // The field would join the lines, so that one command would become the arguments of another.
      if (!/\S\s*[\r\n]\s*\S/.test(event.clipboardData?.getData('text') ?? '')) return;
      event.preventDefault();
      setText($('usage'), 'Nothing was pasted, because the text has several lines. Paste one command at a time.');
    });
  }

  /** @param {Pick<Session, 'database_limit' | 'console_writes'>} session */
  configure({ database_limit: limit, console_writes: writes }) {
    const shards = servingShards().map(({ name }) => name);
    offer($('command-db'), [...Array(limit).keys()].map(String));
    offer($('command-shard'), ['', ...shards], 'all');
    $('command-shard-label').hidden = shards.length < 2;
    setText($('command-mode'), writes ? '' : 'read-only: console.writes is off');
  }

  async show() {
    this.#showUsage();
    if (Object.keys(this.#usages).length) return;
    try {
      this.#usages = await usages();
      this.#showUsage();
    } catch (error) {
      setText($('usage'), `The help is unavailable: ${asApiError(error).message}`);
    }
  }

  /** @param {number} step */
  #recall(step) {
    if (this.#recalled === this.#history.length) this.#draft = $('command').value;
    this.#recalled = Math.min(Math.max(this.#recalled + step, 0), this.#history.length);
    $('command').value = this.#history[this.#recalled] ?? this.#draft;
    this.#showUsage();
  }

  #showUsage() {
    setText($('usage'), $('command').value.trim() ? this.#help($('command').value, SUGGESTIONS) : INTRODUCTION);
  }

  /**
   * Return the usage of a command, or the first `count` names that start with the text.
   * @param {string} text
   * @param {number} count
   */
  #help(text, count) {
    const [first, second] = text.toLowerCase().trim().split(/\s+/);
    const start = second ? `${first}|${second}` : first;
    const name = [start, first].find((each) => Object.hasOwn(this.#usages, each));
    if (name) return this.#usages[name].filter(Boolean).join(': ');
    const names = Object.keys(this.#usages).filter((each) => each.startsWith(start)).sort();
    const shown = names.slice(0, count).map((each) => each.toUpperCase().replace('|', ' '));
    return [...shown, ...(names.length > count ? ['…'] : [])].join(', ');
  }

  async #submit() {
    const line = $('command').value.trim();
    const words = splitCommand(line);
    if (!words) setText($('usage'), 'A quote is not closed. Within double quotes, write \\" for a quote.');
    if (!words?.length || this.#isRunning) return;
    const name = words.slice(0, 2).map((word) => textOf(word)?.toLowerCase()).join(' ');
    const db = $('command-db').value;
    const shard = $('command-shard').value;
    const question = describeFlush(name, db, shard);
    if (question && !await askFirst(question, 'Flush')) return;
    if (!HAS_SECRET.test(name)) this.#remember(line);
    this.#recalled = this.#history.length;
    $('command').value = '';
    this.#showUsage();
    const row = addRow(`db ${db}`, HAS_SECRET.test(name) ? `${name.match(HAS_SECRET)?.[0].toUpperCase()} …` : line);
    if (/^help\b/.test(name)) {
      row.finish(this.#help(line.slice('help'.length), Infinity) || 'There is no such command.', false);
      return;
    }
    this.#isRunning = true;
    try {
      const { reply, shard: executor } = await runCommand(db, words, shard);
      row.finish(formatReply(reply), Boolean(lineOf(reply, '-')), executor);
    } catch (thrown) {
      const { message, isUnknown } = asApiError(thrown);
      row.finish(isUnknown ? `${message} The command may or may not have been executed.` : message, true);
    } finally {
      this.#isRunning = false;
    }
  }

  /** @param {string} line */
  #remember(line) {
    this.#history = [...this.#history.filter((each) => each !== line), line].slice(-KEPT_COMMANDS);
    // The storage holds only a few megabytes.
    sessionStorage.setItem(HISTORY, JSON.stringify(this.#history.filter((each) => each.length < 10_000)));
  }
}

/**
 * Return the question to ask before a command, or an empty string if it is no flush.
 * @param {string} name
 * @param {string} db
 * @param {string} shard
 */
function describeFlush(name, db, shard) {
  const where = shard ? ` on shard ${shard}` : servingShards().length > 1 ? ' on all shards' : '';
  if (/^flushall\b/.test(name)) return `Delete all keys of all databases${where}?`;
  if (/^flushdb\b/.test(name)) return `Delete all keys of database ${db}${where}?`;
  return /^(function|script) flush$/.test(name) ? `Delete all ${name.split(' ')[0]}s${where}?` : '';
}

/**
 * Add a command to the transcript. `finish` shows its reply.
 * @param {string} place
 * @param {string} line
 */
function addRow(place, line) {
  const host = $('transcript');
  const label = el('small', {}, place);
  const output = el('pre', { class: 'waiting' }, 'Running…');
  const row = el('div', {}, el('p', {}, label, line), output);
  for (const old of childrenOf(host).slice(0, 1 - KEPT_REPLIES)) old.remove();
  host.append(row);
  host.scrollTo(0, host.scrollHeight);
  return {
    /**
     * @param {string} text
     * @param {boolean} hasFailed
     */
    finish(text, hasFailed, shard = '') {
      setText(output, text);
      output.className = hasFailed ? 'bad' : '';
      if (shard) setText(label, `${place}, shard ${shard}`);
      host.scrollTo(0, row.offsetTop);
    },
  };
}

/**
 * @param {HTMLSelectElement} select
 * @param {string[]} values
 * @param {string} emptyLabel the text for the empty value
 */
function offer(select, values, emptyLabel = '') {
  const label = (/** @type {HTMLElement} */ option, /** @type {string} */ value) => setText(option, value || emptyLabel);
  reconcile(select, values, String, (value) => el('option', { value }), label);
}
