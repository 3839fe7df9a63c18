// Metric history: derives rates from counters, and percentiles from histogram buckets, between polls.

const SAMPLES = 900;
const RATE_MS = 2500;
const LATENCY_MS = 5000;
const WINDOW_MS = 8000;
const GAP_MS = 5000;
const RATES = /** @type {const} */ (['reads', 'writes', 'failed']);

/**
 * Return the `q` quantile of a histogram, interpolated within its bucket, or null if the histogram is empty.
 * @param {number[]} bounds
 * @param {number[]} counts
 * @param {number} q
 */
export function quantile(bounds, counts, q) {
  const total = counts.reduce((sum, count) => sum + count, 0);
  if (!total) return null;
  let before = 0;
  for (const [at, count] of counts.entries()) {
    if (before + count >= q * total && count) {
      if (at >= bounds.length) return bounds.at(-1);
      const low = at ? bounds[at - 1] : 0;
      return low + ((q * total - before) / count) * (bounds[at] - low);
    }
    before += count;
  }
  return bounds.at(-1);
}

/**
 * @param {number[]} later
 * @param {number[]} earlier
 */
const minus = (later, earlier) => later.map((count, at) => count - earlier[at]);
/**
 * @param {number[] | null} one
 * @param {number[]} other
 */
const plus = (one, other) => (one ? one.map((count, at) => count + other[at]) : other);
/** @param {Overview} shard */
const membersOf = (shard) => shard.members.map((member) => ({ shard, member }));

/** Recent readings of one member's counters. */
class Counters {
  /** @type {{at: number, load: Load}[]} */
  readings = [];

  /**
   * @param {number} at
   * @param {Load | null} load
   */
  update(at, load) {
    const last = this.readings.at(-1);
    if (last && at <= last.at) return;
    if (!load) {
      this.readings = [];
      return;
    }
    if (last && (load.read_count < last.load.read_count || load.write_count < last.load.write_count)) {
      this.readings = [];
    }
    this.readings.push({ at, load });
    while (this.readings[0].at < at - WINDOW_MS) this.readings.shift();
  }

  /**
   * Return the counter increases of roughly the last `ms`, or null if there are too few readings.
   * @param {number} ms
   */
  since(ms) {
    const last = this.readings.at(-1);
    if (!last) return null;
    const first = this.readings.findLast((reading) => reading.at <= last.at - ms) ?? this.readings[0];
    if (first === last) return null;
    return {
      seconds: (last.at - first.at) / 1000,
      reads: minus(last.load.reads, first.load.reads),
      writes: minus(last.load.writes, first.load.writes),
      readCount: last.load.read_count - first.load.read_count,
      writeCount: last.load.write_count - first.load.write_count,
      failed: last.load.failed - first.load.failed,
    };
  }

  get rates() {
    const counted = this.since(RATE_MS);
    if (!counted) return null;
    /** @param {number} count */
    const each = (count) => Math.max(0, count) / counted.seconds;
    return { reads: each(counted.readCount), writes: each(counted.writeCount), failed: each(counted.failed) };
  }
}

/** The samples of the last 15 minutes, one per poll. */
export class History {
  /** @type {Sample[]} */
  samples = [];
  /** @type {Map<string, Counters>} */
  #members = new Map();

  /**
   * Add a sample for all shards together. `view` is that of this node.
   * @param {Overview} view
   * @param {Overview[]} [others]
   */
  update(view, others = []) {
    /** @type {Sample} */
    const sample = { at: view.now_ms, reads: null, writes: null, failed: null };
    let reads = null;
    let writes = null;
    for (const { shard, member } of [view, ...others].flatMap(membersOf)) {
      const id = `${shard.cluster} ${member.id}`;
      const counters = this.#members.get(id) ?? new Counters();
      this.#members.set(id, counters);
      counters.update(member.counted_at_ms ?? shard.now_ms, member.load);
      const rates = counters.rates;
      if (rates) for (const name of RATES) sample[name] = (sample[name] ?? 0) + rates[name];
      const recent = counters.since(LATENCY_MS);
      if (!recent) continue;
      reads = plus(reads, recent.reads);
      writes = plus(writes, recent.writes);
    }
    sample.read50 = reads && quantile(view.bounds_ms, reads, 0.5);
    sample.read99 = reads && quantile(view.bounds_ms, reads, 0.99);
    sample.write50 = writes && quantile(view.bounds_ms, writes, 0.5);
    sample.write99 = writes && quantile(view.bounds_ms, writes, 0.99);
    if (this.latest && sample.at <= this.latest.at) this.samples = [];      // the clock was set back
    this.samples.push(sample);
    if (this.samples.length > SAMPLES) this.samples.shift();
  }

  get latest() {
    return this.samples.at(-1);
  }

  /**
   * @param {string} cluster
   * @param {string} id
   */
  ratesOf(cluster, id) {
    return this.#members.get(`${cluster} ${id}`)?.rates ?? null;
  }

  /**
   * Return the samples from `start`. An empty sample marks each gap in polling.
   * @param {number} start
   */
  from(start) {
    /** @type {Sample[]} */
    const shown = [];
    for (const sample of this.samples) {
      if (sample.at < start) continue;
      const previous = shown.at(-1);
      if (previous && sample.at - previous.at > GAP_MS) shown.push({ at: sample.at - 1 });
      shown.push(sample);
    }
    return shown;
  }
}
