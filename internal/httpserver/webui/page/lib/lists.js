// @ts-check
// Loads all topics or all groups, with a rate for each.

import { apiURL, get } from "./api.js";
import { refreshMs, useLoader } from "./resources.js";

/** The API's largest page. */
const rowsMax = 20_000;
/** The broker's own limit for a response. */
const timeoutMs = 30_000;
/** The pause is this many times as long as the request, so a large cluster is asked less often. */
const pauseFactor = 9;
const pauseMsMax = 60_000;

/**
 * @template T
 * @typedef {object} List
 * @property {T[]} rows in the order of their names
 * @property {number} total which exceeds the rows in a very large cluster
 * @property {boolean} hidden whether the total leaves out rows that the user may not describe
 * @property {string[]} [warnings]
 * @property {number} pauseMs the time until the next request
 */

/** @type {Map<string, number>} The last pause of each kind of list. */
const pauses = new Map();

/**
 * @template T
 * @param {"topics" | "groups"} kind
 * @param {import("./router.js").Params} params
 * @param {(rows: any[], time: number) => T[]} withRates gets the time in seconds
 * @returns {import("./resources.js").Resource<List<T>>}
 */
export function useList(kind, params, withRates) {
  const url = apiURL([kind], { ...params, limit: rowsMax });
  /** @type {import("./resources.js").Load<List<T>>} */
  const load = async (signal) => {
    const started = performance.now();
    const list = await get(url, signal, timeoutMs);
    const tookMs = performance.now() - started;
    const pauseMs = Math.min(Math.max(refreshMs, pauseFactor * tookMs), pauseMsMax);
    pauses.set(kind, pauseMs);
    // Unlike performance.now, Date.now advances while the computer sleeps.
    const rows = withRates(list[kind], (Date.now() - tookMs / 2) / 1000);
    const hidden = Boolean(list[`hidden_${kind}`]);
    return { rows, total: list.total, hidden, warnings: list.warnings, pauseMs };
  };
  // Only the lists of one topic may stand in for each other while they load.
  return useLoader(`${kind} ${params.topic ?? ""}?${url}`, load, pauses.get(kind) ?? refreshMs);
}
