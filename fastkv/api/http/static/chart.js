// An SVG line chart over time. It is redrawn on resize instead of scaled, so that text keeps its size.

import { el, formatTime, required, setText, svgEl } from './dom.js';

const SPAN_MS = 300_000;
const HEIGHT = 190;
const EDGE = { top: 10, right: 8, bottom: 24, left: 46 };

/**
 * Round up to 1, 2, 2.5 or 5 times a power of ten.
 * @param {number} rough
 */
function niceStep(rough) {
  const power = 10 ** Math.floor(Math.log10(rough));
  return power * ([1, 2, 2.5, 5].find((step) => step * power >= rough * 0.999) ?? 10);
}

/**
 * A chart in `host`, whose values `format` formats.
 * The arrow keys or the pointer select a time; the legend then shows its values instead of the latest ones.
 * `minStep` is the smallest distance between two ticks of the value axis.
 */
export class Chart {
  #series;
  #format;
  #minStep;
  /** @type {Sample[]} */
  #samples = [];
  #end = 0;
  /** @type {number | null} */
  #selected = null;
  #width = 0;

  /**
   * @param {HTMLElement} host
   * @param {string} title
   * @param {Series[]} series
   * @param {(value: number, isTick?: boolean) => string} format
   * @param {{minStep?: number}} [options]
   */
  constructor(host, title, series, format, { minStep = 0.25 } = {}) {
    this.#minStep = minStep;
    this.#series = series;
    this.#format = format;
    this.moment = el('span', { class: 'moment' });
    this.values = series.map(() => el('b', {}, '–'));
    const legend = el('p', { class: 'legend' }, this.moment, ...series.map((one, at) => el('span', {},
      swatch(one), `${one.label} `, this.values[at])));
    this.svg = svgEl('svg', { height: HEIGHT, 'aria-hidden': 'true' });
    this.empty = el('p', { class: 'empty', hidden: true }, 'No data in the last five minutes');
    this.plot = el('div', {
      class: 'plot', tabindex: 0, role: 'img', 'aria-label': title,
      pointermove: (event) => this.#point(event.offsetX), pointerleave: () => this.#select(null),
      keydown: (event) => this.#key(event), blur: () => this.#select(null),
    }, this.svg, this.empty);
    this.liveRegion = el('p', { class: 'unseen', 'aria-live': 'polite' });
    this.title = title;
    host.append(legend, this.plot, this.liveRegion);
    new ResizeObserver(() => this.#resize()).observe(this.plot);
  }

  /**
   * Show samples up to `end`, a time on the node's clock.
   * @param {Sample[]} samples
   * @param {number} end
   */
  show(samples, end) {
    this.#samples = samples;
    this.#end = end;
    if (this.#selected !== null && this.#selected < end - SPAN_MS) this.#selected = null;
    this.#draw();
  }

  /** @param {number} end */
  static start(end) {
    return end - SPAN_MS;
  }

  #resize() {
    if (this.#width === this.plot.clientWidth) return;
    this.#width = this.plot.clientWidth;
    this.#draw();
  }

  /** @type {Scale} */
  #x = (at) => EDGE.left + ((at - this.#end + SPAN_MS) / SPAN_MS) * (this.#width - EDGE.left - EDGE.right);

  #draw() {
    if (!this.#width || !this.#end) return;
    const known = this.#samples.flatMap((sample) => this.#series.map((one) => sample[one.name] ?? 0));
    const highest = Math.max(...known, 0);
    const step = niceStep(Math.max(highest / 4, this.#minStep));
    const top = step * Math.max(1, Math.ceil(highest / step));
    /** @type {Scale} */
    const y = (value) => HEIGHT - EDGE.bottom - (value / top) * (HEIGHT - EDGE.top - EDGE.bottom);
    this.svg.setAttribute('width', `${this.#width}`);
    this.svg.replaceChildren(...this.#grid(top, step, y), ...this.#series.flatMap((one) => this.#line(one, y)),
      ...this.#marker(y));
    this.empty.hidden = this.#samples.some((sample) => this.#series.some((one) => sample[one.name] != null));
    this.#legend();
  }

  /**
   * @param {number} top
   * @param {number} step
   * @param {Scale} y
   */
  #grid(top, step, y) {
    const right = this.#width - EDGE.right;
    const lines = [];
    for (let value = 0; value <= top * 1.001; value += step) {
      lines.push(
        svgEl('line', { class: value ? 'grid' : 'axis', x1: EDGE.left, x2: right, y1: y(value), y2: y(value) }),
        svgEl('text', { x: EDGE.left - 8, y: y(value) + 4, 'text-anchor': 'end' }, this.#format(value, true)));
    }
    const minute = this.#width < 420 ? 120_000 : 60_000;
    for (let at = Math.ceil((this.#end - SPAN_MS) / minute) * minute; at <= this.#end; at += minute) {
      const x = this.#x(at);
      if (x < EDGE.left + 16 || x > right - 16) continue;
      lines.push(svgEl('line', { class: 'grid', x1: x, x2: x, y1: HEIGHT - EDGE.bottom, y2: HEIGHT - EDGE.bottom + 4 }),
        svgEl('text', { x, y: HEIGHT - 6, 'text-anchor': 'middle' }, formatTime(at).slice(0, 5)));
    }
    return lines;
  }

  /**
   * @param {Series} one
   * @param {Scale} y
   */
  #line(one, y) {
    /** @type {string[][][]} */
    const runs = [[]];
    for (const sample of this.#samples) {
      const value = sample[one.name];
      if (value === null || value === undefined) runs.push([]);
      else required(runs.at(-1)).push([this.#x(sample.at).toFixed(1), y(value).toFixed(1)]);
    }
    /** @type {SVGElement[]} */
    const shapes = [];
    if (one.hideIfZero && !this.#samples.some((sample) => sample[one.name])) return shapes;
    for (const run of runs.filter((points) => points.length)) {
      const path = `M${run.map((point) => point.join(' ')).join('L')}`;
      const [x, height] = run[0];
      if (run.length === 1) shapes.push(svgEl('circle', { class: `dot ${one.tone}`, cx: x, cy: height, r: 1.5 }));
      if (one.filled && run.length > 1) {
        const area = `${path}L${required(run.at(-1))[0]} ${y(0)}L${x} ${y(0)}Z`;
        shapes.push(svgEl('path', { class: `area ${one.tone}`, d: area }));
      }
      shapes.push(svgEl('path', { class: `line ${one.tone}${one.dashed ? ' dashed' : ''}`, d: path }));
    }
    return shapes;
  }

  /** @param {Scale} y */
  #marker(y) {
    const sample = this.#at();
    if (this.#selected === null || !sample) return [];
    const x = this.#x(sample.at);
    const dots = this.#series.filter((one) => sample[one.name] != null);
    return [svgEl('line', { class: 'marker', x1: x, x2: x, y1: EDGE.top, y2: HEIGHT - EDGE.bottom }),
      ...dots.map(({ name, tone }) => (
        svgEl('circle', { class: `dot ${tone}`, cx: x, cy: y(required(sample[name])), r: 3.5 })))];
  }

  /** Return the sample shown in the legend: the selected one, or the latest. */
  #at() {
    const selected = this.#selected;
    if (selected === null || !this.#samples.length) return this.#samples.at(-1);
    /** @param {Sample} sample */
    const near = (sample) => Math.abs(sample.at - selected);
    return this.#samples.reduce((best, sample) => (near(sample) < near(best) ? sample : best));
  }

  #legend() {
    const sample = this.#at();
    setText(this.moment, this.#selected !== null && sample ? formatTime(sample.at) : 'now');
    for (const [at, one] of this.#series.entries()) {
      const value = sample?.[one.name];
      setText(this.values[at], value === null || value === undefined ? '–' : this.#format(value));
    }
    const label = `${this.title}, the last five minutes. ${this.#summary()}. Use the arrow keys to read values.`;
    if (this.#selected === null) this.plot.setAttribute('aria-label', label);
  }

  #summary() {
    return this.#series.map((one, at) => `${one.label} ${this.values[at].textContent}`).join(', ');
  }

  /** @param {number | null} moment */
  #select(moment) {
    this.#selected = moment;
    this.#draw();
  }

  /** @param {number} x */
  #point(x) {
    const inner = this.#width - EDGE.left - EDGE.right;
    this.#select(this.#end - SPAN_MS + (Math.min(Math.max(x - EDGE.left, 0), inner) / inner) * SPAN_MS);
  }

  /** @param {KeyboardEvent} event */
  #key(event) {
    /** @type {Record<string, number>} */
    const steps = { ArrowLeft: -1, ArrowRight: 1, Home: -Infinity, End: Infinity };
    if (event.key === 'Escape') this.#select(null);
    if (!(event.key in steps) || !this.#samples.length) return;
    event.preventDefault();
    const now = this.#samples.indexOf(required(this.#at()));
    const to = Math.min(Math.max(now + steps[event.key], 0), this.#samples.length - 1);
    this.#select(this.#samples[to].at);
    setText(this.liveRegion, `${this.moment.textContent}: ${this.#summary()}`);
  }
}

/**
 * Create the legend swatch of a series.
 * @param {Series} one
 */
function swatch(one) {
  return svgEl('svg', { class: 'swatch', width: 18, height: 8, 'aria-hidden': 'true' },
    svgEl('line', { class: `line ${one.tone}${one.dashed ? ' dashed' : ''}`, x1: 1, x2: 17, y1: 4, y2: 4 }));
}
