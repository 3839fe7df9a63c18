// The reports for finding a cause. Each runs only when it is requested, because some cost the node time.

import { ApiError, overview, report, usage } from './api.js';
import { abbreviate, bytesOf, parseKey, showKey, showPrefix } from './bytes.js';
import { $, el, formatBytes, formatDateTime, formatDuration, formatInt, formatMs, setText, tableOf } from './dom.js';
import { hrefOf } from './route.js';

const ROWS = 20;
const MAX_PREFIXES = 10_000;
const REQUEST_CHARS = 240;
const shorten = (text) => (text.length > REQUEST_CHARS ? `${text.slice(0, REQUEST_CHARS)}…` : text);
const size = (item) => formatBytes(item.bytes);
const seconds = (count) => (count === undefined ? '' : formatDuration(1000 * count));
const largest = (items, count) => items.sort((a, b) => b.bytes - a.bytes).slice(0, count);
const CLIENT = {
  node: (item) => item.node, API: (item) => item.api,
  client: (item) => [item.address, item.user, item.name].filter(Boolean).join('\n'),
};
const REPORTS = {
  slowlog: ['Slow requests', 'entries', 'The slowest recent requests.', {
    took: (item) => formatMs(item.duration_us / 1000), request, time: (item) => formatDateTime(1000 * item.time),
    ...CLIENT,
  }],
  hotkeys: ['Hot keys', 'keys', 'The keys with the most reads and writes in two seconds.', {
    db: (item) => item.db, key, 'reads/s': (item) => item.reads_per_s, 'writes/s': (item) => item.writes_per_s,
  }],
  usage: ['Space'],
  clients: ['Clients', 'clients', 'The connections that buffer the most, or were active last.', {
    ...CLIENT, age: (item) => seconds(item.age_s), idle: (item) => seconds(item.idle_s),
    buffered: (item) => formatBytes(item.buffered_bytes), command: (item) => item.command,
  }],
};

/** Link to the value of an item's `key`, or to the keys with its `prefix`. */
function key(item) {
  const [name, prefix] = [showKey(bytesOf(item, 'key')), bytesOf(item, 'prefix')];
  const href = hrefOf('keys', { db: item.db, key: name, q: showPrefix(prefix) });
  return el('a', { href }, abbreviate(name || `${showKey(prefix)}…`));
}

/** Show a slow request, and below it the links to its keys. */
function request({ words, script, keys = [], db }) {
  return el('div', {}, [shorten(words.join(' ')), script].filter(Boolean).join('\n'),
    el('div', { class: 'links' }, ...keys.map((each) => key({ db, ...each }))));
}

export class DiagnosisView {
  #params = null;
  #loading = null;

  constructor() {
    $('reports').append(...Object.entries(REPORTS).map(([name, [label]]) => (
      el('a', { href: hrefOf('diagnosis', { report: name }), 'data-report': name }, label))));
    $('rerun').addEventListener('click', () => this.#run());
  }

  /** Show the report in the address. The last result is kept, so that the user can return to it from a key. */
  show({ report: name, db, prefix = '' }) {
    const params = { name: Object.hasOwn(REPORTS, name) ? name : 'slowlog', db, prefix };
    if (JSON.stringify(params) === JSON.stringify(this.#params)) return;
    this.#params = params;
    for (const link of $('reports').children) link.ariaCurrent = link.dataset.report === params.name ? 'true' : null;
    this.#run();
  }

  async #run() {
    this.#loading?.abort();
    this.#loading = new AbortController();
    const { signal } = this.#loading;
    const { name, db, prefix } = this.#params;
    show('Measuring…');
    try {
      if (name !== 'usage') await showReport(name, signal);
      else await showUsage(db ? [db] : Object.keys((await overview()).health.databases), parseKey(prefix), signal);
    } catch (error) {
      if (error instanceof ApiError) show(error.message);
      else if (!signal.aborted) throw error;
    }
  }
}

async function showUsage(databases, prefix, signal) {
  let [prefixes, biggest, count] = [new Map(), [], 0];
  signal.throwIfAborted();
  for (const db of databases) {
    for (let start = prefix; start;) {
      const part = await usage({ db, prefix, start, limit: ROWS, signal });
      for (const row of part.prefixes) {
        const name = bytesOf(row, 'prefix');
        const id = `${db} ${showKey(name)}`;
        const { keys = 0, bytes = 0 } = prefixes.get(id) ?? {};
        prefixes.set(id, { id, db, name, keys: keys + row.keys, bytes: bytes + row.bytes });
        count += row.keys;
      }
      prefixes = new Map(largest([...prefixes.values()], MAX_PREFIXES).map((row) => [row.id, row]));
      biggest = largest([...biggest, ...part.biggest.map((row) => ({ db: Number(db), ...row }))], ROWS);
      start = (part.next ?? part.next_base64) && bytesOf(part, 'next');
      show(`Measuring… ${formatInt(count)} keys`);
    }
  }
  const inside = ({ db, name }) => (name.length === prefix.length ? '(other keys)'
    : el('a', { href: hrefOf('diagnosis', { report: 'usage', db, prefix: showKey(name) }) }, showKey(name)));
  const browse = ({ db, name, keys }) => (
    el('a', { href: hrefOf('keys', { db, q: showPrefix(name) }) }, formatInt(keys)));
  const db = (item) => item.db;
  show(`${formatInt(count)} keys${prefix.length ? ` below ${showKey(prefix)}` : ''}. Select a prefix to look inside.`,
    el('div', { class: 'pair' },
      el('div', {}, el('h3', {}, 'Prefixes'),
        tableOf('Prefixes', { db, prefix: inside, keys: browse, live: size }, [...prefixes.values()].slice(0, ROWS))),
      el('div', {}, el('h3', {}, 'Biggest keys'), tableOf('Biggest keys', {
        db, key, type: (item) => item.type, length: (item) => formatInt(item.length), live: size,
      }, biggest))));
}

async function showReport(name, signal) {
  const [label, field, text, columns] = REPORTS[name];
  const { [field]: rows, count, missing } = await report(name, signal);
  const notes = [text, `As of ${formatDateTime(Date.now())}.`, !rows.length && 'There are none.',
    count > rows.length && `${rows.length} of ${count}.`, missing.length && `No answer from ${missing.join(', ')}.`];
  show(notes.filter(Boolean).join(' '), ...(rows.length ? [tableOf(label, columns, rows)] : []));
}

function show(note, ...tables) {
  setText($('report-note'), note);
  $('report').replaceChildren(...tables);
}
