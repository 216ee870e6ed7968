// @ts-check
// Turns the nodes' counters and sums of offsets into rates. The brokers keep no history.

/** @typedef {import("./schemas.js").Counters} Counters */

/**
 * The cluster between two samples. Rates are per second.
 *
 * @typedef {object} Point
 * @property {number} storedRecords
 * @property {number} storedBytes
 * @property {number} fetchedRecords
 * @property {number} fetchedBytes
 * @property {Record<string, number>} duplicates records, by cause
 * @property {number} conflicts dropped records
 * @property {number | null} p50 produce latency in milliseconds; null without requests
 * @property {number | null} p99
 */

const keptSeconds = 15 * 60;
/** Samples that are further apart, as after a hidden tab, break the line and give no average. */
const apartSecondsMax = 30;
/** Over a shorter time, as when an action reloads the page's data, one batch would be a spike. */
const stepSecondsMin = 0.9;

export class History {
  /** @type {number[]} Unix seconds, ascending. Each sample makes a new array. */
  times = [];
  /** @type {(Point | null)[]} One for each time. */
  points = [];
  /** @type {Map<number, Counters>} */
  #last = new Map();

  /**
   * @param {number} time in Unix seconds
   * @param {Counters[]} nodes those that have responded
   */
  add(time, nodes) {
    if (Math.abs(time - (this.times.at(-1) ?? -Infinity)) < stepSecondsMin) return;
    /** @type {[Counters, Counters][]} */
    const pairs = [];
    for (const now of nodes) {
      const before = this.#last.get(now.node);
      this.#last.set(now.node, now);
      // A restarted node counts from zero again, so its first sample is only a baseline.
      if (!before || before.started_ms !== now.started_ms) continue;
      const seconds = (now.time_ms - before.time_ms) / 1000;
      if (seconds > 0 && seconds <= apartSecondsMax) pairs.push([before, now]);
    }
    // The second condition drops what a clock that was set back has left in the future.
    const kept = (/** @type {number} */ t) => t > time - keptSeconds && t < time;
    this.points = [
      ...this.points.filter((_, i) => kept(this.times[i])),
      pairs.length > 0 ? point(pairs) : null,
    ];
    this.times = [...this.times.filter(kept), time];
  }

  /** @param {(point: Point) => number | null} field */
  values(field) {
    return this.points.map((p) => p && field(p));
  }
}

/**
 * @param {[Counters, Counters][]} pairs two samples of each node
 * @returns {Point}
 */
function point(pairs) {
  /** Each node's rate is by its own clock. */
  const rate = (/** @type {(counters: Counters) => number} */ counter) =>
    pairs.reduce(
      (total, [a, b]) =>
        total + (Math.max(0, counter(b) - counter(a)) * 1000) / (b.time_ms - a.time_ms),
      0,
    );
  const duplicates = pairs[0][1].duplicates.map(({ cause }) => [
    cause,
    rate((c) => duplicatesOf(c, cause)),
  ]);
  const requests = rate((c) => c.produce_latency.count);
  const buckets = pairs[0][1].produce_latency.buckets.map(({ le_ms }) => ({
    le_ms,
    count: rate((c) => c.produce_latency.buckets.findLast((b) => b.le_ms <= le_ms)?.count ?? 0),
  }));
  return {
    storedRecords: rate((c) => c.stored_records),
    storedBytes: rate((c) => c.stored_bytes),
    fetchedRecords: rate((c) => c.fetched_records),
    fetchedBytes: rate((c) => c.fetched_bytes),
    duplicates: Object.fromEntries(duplicates),
    conflicts: rate(conflictsOf),
    p50: requests > 0 ? valueAt(0.5 * requests, buckets) : null,
    p99: requests > 0 ? valueAt(0.99 * requests, buckets) : null,
  };
}

/**
 * Returns a node's duplicate records with a cause. The API counts conflicts among the known keys.
 *
 * @param {Counters} counters
 * @param {string} cause
 */
export function duplicatesOf(counters, cause) {
  const records = counters.duplicates.find((d) => d.cause === cause)?.records ?? 0;
  return cause === "known_keys" ? Math.max(0, records - conflictsOf(counters)) : records;
}

/** @param {Counters} counters */
export function conflictsOf(counters) {
  return counters.conflicts?.dropped_records ?? 0;
}

/**
 * Interpolates within a bucket, as Prometheus does. Beyond the last one it returns that bound.
 *
 * @param {number} rank
 * @param {{ le_ms: number, count: number }[]} buckets cumulative
 */
function valueAt(rank, buckets) {
  let lower = { le_ms: 0, count: 0 };
  for (const upper of buckets) {
    if (upper.count >= rank) {
      return (
        lower.le_ms +
        ((upper.le_ms - lower.le_ms) * (rank - lower.count)) / (upper.count - lower.count)
      );
    }
    lower = upper;
  }
  return lower.le_ms;
}

/** @typedef {{ sum: number | string, partition_count: number, series: string }} OffsetSum */

/** Consumers commit every 5 s by default, so the rate between two refreshes would swing. */
const averageSeconds = 30;
/** A list of a large cluster is read about once a minute. An older reading is not used. */
const readingSecondsMax = 120;

/** The rates of the rows of a list. */
export class OffsetRates {
  /** @type {Map<string, { time: number, sum: number, series: string }[]>} Oldest first. */
  #readings = new Map();

  /**
   * Takes a reading of each row, and returns the rows with their offsets per second. A rate is
   * null until there are two comparable readings.
   *
   * @template T
   * @param {T[]} rows
   * @param {number} time in seconds
   * @param {(row: T) => [key: string, offsets: OffsetSum | null]} read
   * @returns {(T & { rate: number | null })[]}
   */
  add(rows, time, read) {
    for (const [key, readings] of this.#readings) {
      const age = time - readings[readings.length - 1].time;
      if (age < 0 || age > readingSecondsMax) this.#readings.delete(key);
    }
    return rows.map((row) => ({ ...row, rate: this.#rate(time, ...read(row)) }));
  }

  /**
   * @param {number} time
   * @param {string} key
   * @param {OffsetSum | null} offsets
   */
  #rate(time, key, offsets) {
    // A sum beyond 2^53 arrives as a string.
    if (typeof offsets?.sum !== "number") return null;
    const { sum, series } = offsets;
    const earlier = this.#readings.get(key) ?? [];
    const last = earlier.at(-1);
    const comparable = last && last.series === series && last.sum <= sum;
    const kept = comparable
      ? earlier.filter((r) => r === last || time - r.time <= averageSeconds)
      : [];
    this.#readings.set(key, [...kept, { time, sum, series }]);
    const [first] = kept;
    return first && time - first.time >= stepSecondsMin
      ? (sum - first.sum) / (time - first.time)
      : null;
  }
}
