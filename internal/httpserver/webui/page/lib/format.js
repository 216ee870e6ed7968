// @ts-check
// Numbers, sizes and times as text. A value that is unknown becomes a dash.

export const unknown = "–";

/** @type {Record<string, string>} By the API's name for the format. */
export const schemaFormats = { avro: "Avro", protobuf: "Protobuf", json: "JSON Schema" };

const grouped = new Intl.NumberFormat("en-US");
const rounded = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });
const compact = new Intl.NumberFormat("en-US", {
  maximumSignificantDigits: 3,
  notation: "compact",
});

/** @typedef {number | null | undefined} Maybe */

/** @param {Maybe} n */
export function count(n) {
  return n == null ? unknown : grouped.format(n);
}

/** @param {Maybe} n rounded to three digits, as in 12.3K */
export function approximate(n) {
  return n == null ? unknown : compact.format(n);
}

/**
 * @param {number} n
 * @param {string} noun in the singular
 * @param {string} [nouns] its plural, if an "s" does not make it
 */
export function plural(n, noun, nouns = noun + "s") {
  return `${count(n)} ${n === 1 ? noun : nouns}`;
}

/** @param {Maybe} n */
export function bytes(n) {
  if (n == null) return unknown;
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  for (; n >= 1000 && unit < units.length - 1; unit++) n /= 1024;
  return `${rounded.format(n)} ${units[unit]}`;
}

/** @type {[string, number][]} */
const timeUnits = [
  ["d", 86_400_000],
  ["h", 3_600_000],
  ["min", 60_000],
  ["s", 1000],
];

/** @param {Maybe} ms */
export function duration(ms) {
  if (ms == null) return unknown;
  const [unit, size] = timeUnits.find(([, size]) => ms >= size) ?? ["ms", 1];
  return `${rounded.format(ms / size)} ${unit}`;
}

/** The name of the browser's time zone, such as Europe/Berlin. */
export const timeZone = Intl.DateTimeFormat().resolvedOptions().timeZone;

/**
 * Returns a time in the browser's time zone as 2024-05-01 12:00:00.000.
 *
 * @param {number} ms since the Unix epoch; producers can set any value
 */
export function dateTime(ms) {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  if (ms < 0 || !(local.getUTCFullYear() <= 9999)) return String(ms);
  return local.toISOString().slice(0, 23).replace("T", " ");
}

/** @param {number} ms since the Unix epoch */
export function timeOfDay(ms) {
  return dateTime(ms).slice(11, 19);
}

/**
 * Adds up a field, and returns null if any value is unknown.
 *
 * @template T
 * @param {T[]} items
 * @param {(item: T) => Maybe} field
 */
export function sum(items, field) {
  let total = 0;
  for (const item of items) {
    const value = field(item);
    if (value == null) return null;
    total += value;
  }
  return total;
}
