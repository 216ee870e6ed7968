// @ts-check
// Finds where two record keys or two values differ. The work is linear in their size.

import { toHex } from "./bytes.js";
import { differingFields, isJSON } from "./json.js";

/**
 * One of the two keys or values.
 *
 * @typedef {object} Side
 * @property {Uint8Array | null} bytes
 * @property {boolean} cut whether bytes may be only the start
 * @property {string | null} decoded its whole JSON, if it has a schema
 */

/**
 * The part of a side from its first to its last differing byte, as text or in hex.
 *
 * @typedef {{ before: string, changed: string, after: string }} Excerpt
 */

/**
 * Pairs are in the order of the sides.
 *
 * @typedef {{ kind: "equal" }
 *   | { kind: "unknown", equalBytes: number }
 *   | { kind: "fields", fields: import("./json.js").Field[], more: boolean }
 *   | { kind: "bytes", at: number, excerpts: (Excerpt | null)[], hex: boolean, cut: boolean, equalFields: boolean }
 * } Difference
 */

/** The largest value that is compared in full, and the longest JSON that is compared by field. */
export const comparedBytesMax = 1 << 20;
const fieldsMax = 50;
const contextBytes = 24;
/** A longer change is shown without its middle. */
const changedBytesMax = 240;

/**
 * @param {Side} a
 * @param {Side} b
 * @returns {Difference}
 */
export function compare(a, b) {
  const cut = a.cut || b.cut;
  const [x, y] = [a, b].map((side) => side.bytes ?? new Uint8Array());
  const shorter = Math.min(x.length, y.length);
  let at = 0;
  while (at < shorter && x[at] === y[at]) at++;

  if ((a.cut && at === x.length) || (b.cut && at === y.length))
    return { kind: "unknown", equalBytes: at };
  if (at === x.length && at === y.length && !a.bytes === !b.bytes) return { kind: "equal" };

  const texts = [a, b].flatMap((side) => jsonOf(side) ?? []);
  const byField = texts.length === 2;
  const fields = [];
  for (const field of byField ? differingFields(texts) : []) {
    if (fields.length === fieldsMax) return { kind: "fields", fields, more: true };
    fields.push(field);
  }
  // A field without a path is the whole value, in which an excerpt shows more.
  if (fields[0]?.path || (fields.length > 0 && (a.decoded || b.decoded)))
    return { kind: "fields", fields, more: false };

  // The end of a side that is cut is not the end of its data.
  let tail = 0;
  while (!cut && tail < shorter - at && x[x.length - 1 - tail] === y[y.length - 1 - tail]) tail++;

  const hex = [a, b].some((side) => side.decoded !== null || textOf(side) === null);
  const excerpts = [a, b].map(({ bytes }) => bytes && excerpt(bytes, at, bytes.length - tail, hex));
  return { kind: "bytes", at, excerpts, hex, cut, equalFields: byField && fields.length === 0 };
}

/**
 * Returns null for binary data. A leading zero byte is that of a schema registry's wire format.
 *
 * @param {Side} side
 */
function textOf({ bytes, cut }) {
  if (bytes?.[0] === 0) return null;
  try {
    const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
    return decoder.decode(bytes ?? undefined, { stream: cut });
  } catch {
    return null;
  }
}

/** @param {Side} side */
function jsonOf(side) {
  const text = side.cut ? null : (side.decoded ?? textOf(side));
  return text !== null && text.length <= comparedBytesMax && isJSON(text) ? text : null;
}

/**
 * @param {Uint8Array} bytes
 * @param {number} from the first byte of the change
 * @param {number} to the byte after its last
 * @param {boolean} hex
 * @returns {Excerpt}
 */
function excerpt(bytes, from, to, hex) {
  /** Moves a position out of a UTF-8 character, in the direction of step. */
  const align = (/** @type {number} */ at, step = -1) => {
    while (!hex && (bytes[at] & 0xc0) === 0x80) at += step;
    return Math.min(Math.max(at, 0), bytes.length);
  };
  const show = (/** @type {number} */ start, /** @type {number} */ end) => {
    const part = bytes.subarray(start, end);
    return hex ? toHex(part) : new TextDecoder("utf-8", { ignoreBOM: true }).decode(part);
  };

  const [start, end] = [align(from), align(to, 1)];
  const [first, last] = [align(start - contextBytes), align(end + contextBytes)];
  const half = changedBytesMax / 2;
  return {
    before: (first > 0 ? "…" : "") + show(first, start),
    changed:
      end - start > changedBytesMax
        ? `${show(start, align(start + half))}…${show(align(end - half), end)}`
        : show(start, end),
    after: show(end, last) + (last < bytes.length ? "…" : ""),
  };
}
