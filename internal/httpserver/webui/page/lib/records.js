// @ts-check
// Reads a page of records, or follows the end of a topic.

import { APIError, apiURL, get, readTimeoutMs } from "./api.js";
import { param } from "./router.js";

/**
 * A key or value in the wire format of a schema registry. It has either json or error.
 *
 * @typedef {object} Decoded
 * @property {number} schema_id 0 if the record names its schema in another way
 * @property {string} [schema_guid]
 * @property {string | null} format
 * @property {string | null} json
 * @property {boolean} truncated
 * @property {string | null} error
 */

/** @typedef {{ decoded_key?: Decoded, decoded_value?: Decoded }} DecodedParts */
/** @typedef {import("./schemas.js").KafkaRecord & DecodedParts} DecodedRecord */

/**
 * @typedef {object} Page
 * @property {DecodedRecord[]} records oldest first
 * @property {string} cursor
 * @property {boolean} more
 * @property {string[]} [warnings]
 */

/**
 * @typedef {object} Query
 * @property {string} topic
 * @property {string} partition "" for all
 * @property {number} limit
 * @property {string} [from]
 * @property {string} [cursor]
 * @property {string} [isolation_level]
 * @property {string} [raw_keys]
 */

const waitMs = 10_000;

/** Returns the API's parameter for the isolation level that the route selects. */
export function isolation() {
  return { isolation_level: param("uncommitted") === "true" ? "read_uncommitted" : "" };
}

/** Returns the API's parameters that the route selects, and that each request for records repeats. */
export function readOptions() {
  return { ...isolation(), raw_keys: param("raw_keys") === "true" ? "true" : "" };
}

/**
 * Reads up to query.limit records. A response has a limit in bytes, so that may take several.
 *
 * @param {Query} query
 * @param {AbortSignal} signal
 * @returns {Promise<Page>}
 */
export async function readPage({ topic, ...params }, signal) {
  const route = ["topics", topic, "records"];
  /** @type {Page} */
  let page = await get(apiURL(route, params), signal);
  while (page.more && page.records.length < params.limit) {
    const limit = params.limit - page.records.length;
    const { isolation_level, raw_keys } = params;
    const rest = { cursor: page.cursor, limit, isolation_level, raw_keys };
    /** @type {Page} */
    const next = await get(apiURL(route, rest), signal);
    if (next.records.length === 0) break;
    page = { ...page, ...next, records: [...page.records, ...next.records] };
  }
  return page;
}

/**
 * Waits for records after a page, and returns the newest query.limit of both.
 *
 * @param {Query} query for the newest records
 * @param {Page} page
 * @param {AbortSignal} signal
 * @returns {Promise<Page>}
 */
export async function follow(query, page, signal) {
  const { limit, isolation_level, raw_keys } = query;
  const params = { cursor: page.cursor, limit, isolation_level, raw_keys, wait_ms: waitMs };
  try {
    /** @type {Page} */
    const next = await get(
      apiURL(["topics", query.topic, "records"], params),
      signal,
      waitMs + readTimeoutMs,
    );
    if (!next.more)
      return { ...next, records: [...page.records, ...next.records].slice(-query.limit) };
  } catch (error) {
    if (!(error instanceof APIError && error.code === "UNKNOWN_TOPIC_ID")) throw error;
  }
  // The topic was recreated, or receives more than the page can show: skip to its end.
  return readPage(query, signal);
}
