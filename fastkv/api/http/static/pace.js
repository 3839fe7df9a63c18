// Keeps an open page from using much of a node's time.

/** Limits repeated work to one `share` of the time. */
export class Pace {
  #readyAt = 0;

  /** @param {number} share */
  constructor(share) {
    this.share = share;
  }

  /** Return whether work is due, or at most `burstMs` of it were done in advance. */
  allows(burstMs = 0) {
    return performance.now() + burstMs * this.share >= this.#readyAt;
  }

  /** @param {() => Promise<unknown>} work */
  async run(work) {
    const began = performance.now();
    await work();
    this.#readyAt = Math.max(began, this.#readyAt) + this.share * (performance.now() - began);
  }
}
