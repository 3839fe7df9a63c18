// The leadership timeline: a lane per member, a bar per leadership, and a stripe for each period without a leader.

import { $, el, formatDuration, formatTime, reconcile, required, setText, svgEl } from './dom.js';

const MINUTE_MS = 60_000;
// Span in milliseconds, label, and minutes between axis ticks.
/** @type {[number, string, number][]} */
const SPANS = [[5 * MINUTE_MS, '5 min', 1], [60 * MINUTE_MS, '1 h', 10], [1440 * MINUTE_MS, '24 h', 240]];
const LANE = 26;
const EDGE = { top: 4, right: 8, bottom: 22, left: 8 };
const SHOWN_CHANGES = 6;
/** @type {Record<string, string | undefined>} */
const REASONS = {
  silence: 'elected after a timeout',
  unsaid: 'leadership was transferred',
  request: 'transferred on request',
  stop: 'transferred before a shutdown',
  slow_disk: "transferred: the previous leader's disk was slow",
  full_disk: "transferred: the previous leader's disk was full",
  state: "transferred: the previous leader's state may be corrupt",
};

export class Timeline {
  #span = SPANS[0][0];
  /** @type {Overview | null} */
  #view = null;
  #width = 0;

  constructor() {
    this.host = $('timeline');
    this.svg = svgEl('svg', { role: 'img', 'aria-labelledby': 'leaders-title' });
    this.host.append(this.svg);
    const buttons = SPANS.map(([span, label]) => el('button', {
      type: 'button', 'aria-pressed': String(span === this.#span), click: () => this.#choose(span),
    }, label));
    $('spans').append(...buttons);
    this.buttons = buttons;
    new ResizeObserver(() => {
      if (this.#width !== this.host.clientWidth) this.#draw();
    }).observe(this.host);
  }

  /** @param {Overview} view */
  show(view) {
    this.#view = view;
    this.#draw();
    this.#list();
  }

  /** @param {number} span */
  #choose(span) {
    this.#span = span;
    for (const [at, button] of this.buttons.entries()) {
      button.setAttribute('aria-pressed', String(SPANS[at][0] === span));
    }
    this.#draw();
  }

  /**
   * Return the leadership periods that overlap the span, each with its end time.
   * @param {number} start
   * @param {number} end
   */
  #periods(start, end) {
    const all = required(this.#view).leaderships;
    return all
      .map((one, at) => ({ ...one, until: all[at + 1]?.at_ms ?? end }))
      .filter((one) => one.until >= start)
      .map((one) => ({ ...one, at_ms: Math.max(one.at_ms, start) }));
  }

  #draw() {
    this.#width = this.host.clientWidth;
    if (!this.#view || !this.#width) return;
    const end = this.#view.now_ms;
    const start = end - this.#span;
    const periods = this.#periods(start, end);
    const led = periods.flatMap((period) => period.leader || []);
    const lanes = [...new Set([...this.#view.members.map((member) => member.id), ...led])];
    const names = Math.min(130, 16 + 7.2 * Math.max(...lanes.map((lane) => lane.length)));
    const left = EDGE.left + names;
    const height = EDGE.top + lanes.length * LANE + EDGE.bottom;
    /** @type {Scale} */
    const x = (at) => left + ((at - start) / this.#span) * (this.#width - left - EDGE.right);
    this.svg.setAttribute('width', `${this.#width}`);
    this.svg.setAttribute('height', `${height}`);
    this.svg.replaceChildren(
      ...lanes.flatMap((lane, at) => this.#lane(lane, at, left, periods, x)),
      ...periods.filter((period) => !period.leader).map((period) => this.#noLeader(period, lanes.length, x)),
      ...this.#times(start, end, height, x),
    );
  }

  /**
   * @param {string} lane
   * @param {number} at
   * @param {number} left
   * @param {Period[]} periods
   * @param {Scale} x
   */
  #lane(lane, at, left, periods, x) {
    const y = EDGE.top + at * LANE;
    const shapes = [
      svgEl('text', { class: 'name', x: EDGE.left, y: y + 17 }, lane.length > 16 ? `${lane.slice(0, 15)}…` : lane),
      bar('lane', left, this.#width - EDGE.right - left, y),
    ];
    for (const period of periods.filter((one) => one.leader === lane)) {
      const width = Math.max(2, x(period.until) - x(period.at_ms) - 1);
      const title = `${lane} led in term ${period.term} for ${formatDuration(period.until - period.at_ms)}`;
      shapes.push(bar('led', x(period.at_ms), width, y, svgEl('title', {}, title)));
      if (width > 64) {
        shapes.push(svgEl('text', { class: 'in-bar', x: x(period.at_ms) + 8, y: y + 17 }, `term ${period.term}`));
      }
    }
    return shapes;
  }

  /**
   * @param {Period} period
   * @param {number} lanes
   * @param {Scale} x
   */
  #noLeader(period, lanes, x) {
    const width = Math.max(3, x(period.until) - x(period.at_ms));
    return svgEl('rect', { class: 'no-leader', x: x(period.at_ms), y: EDGE.top, width, height: lanes * LANE },
      svgEl('title', {}, `no known leader for ${formatDuration(period.until - period.at_ms)}`));
  }

  /**
   * @param {number} start
   * @param {number} end
   * @param {number} height
   * @param {Scale} x
   */
  #times(start, end, height, x) {
    const [, , minutes] = required(SPANS.find(([span]) => span === this.#span));
    const apart = minutes * MINUTE_MS * (this.#width < 480 ? 2 : 1);
    const zone = new Date(end).getTimezoneOffset() * MINUTE_MS;
    const texts = [svgEl('text', { x: x(end), y: height - 6, 'text-anchor': 'end' }, 'now')];
    for (let at = Math.ceil((start - zone) / apart) * apart + zone; x(at) < x(end) - 56; at += apart) {
      if (x(at) < x(start) + 14) continue;
      texts.push(svgEl('text', { x: x(at), y: height - 6, 'text-anchor': 'middle' }, formatTime(at).slice(0, 5)));
    }
    return texts;
  }

  /** List the latest leader changes, newest first. */
  #list() {
    const all = required(this.#view).leaderships;
    const changes = all
      .map((one, at) => ({ ...one, id: `${one.at_ms}/${one.term}/${one.leader}`, before: all[at - 1] }))
      .filter((one, at) => one.leader || at === all.length - 1)
      .slice(-SHOWN_CHANGES)
      .reverse();
    reconcile($('changes'), changes, (one) => one.id, () => el('li', {}, el('time'), el('span')), (row, one) => {
      setText(row.children[0], formatTime(one.at_ms));
      setText(row.children[1], describeChange(one));
    });
  }
}

/**
 * @param {string} kind
 * @param {number} x
 * @param {number} width
 * @param {number} y
 * @param {...SVGElement} inside
 */
const bar = (kind, x, width, y, ...inside) => svgEl('rect', {
  class: kind, x, y: y + 3, width, height: LANE - 6, rx: 4,
}, ...inside);

/** @param {Leadership & {before?: Leadership}} one */
function describeChange(one) {
  if (!one.leader) return 'no leader';
  const gap = one.before && !one.before.leader ? one.at_ms - one.before.at_ms : 0;
  const first = one.before ? '' : ', the first that this node has seen since it started';
  const pause = gap ? `, after ${formatDuration(gap)} without a known leader` : '';
  const reason = one.reason ? `; ${REASONS[one.reason] ?? one.reason}` : '';
  return `${one.leader} became leader in term ${one.term}${pause}${first}${reason}`;
}
