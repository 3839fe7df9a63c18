// The database selector. The page's URL holds the selection as `?db=N`, so that a reload or a link keeps it.

import { $, el, formatInt, reconcile, setText } from './dom.js';

// Offered until the node reports its limit, which needs the `status` permission.
const DEFAULT_LIMIT = 16;

export class DatabaseSelector {
  #select = $('database');

  /** `onChange` is called when the user selects another database. */
  constructor(onChange) {
    const wanted = new URLSearchParams(location.search).get('db') ?? '';
    this.db = /^\d{1,9}$/.test(wanted) ? Number(wanted) : 0;
    this.update({ database_limit: DEFAULT_LIMIT });
    this.#select.value = this.db;
    this.#select.addEventListener('change', () => {
      this.db = Number(this.#select.value);
      const url = new URL(location.href);
      if (this.db) url.searchParams.set('db', this.db);
      else url.searchParams.delete('db');
      history.replaceState(null, '', url);
      onChange();
    });
  }

  /** List the databases of a health report, with their key counts. */
  update({ databases: counts = {}, database_limit: limit = 1 }) {
    const numbers = [...Array(limit).keys(), ...(this.db < limit ? [] : [this.db])];
    reconcile(this.#select, numbers, String, (db) => el('option', { value: db }), (option, db) => {
      const count = counts[db];
      setText(option, count ? `${db} (${formatInt(count)} key${count === 1 ? '' : 's'})` : `${db}`);
    });
  }
}
