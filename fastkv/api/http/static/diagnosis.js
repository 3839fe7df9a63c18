// The reports for finding a cause. Each runs only when it is requested, because some cost the node time.

import { ApiError, overview, report, usage } from './api.js';
import { abbreviate, bytesOf, nextOf, parseKey, showKey, showPrefix } from './bytes.js';
import {
  $, childrenOf, el, formatBytes, formatDateTime, formatDuration, formatInt, formatMs, required, setText, tableOf,
} from './dom.js';
import { hrefOf } from './route.js';
import { describeMissing, onEachShard } from './shards.js';

/** @typedef {{id: string, db: string, name: Bytes, keys: number, bytes: number}} PrefixRow */

const ROWS = 20;
const MAX_PREFIXES = 10_000;
const REQUEST_CHARS = 240;
/** @param {string} text */
const shorten = (text) => (text.length > REQUEST_CHARS ? `${text.slice(0, REQUEST_CHARS)}…` : text);
/** @param {{bytes: number}} item */
const size = (item) => formatBytes(item.bytes);
/** @param {number | undefined} count */
const seconds = (count) => (count === undefined ? '' : formatDuration(1000 * count));
/**
 * @template {{bytes: number}} Row
 * @param {Row[]} items
 * @param {number} count
 */
const largest = (items, count) => items.sort((a, b) => b.bytes - a.bytes).slice(0, count);
/** @param {Pick<Caller, 'node' | 'shard'>} item */
const nodeName = ({ node, shard }) => (shard ? `${node} on ${shard}` : node);
/** @type {Columns<Caller>} */
const CLIENT = {
  node: nodeName, API: (item) => item.api,
  client: (item) => [item.address, item.user, item.name].filter(Boolean).join('\n'),
};
/** @type {Columns<SlowRequest>} */
const SLOW_REQUEST = {
  took: (item) => formatMs(item.duration_us / 1000), request, time: (item) => formatDateTime(1000 * item.time),
  ...CLIENT,
};
/** @type {Columns<HotKey>} */
const HOT_KEY = {
  db: (item) => item.db, key, 'reads/s': (item) => item.reads_per_s, 'writes/s': (item) => item.writes_per_s,
};
/** @type {Columns<Connection>} */
const CONNECTION = {
  ...CLIENT, age: (item) => seconds(item.age_s), idle: (item) => seconds(item.idle_s),
  buffered: (item) => formatBytes(item.buffered_bytes), command: (item) => item.command,
};
/** @type {Record<string, string>} */
const LABELS = { slowlog: 'Slow requests', hotkeys: 'Hot keys', usage: 'Space', clients: 'Clients' };

/**
 * Link to the value of an item's `key`, or to the keys with its `prefix`.
 * @param {Encoded<'key' | 'prefix'> & {db?: number}} item
 */
function key(item) {
  const [name, prefix] = [showKey(bytesOf(item, 'key')), bytesOf(item, 'prefix')];
  const href = hrefOf('keys', { db: item.db, key: name, q: showPrefix(prefix) });
  return el('a', { href }, abbreviate(name || `${showKey(prefix)}…`));
}

/**
 * Show a slow request, and below it the links to its keys.
 * @param {SlowRequest} entry
 */
function request({ words, script, keys = [], db }) {
  return el('div', {}, [shorten(words.join(' ')), script].filter(Boolean).join('\n'),
    el('div', { class: 'links' }, ...keys.map((each) => key({ db, ...each }))));
}

export class DiagnosisView {
  /** @type {{name: string, db?: string, prefix: string} | null} */
  #params = null;
  /** @type {AbortController | null} */
  #loading = null;

  constructor() {
    $('reports').append(...Object.entries(LABELS).map(([name, label]) => (
      el('a', { href: hrefOf('diagnosis', { report: name }), 'data-report': name }, label))));
    $('rerun').addEventListener('click', () => this.#run());
  }

  /**
   * Show the report in the address. The last result is kept, so that the user can return to it from a key.
   * @param {RouteParams} params
   */
  show({ report: name = '', db, prefix = '' }) {
    const params = { name: Object.hasOwn(LABELS, name) ? name : 'slowlog', db, prefix };
    if (JSON.stringify(params) === JSON.stringify(this.#params)) return;
    this.#params = params;
    for (const link of childrenOf($('reports'))) {
      link.ariaCurrent = link.dataset.report === params.name ? 'true' : null;
    }
    this.#run();
  }

  async #run() {
    this.#loading?.abort();
    this.#loading = new AbortController();
    const { signal } = this.#loading;
    const { name, db, prefix } = required(this.#params);
    show('Measuring…');
    try {
      if (name !== 'usage') await showReport(name, signal);
      else await showUsage(db, parseKey(prefix), signal);
    } catch (error) {
      if (error instanceof ApiError) show(error.message);
      else if (!signal.aborted) throw error;
    }
  }
}

/**
 * @param {string | undefined} database All for undefined.
 * @param {Bytes} prefix
 * @param {AbortSignal} signal
 */
async function showUsage(database, prefix, signal) {
  /** @type {Map<string, PrefixRow>} */
  let prefixes = new Map();
  /** @type {(BigKey & {db: number})[]} */
  let biggest = [];
  let count = 0;
  /**
   * @param {string} db
   * @param {UsagePart} part
   */
  function add(db, part) {
    for (const row of part.prefixes) {
      const name = bytesOf(row, 'prefix');
      const id = `${db} ${showKey(name)}`;
      const { keys = 0, bytes = 0 } = prefixes.get(id) ?? {};
      prefixes.set(id, { id, db, name, keys: keys + row.keys, bytes: bytes + row.bytes });
      count += row.keys;
    }
    prefixes = new Map(largest([...prefixes.values()], MAX_PREFIXES).map((row) => [row.id, row]));
    biggest = largest([...biggest, ...part.biggest.map((row) => ({ db: Number(db), ...row }))], ROWS);
    show(`Measuring… ${formatInt(count)} keys`);
  }
  const { missing } = await onEachShard(async ({ name: shard }) => {
    for (const db of database ? [database] : Object.keys((await overview(shard)).health.databases)) {
      /** @type {Bytes | null} */
      let start = prefix;
      while (start) {
        const part = await usage({ db, shard, prefix, start, limit: ROWS, signal });
        add(db, part);
        start = nextOf(part);
      }
    }
  });
  signal.throwIfAborted();
  /** @param {PrefixRow} row */
  const inside = ({ db, name }) => (name.length === prefix.length ? '(other keys)'
    : el('a', { href: hrefOf('diagnosis', { report: 'usage', db, prefix: showKey(name) }) }, showKey(name)));
  /** @param {PrefixRow} row */
  const browse = ({ db, name, keys }) => (
    el('a', { href: hrefOf('keys', { db, q: showPrefix(name) }) }, formatInt(keys)));
  /** @param {{db: string | number}} item */
  const db = (item) => item.db;
  const below = prefix.length ? ` below ${showKey(prefix)}` : '';
  show(`${formatInt(count)} keys${below}${describeMissing(missing)}. Select a prefix to look inside.`,
    el('div', { class: 'pair' },
      el('div', {}, el('h3', {}, 'Prefixes'),
        tableOf('Prefixes', { db, prefix: inside, keys: browse, live: size }, [...prefixes.values()].slice(0, ROWS))),
      el('div', {}, el('h3', {}, 'Biggest keys'), tableOf('Biggest keys', {
        db, key, type: (item) => item.type, length: (item) => formatInt(item.length), live: size,
      }, biggest))));
}

/**
 * @param {string} name
 * @param {AbortSignal} signal
 */
async function showReport(name, signal) {
  if (name === 'slowlog') {
    const { rows, ...rest } = await collect(name, signal, (body) => body.entries);
    rows.sort((a, b) => b.duration_us - a.duration_us);
    showRows(LABELS[name], 'The slowest recent requests.', SLOW_REQUEST, rows, rest);
  } else if (name === 'hotkeys') {
    const { rows, ...rest } = await collect(name, signal, (body) => body.keys);
    rows.sort((a, b) => b.reads_per_s + b.writes_per_s - a.reads_per_s - a.writes_per_s);
    showRows(LABELS[name], 'The keys with the most reads and writes in two seconds.', HOT_KEY, rows, rest);
  } else if (name === 'clients') {
    const { rows, ...rest } = await collect(name, signal, (body) => body.clients);
    rows.sort((a, b) => b.buffered_bytes - a.buffered_bytes);
    showRows(LABELS[name], 'The connections that buffer the most, or were active last.', CONNECTION, rows, rest);
  }
}

/**
 * Fetch a report of all shards. Each row gets its `shard`.
 * @template {keyof Reports} Name
 * @template Row
 * @param {Name} name
 * @param {AbortSignal} signal
 * @param {(body: Reports[Name]) => Row[]} rowsOf
 */
async function collect(name, signal, rowsOf) {
  const { parts, missing } = await onEachShard((shard) => report(name, shard.name, signal));
  const silent = parts.flatMap(({ shard, result }) => result.missing.map((node) => nodeName({ node, shard })));
  return {
    rows: parts.flatMap(({ shard, result }) => rowsOf(result).map((row) => ({ ...row, shard }))),
    count: parts.reduce((sum, { result }) => sum + (result.count ?? 0), 0),
    missing: [...missing.map((shard) => `shard ${shard}`), ...silent],
  };
}

/**
 * @template Row
 * @param {string} label
 * @param {string} text
 * @param {Columns<Row>} columns
 * @param {Row[]} rows
 * @param {{count?: number, missing: string[]}} body
 */
function showRows(label, text, columns, rows, { count = 0, missing }) {
  const notes = [text, `As of ${formatDateTime(Date.now())}.`, !rows.length && 'There are none.',
    count > rows.length && `${rows.length} of ${count}.`, missing.length && `No answer from ${missing.join(', ')}.`];
  show(notes.filter(Boolean).join(' '), ...(rows.length ? [tableOf(label, columns, rows)] : []));
}

/**
 * @param {string} note
 * @param {...HTMLElement} tables
 */
function show(note, ...tables) {
  setText($('report-note'), note);
  $('report').replaceChildren(...tables);
}
