// The reports for finding a cause. Each runs only when it is requested, because some cost the node time.

import { ApiError, report, usage } from './api.js';
import { bytesOf, showKey } from './bytes.js';
import { $, el, formatBytes, formatDateTime, formatDuration, formatInt, formatMs, setText, tableOf } from './dom.js';

const ROWS = 20;
const MAX_PREFIXES = 10_000;
const REQUEST_CHARS = 240;
const shorten = (text) => (text.length > REQUEST_CHARS ? `${text.slice(0, REQUEST_CHARS)}…` : text);
const key = (item) => showKey(bytesOf(item, 'key'));
const size = (item) => formatBytes(item.bytes);
const seconds = (count) => (count === undefined ? '' : formatDuration(1000 * count));
const largest = (items, count) => items.sort((a, b) => b.bytes - a.bytes).slice(0, count);
const CLIENT = {
  node: (item) => item.node, API: (item) => item.api,
  client: (item) => [item.address, item.user, item.name].filter(Boolean).join('\n'),
};
const REPORTS = {
  hotkeys: ['Hot keys', 'keys', 'The keys with the most reads and writes in two seconds.', {
    db: (item) => item.db, key, 'reads/s': (item) => item.reads_per_s, 'writes/s': (item) => item.writes_per_s,
  }],
  slowlog: ['Slow requests', 'entries', 'The slowest recent requests.', {
    time: (item) => formatDateTime(1000 * item.time), took: (item) => formatMs(item.duration_us / 1000), ...CLIENT,
    request: (item) => [shorten(item.words.join(' ')), item.script].filter(Boolean).join('\n'),
  }],
  clients: ['Clients', 'clients', 'The connections that buffer the most, or were active last.', {
    ...CLIENT, age: (item) => seconds(item.age_s), idle: (item) => seconds(item.idle_s),
    buffered: (item) => formatBytes(item.buffered_bytes), command: (item) => item.command,
  }],
};

export class Diagnosis {
  #databases = [];
  #loading = null;

  constructor() {
    const button = (name, label, load) => el('button', {
      type: 'button', 'data-report': name, 'aria-pressed': 'false', click: () => this.#run(name, load),
    }, label);
    $('reports').append(
      button('usage', 'Space', (signal) => this.#measure(this.#databases, new Uint8Array(), signal)),
      ...Object.entries(REPORTS).map(([name, [label]]) => button(name, label, (signal) => showReport(name, signal))));
  }

  /** Apply a new cluster overview. */
  update(view) {
    this.#databases = Object.keys(view.health.databases).map(Number);
  }

  async #run(name, load) {
    this.#loading?.abort();
    this.#loading = new AbortController();
    const { signal } = this.#loading;
    for (const button of $('reports').children) button.ariaPressed = button.dataset.report === name;
    show('Measuring…');
    try {
      await load(signal);
    } catch (error) {
      if (error instanceof ApiError) show(error.message);
      else if (!signal.aborted) throw error;
    }
  }

  async #measure(databases, prefix, signal) {
    let [prefixes, biggest, count] = [new Map(), [], 0];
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
        biggest = largest([...biggest, ...part.biggest.map((row) => ({ db, ...row }))], ROWS);
        start = (part.next ?? part.next_base64) && bytesOf(part, 'next');
        show(`Measuring… ${formatInt(count)} keys`);
      }
    }
    const link = ({ db, name }) => (name.length === prefix.length ? '(other keys)' : el('button', {
      type: 'button', class: 'link', click: () => this.#run('usage', (next) => this.#measure([db], name, next)),
    }, showKey(name)));
    const db = (item) => item.db;
    show(`${formatInt(count)} keys${prefix.length ? ` below ${showKey(prefix)}` : ''}. Select a prefix to look inside.`,
      el('div', { class: 'pair' },
        tableOf('Prefixes', { db, prefix: link, keys: (item) => formatInt(item.keys), live: size },
          [...prefixes.values()].slice(0, ROWS)),
        tableOf('Biggest keys', {
          db, 'biggest keys': key, type: (item) => item.type, length: (item) => formatInt(item.length), live: size,
        }, biggest)));
  }
}

async function showReport(name, signal) {
  const [label, field, text, columns] = REPORTS[name];
  const { [field]: rows, count, missing } = await report(name, signal);
  const notes = [text, !rows.length && 'There are none.', count > rows.length && `${rows.length} of ${count}.`,
    missing.length && `No answer from ${missing.join(', ')}.`];
  show(notes.filter(Boolean).join(' '), ...(rows.length ? [tableOf(label, columns, rows)] : []));
}

function show(note, ...tables) {
  setText($('report-note'), note);
  $('report').replaceChildren(...tables);
}
