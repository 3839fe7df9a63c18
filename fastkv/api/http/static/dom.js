// DOM and formatting helpers. Data from the cluster is always inserted as text, never as markup.

const SVG = 'http://www.w3.org/2000/svg';

export const UNKNOWN = '–';

/**
 * Return a value that must be present at this point.
 * @template T
 * @param {T | null | undefined} value
 * @returns {T}
 */
export function required(value) {
  if (value === null || value === undefined) throw new TypeError('A required value is missing.');
  return value;
}

/**
 * @template {string} Id
 * @param {Id} id
 */
export const $ = (id) => /** @type {ElementWithId<Id>} */ (required(document.getElementById(id)));

// Only the charts have SVG elements, and these functions are not used on them.
export const focusedElement = () => /** @type {HTMLElement} */ (document.activeElement);

/** @param {Element} parent */
export const childrenOf = (parent) => /** @type {HTMLElement[]} */ ([...parent.children]);

/**
 * @param {ParentNode} root
 * @param {string} selector
 */
export const queryAll = (root, selector) => /** @type {HTMLElement[]} */ ([...root.querySelectorAll(selector)]);

/**
 * @param {ParentNode} root
 * @param {string} selector
 */
export const query = (root, selector) => /** @type {HTMLElement | null} */ (root.querySelector(selector));

/**
 * Create an HTML element. Functions in `attributes` become event listeners; children are nodes or strings.
 * @template {keyof HTMLElementTagNameMap} Name
 * @param {Name} name
 * @param {Attributes<HTMLElementTagNameMap[Name]>} [attributes]
 * @param {...Child} children
 */
export function el(name, attributes = {}, ...children) {
  return fill(document.createElement(name), attributes, children);
}

/**
 * Create an SVG element, like `el`.
 * @param {keyof SVGElementTagNameMap} name
 * @param {Record<string, AttributeValue>} [attributes]
 * @param {...Child} children
 */
export function svgEl(name, attributes = {}, ...children) {
  return fill(document.createElementNS(SVG, name), attributes, children);
}

/**
 * @template {Element} Target
 * @param {Target} element
 * @param {object} attributes
 * @param {Child[]} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') element.addEventListener(name, value);
    else if (value !== null && value !== undefined && value !== false) {
      element.setAttribute(name, value === true ? '' : value);
    }
  }
  const present = children.filter((child) => child !== null && child !== undefined);
  element.append(...present.map((child) => (typeof child === 'number' ? `${child}` : child)));
  return element;
}

/**
 * Create a scrolling table. `columns` maps each heading to a function that returns an item's cell.
 * @template Row
 * @param {string} label
 * @param {Columns<NoInfer<Row>>} columns
 * @param {Row[]} items
 * @param {Attributes} [attributes]
 */
export function tableOf(label, columns, items, attributes = {}) {
  /**
   * @param {'th' | 'td'} tag
   * @param {(name: string, cell: (item: Row) => Child) => Child} content
   */
  const cells = (tag, content) => Object.entries(columns).map(([name, cell]) => (
    el(tag, { 'data-column': name, role: tag === 'th' ? 'columnheader' : 'cell' }, content(name, cell))));
  return el('div', { class: 'elements', tabindex: 0, role: 'region', 'aria-label': label, ...attributes },
    el('table', { role: 'table' }, el('thead', {}, el('tr', { role: 'row' }, ...cells('th', (name) => name))),
      el('tbody', {}, ...items.map((item) => el('tr', { role: 'row' }, ...cells('td', (_, cell) => cell(item)))))));
}

/**
 * Set an element's text only if it differs, because a screen reader announces every update.
 * @param {Node} element
 * @param {string} text
 */
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/**
 * Focus an element if the one that had the focus was removed or hidden.
 * @param {HTMLElement} element
 */
export function rescueFocus(element) {
  const focused = focusedElement();
  if (focused === document.body || !focused.checkVisibility()) element.focus({ preventScroll: true });
}

/**
 * Wait until no button in `root` is held down. One that is replaced meanwhile would get no click.
 * @param {HTMLElement} root
 */
export async function untilReleased(root) {
  while (root.querySelector('button:active')) await new Promise(requestAnimationFrame);
}

/**
 * Sync the children of `parent` with `items` by key. Reused children keep their focus, position and listeners.
 * @template Row
 * @param {HTMLElement} parent
 * @param {Iterable<Row>} items
 * @param {(item: Row) => string} keyOf
 * @param {(item: Row) => HTMLElement} create
 * @param {(child: HTMLElement, item: Row) => void} update
 */
export function reconcile(parent, items, keyOf, create, update) {
  const present = new Map(childrenOf(parent).map((child) => [child.dataset.key, child]));
  const wanted = new Map([...items].map((item) => [keyOf(item), item]));
  // Remove first, because a child that is moved loses the focus.
  for (const [key, child] of present) if (key === undefined || !wanted.has(key)) child.remove();
  let at = parent.firstElementChild;
  for (const [key, item] of wanted) {
    let child = present.get(key);
    if (!child) {
      child = create(item);
      child.dataset.key = key;
    }
    update(child, item);
    if (child === at) at = at.nextElementSibling;
    else parent.insertBefore(child, at);
  }
}

const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];

/**
 * Format a byte count in binary units.
 * @param {number} bytes
 */
export function formatBytes(bytes) {
  let unit = 0;
  while (bytes >= 1024 && unit < UNITS.length - 1) {
    bytes /= 1024;
    unit += 1;
  }
  return `${bytes >= 100 || unit === 0 ? Math.round(bytes) : bytes.toPrecision(3)} ${UNITS[unit]}`;
}

const INTEGER = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const SHORT = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });

/** @param {number} number */
export const formatInt = (number) => INTEGER.format(number);

/**
 * @param {number} count
 * @param {string} noun
 */
export const plural = (count, noun) => `${formatInt(count)} ${noun}${count === 1 ? '' : 's'}`;

/**
 * Format a number; from 10,000, with three significant digits and a suffix such as K or M.
 * @param {number} number
 */
export const formatShort = (number) => (number >= 10_000 ? SHORT.format(number) : INTEGER.format(number));

/**
 * Format milliseconds with three digits.
 * @param {number} ms
 */
export function formatMs(ms) {
  if (ms >= 1000) return `${(ms / 1000).toPrecision(3)} s`;
  return `${ms >= 100 ? Math.round(ms) : ms >= 10 ? ms.toFixed(1) : ms.toFixed(2)} ms`;
}

/**
 * Format a duration in at most two units.
 * @param {number} ms
 */
export function formatDuration(ms) {
  const s = ms / 1000;
  if (s < 1) return `${Math.round(ms)} ms`;
  if (s < 60) return `${s < 10 ? s.toFixed(1) : Math.round(s)} s`;
  const minutes = Math.floor(s / 60);
  if (minutes < 60) return `${minutes} min ${Math.round(s % 60)} s`;
  const hours = Math.floor(minutes / 60);
  return hours < 48 ? `${hours} h ${minutes % 60} min` : `${Math.floor(hours / 24)} d ${hours % 24} h`;
}

const CLOCK = new Intl.DateTimeFormat('en-GB', { hour: '2-digit', minute: '2-digit', second: '2-digit' });

/** @param {number} ms */
export const formatTime = (ms) => CLOCK.format(ms);

const DAY = new Intl.DateTimeFormat('en-GB', { day: 'numeric', month: 'short', year: 'numeric' });

/**
 * Format a time, with the date unless it is today.
 * @param {number} ms
 */
export function formatDateTime(ms) {
  return DAY.format(ms) === DAY.format(Date.now()) ? formatTime(ms) : `${formatTime(ms)}, ${DAY.format(ms)}`;
}

/**
 * Format a remaining time in a single unit.
 * @param {number} ms
 */
export function formatRemaining(ms) {
  const s = Math.max(0, Math.ceil(ms / 1000));
  if (s < 100) return `${s} s`;
  if (s < 6000) return `${Math.round(s / 60)} min`;
  return s < 48 * 3600 ? `${Math.round(s / 3600)} h` : `${Math.round(s / 86_400)} d`;
}
