// @ts-check
// A search through a topic, as a sequence of requests that each continue at the last one's cursor.
//
// The server keeps no state, so a search stops when no further request is sent, and can continue
// from its cursor at any later time.

import { APIError, apiURL, get } from "./api.js";
import { readOptions } from "./records.js";
import { redraw } from "./redraw.js";
import { useLoader } from "./resources.js";
import { param } from "./router.js";

/**
 * @typedef {object} Part The response to one request.
 * @property {import("./records.js").DecodedRecord[]} records
 * @property {string | null} cursor
 * @property {{ searched_offsets: number, total_offsets: number }} progress
 * @property {number} scanned_bytes
 * @property {number} unexamined
 * @property {string[]} [warnings] what is left out for good
 * @property {string[]} [delays] what is left for a later request
 */

/** The route's parameters that define a search. They have the names of the API's. */
export const searchParams = [
  "text",
  "key",
  "field",
  "header",
  "ignore_case",
  "partition",
  "from",
  "to",
];
/** The matches that the page holds at once. */
export const matchesMax = 500;
const warningsMax = 5;
/** Above the broker's own limit, within which a request may wait for its turn. */
const timeoutMs = 30_000;

/**
 * Returns the URL for the route's search. A parameter of the route has one value on each line.
 *
 * @param {string[]} segments
 */
function searchURL(segments) {
  const url = new URL(apiURL(segments, readOptions()));
  for (const name of searchParams) {
    for (const value of param(name).split("\n")) if (value) url.searchParams.append(name, value);
  }
  return url.href;
}

export class Search {
  /** @type {"running" | "cancelled" | "full" | "failed" | "finished"} */
  state = "running";
  /** @type {Part["records"]} In the order in which they were found. */
  matches = [];
  /** @type {Part["records"]} The matches that the view has listed. */
  listed = [];
  /** The matches that were dropped to make room for later ones. */
  dropped = 0;
  /** @type {Part["progress"] | null} */
  progress = null;
  scannedBytes = 0;
  unexamined = 0;
  /** @type {string[]} */
  warnings = [];
  /** @type {string[]} Those of the last response. */
  delays = [];
  /** @type {APIError | null} */
  error = null;
  /** @type {string | null} */
  #cursor = null;

  /** @param {string} topic */
  constructor(topic) {
    this.url = searchURL(["topics", topic, "search"]);
    this.downloadURL = searchURL(["topics", topic, "search", "download"]);
  }

  cancel() {
    this.state = "cancelled";
    redraw();
  }

  /** Continues a search that has stopped early. One that is full drops its matches. */
  resume() {
    if (this.state === "full") {
      this.dropped += this.matches.length;
      [this.matches, this.listed] = [[], []];
    }
    [this.state, this.error] = ["running", null];
    redraw();
  }

  /** @param {AbortSignal} signal stops the requests, and leaves the state as it is */
  async run(signal) {
    while (this.state === "running") {
      const url = new URL(this.url);
      url.searchParams.set("limit", String(matchesMax - this.matches.length));
      if (this.#cursor) url.searchParams.set("cursor", this.#cursor);
      const result = await get(url.href, signal, timeoutMs).catch((error) => error);
      if (signal.aborted) return;
      if (result instanceof APIError) [this.state, this.error] = ["failed", result];
      else this.#add(result);
      redraw();
    }
  }

  /** @param {Part} part */
  #add(part) {
    this.matches.push(...part.records);
    this.progress = part.progress;
    this.scannedBytes += part.scanned_bytes;
    this.unexamined += part.unexamined;
    const warnings = new Set([...this.warnings, ...(part.warnings ?? [])]);
    this.warnings = [...warnings].slice(0, warningsMax);
    if (warnings.size > warningsMax) this.warnings.push("Further warnings are left out.");
    this.delays = part.delays ?? [];
    this.#cursor = part.cursor;
    if (part.cursor === null) this.state = "finished";
    else if (this.matches.length >= matchesMax) this.state = "full";
  }
}

/** @type {Search | null} It outlasts its view, so that going back to it keeps the matches. */
let current = null;
/** Counts the searches, so that each has a resource of its own. */
let started = 0;

/** Makes the next drawing start a new search, even with the same parameters. */
export function forgetSearch() {
  current = null;
}

/**
 * Returns the search that the route names, or null. It sends requests only while a view asks for it.
 *
 * @param {string} topic
 */
export function useSearch(topic) {
  if (!searchParams.some(param)) return null;
  if (current?.url !== searchURL(["topics", topic, "search"])) {
    current = new Search(topic);
    started++;
  }
  const search = current;
  if (search.state === "running")
    useLoader(`search ${started}`, (signal) => search.run(signal), Infinity);
  return search;
}
