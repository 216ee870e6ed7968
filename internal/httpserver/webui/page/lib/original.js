// @ts-check
// Finds and reads the original of a conflict, and compares the two.

import { apiURL, get, getBytes } from "./api.js";
import { toBytes, toHex } from "./bytes.js";
import { compare, comparedBytesMax } from "./difference.js";
import { readPage } from "./records.js";

/** @typedef {import("./difference.js").Difference} Difference */
/** @typedef {import("./difference.js").Side} Side */
/** @typedef {import("./records.js").DecodedRecord} DecodedRecord */
/** @typedef {import("./schemas.js").WholeConflict} WholeConflict */

/**
 * @typedef {object} Original
 * @property {import("./schemas.js").Place} [place] absent if none is known
 * @property {DecodedRecord} [record] absent if it cannot be read
 * @property {{ key: Difference, value: Difference }} [differences] absent if the record has another
 *   idempotency key
 * @property {string[]} [warnings] say that the record is deleted, or why it cannot be read
 */

/** The broker waits 15 s for an unavailable partition, and then names it. */
const lookupTimeoutMs = 20_000;

/**
 * @param {string} topic
 * @param {string} key an idempotency key
 * @param {AbortSignal} signal
 * @returns {Promise<import("./schemas.js").KeyLookup>}
 */
export function lookUpKey(topic, key, signal) {
  return get(apiURL(["topics", topic, "idempotency-keys"], { key }), signal, lookupTimeoutMs);
}

/**
 * @param {string} topic
 * @param {WholeConflict} conflict
 * @param {AbortSignal} signal
 * @returns {Promise<Original>}
 */
export async function readOriginal(topic, conflict, signal) {
  const place = conflict.original ?? (await holderOf(topic, conflict, signal));
  if (!place) return {};

  const query = { topic, partition: String(place.partition), from: String(place.offset), limit: 1 };
  const { records, warnings } = await readPage(query, signal);
  const [record] = records;
  if (record?.offset !== place.offset) return { place, warnings };

  // After a restore or a loss of data, another record can have the original's offset.
  const [wanted, found] = [conflict.idempotency_key, record.idempotency_key];
  if (wanted && found && start(wanted) !== start(found)) return { place, record, warnings };

  // A conflict does not say which part is truncated. Its key has room before its value.
  const conflictKey = side(conflict.key, conflict.decoded_key, conflict.truncated && !conflict.value);
  const conflictValue = side(conflict.value, conflict.decoded_value, conflict.truncated);
  const differences = {
    key: compare(conflictKey, previewSide(record, "key")),
    value: compare(conflictValue, await wholeValue(topic, record, signal)),
  };
  return { place, record, differences, warnings };
}

/**
 * Returns the record that has the conflict's key now, preferably in the same partition.
 *
 * @param {string} topic
 * @param {WholeConflict} conflict
 * @param {AbortSignal} signal
 */
async function holderOf(topic, { idempotency_key: key, partition }, signal) {
  if (typeof key !== "string") return undefined;
  const { holders } = await lookUpKey(topic, key, signal);
  return holders.find((holder) => holder.partition === partition) ?? holders.at(0);
}

/**
 * The part of an idempotency key that the API never truncates.
 *
 * @param {import("./bytes.js").Present} key
 */
function start(key) {
  return toHex(toBytes(key).subarray(0, 1000));
}

/**
 * @param {import("./schemas.js").Bytes} data
 * @param {import("./records.js").Decoded | undefined} decoded
 * @param {boolean} cut
 * @returns {Side}
 */
function side(data, decoded, cut) {
  return {
    bytes: data === null ? null : toBytes(data),
    cut,
    decoded: decoded && !decoded.truncated ? decoded.json : null,
  };
}

/**
 * @param {DecodedRecord} record
 * @param {"key" | "value"} part
 */
function previewSide(record, part) {
  const data = record[part];
  const unreadable = record.truncated && record.key === null && record.value === null;
  const cut = data === null ? unreadable : toBytes(data).length < (record[`${part}_bytes`] ?? 0);
  return side(data, record[`decoded_${part}`], cut);
}

/**
 * Downloads what the preview of a value lacks, unless the value is too large.
 *
 * @param {string} topic
 * @param {DecodedRecord} record
 * @param {AbortSignal} signal
 */
async function wholeValue(topic, record, signal) {
  const value = previewSide(record, "value");
  if (record.value_bytes === null || record.value_bytes > comparedBytesMax) return value;

  const route = ["topics", topic, "partitions", record.partition, "records", record.offset, "value"];
  if (value.cut) {
    value.bytes = await getBytes(apiURL(route), signal);
    value.cut = false;
  }
  if (record.decoded_value?.truncated) {
    const json = await getBytes(apiURL(route, { decode: true }), signal);
    value.decoded = new TextDecoder().decode(json);
  }
  return value;
}
