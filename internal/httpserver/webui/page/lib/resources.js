// @ts-check
// Loads and refreshes the data that the page shows.
//
// A view asks for its resources each time it is drawn. A resource that no view has asked for is
// dropped with its request. Each has at most one request in flight, and none starts in a hidden tab.

import { APIError, get } from "./api.js";
import { redraw } from "./redraw.js";

/** The usual time between a response and the next request. */
export const refreshMs = 3000;
const retryMs = 2000;
/** Each denial is a line in the audit log. */
const deniedRetryMs = 60_000;

/**
 * @template T
 * @typedef {(signal: AbortSignal, previous: T | null) => Promise<T>} Load
 */

/** @template T */
export class Resource {
  /** @type {T | null} The last result. A retriable error keeps it. */
  data = null;
  /** @type {APIError | null} */
  error = null;
  /** When data arrived, in Unix milliseconds. */
  loadedAt = 0;
  /** Whether data is that of the previous page or search, while the new one loads. */
  superseded = false;

  /** @type {Load<T>} */
  #load;
  #everyMs = Infinity;
  /** @type {AbortController | null} */
  #request = null;
  /** @type {number | null} When the last request ended, or null if the next is due at once. */
  #endedAt = null;
  #timer = 0;

  /** @param {Load<T>} load */
  constructor(load) {
    this.#load = load;
  }

  /**
   * @param {Load<T>} load
   * @param {number} everyMs
   */
  configure(load, everyMs) {
    if (everyMs === Infinity && this.#everyMs !== Infinity && this.data) this.stop();
    this.#load = load;
    this.#everyMs = everyMs;
    this.schedule();
  }

  /** Loads again at once. A request in flight may predate a change, so it is dropped. */
  reload() {
    this.stop();
    this.#endedAt = null;
    this.schedule();
  }

  /**
   * Takes a result that was loaded elsewhere, in place of that of a request in flight.
   *
   * @param {T} data
   */
  set(data) {
    this.stop();
    this.data = data;
    this.error = null;
    this.loadedAt = Date.now();
    this.#endedAt = performance.now();
  }

  stop() {
    clearTimeout(this.#timer);
    this.#request?.abort();
    this.#request = null;
  }

  schedule() {
    clearTimeout(this.#timer);
    if (this.#request || document.hidden) return;
    const waitMs = this.#endedAt === null ? 0 : this.#endedAt + this.#pauseMs() - performance.now();
    if (waitMs < Infinity) this.#timer = setTimeout(() => this.#run(), waitMs);
  }

  #pauseMs() {
    if (!this.error) return this.#everyMs;
    if (this.error.retriable || this.error.status === 404) return retryMs;
    // After a proxy's 401, each request could open the browser's login dialog.
    return this.error.status === 403 ? deniedRetryMs : Infinity;
  }

  async #run() {
    const request = (this.#request = new AbortController());
    try {
      const data = await this.#load(request.signal, this.superseded ? null : this.data);
      if (request.signal.aborted) return;
      [this.data, this.error, this.loadedAt] = [data, null, Date.now()];
    } catch (error) {
      if (request.signal.aborted) return;
      this.error = error instanceof APIError ? error : new APIError(500, "", String(error));
      if (!this.error.retriable || this.superseded) this.data = null;
    }
    this.superseded = false;
    this.#request = null;
    this.#endedAt = performance.now();
    this.schedule();
    redraw();
  }
}

/** @type {Map<string, Resource<any>>} Those of the last drawing, by key. */
let active = new Map();
/** @type {Map<string, Resource<any>>} Those of the drawing in progress. */
let asked = new Map();

document.addEventListener("visibilitychange", () => active.forEach((r) => r.schedule()));

/**
 * Returns the resource with a key, and keeps it loaded. Until its first response it has the data
 * of a resource whose key differs only after "?", so that paging and searching do not flicker.
 *
 * @template T
 * @param {string} key
 * @param {Load<T>} load
 * @param {number} everyMs Infinity loads once
 * @returns {Resource<T>}
 */
export function useLoader(key, load, everyMs) {
  let resource = asked.get(key) ?? active.get(key);
  if (!resource) {
    resource = new Resource(load);
    for (const [otherKey, other] of active) {
      if (otherKey.split("?")[0] !== key.split("?")[0] || !other.data) continue;
      [resource.data, resource.superseded] = [other.data, true];
    }
  }
  asked.set(key, resource);
  resource.configure(load, everyMs);
  return resource;
}

/**
 * Returns the resource of a URL of the API.
 *
 * @param {string} url
 * @returns {Resource<any>}
 */
export function use(url, everyMs = refreshMs) {
  return useLoader(url, (signal) => get(url, signal), everyMs);
}

/** Ends a drawing, and drops the resources that it did not ask for. */
export function dropUnused() {
  for (const [key, resource] of active) if (!asked.has(key)) resource.stop();
  [active, asked] = [asked, new Map()];
}

/** Returns the resources that the drawing in progress has asked for so far. */
export function inUse() {
  return [...asked.values()];
}

/** Loads everything again, as after a change. */
export function reloadAll() {
  active.forEach((resource) => resource.reload());
}
