// @ts-check
// One record: a preview for its row, and its details.

import { copyButton } from "../components/controls.js";
import { icon } from "../components/icon.js";
import { muted, notice, switcher } from "../components/layout.js";
import { apiURL } from "../lib/api.js";
import { hexDump, toBytes, toHex, toText } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { bytes, count, dateTime } from "../lib/format.js";
import { isolation } from "../lib/records.js";
import { indentJSON, isJSON } from "../lib/json.js";
import { linkToRecord, linkWith, param } from "../lib/router.js";
import { content, name } from "../lib/text.js";

/** @typedef {import("../lib/schemas.js").Bytes} Bytes */
/** @typedef {import("../lib/schemas.js").KafkaRecord} KafkaRecord */
/** @typedef {import("../lib/dom.js").Content} Content */

/** More characters than a row can show. */
const previewLength = 160;

/**
 * The start of a key or value, on one line.
 *
 * @param {Bytes} data
 */
export function preview(data) {
  if (typeof data === "string")
    return inline(data.slice(0, previewLength).replace(/\r?\n\s*/g, " "));
  return inline(data && { base64: data.base64.slice(0, previewLength / 2) });
}

/** @param {Bytes} data */
function inline(data) {
  if (data === null) return h("i.muted", {}, "null");
  return h(
    "code",
    {},
    typeof data === "string"
      ? name(data)
      : [h("span.escape", {}, "hex"), " ", toHex(toBytes(data))],
  );
}

/**
 * @param {string} topic
 * @param {KafkaRecord} record
 */
export function recordDetail(topic, record) {
  return h(
    "div.record",
    {},
    h("section", {}, value(topic, record)),
    h(
      "section",
      {},
      properties(record),
      h("a", { href: linkToRecord(topic, record) }, icon("link"), " Link to this record"),
    ),
  );
}

/**
 * @param {string} topic
 * @param {KafkaRecord} record
 */
function value(topic, { partition, offset, value, value_bytes }) {
  if (value === null)
    return [
      h("h3", {}, "Value"),
      h("p.muted", {}, "Null. In a compacted topic, this record deletes its key."),
    ];

  const raw = toBytes(value);
  const text = toText(value);
  const cut = raw.length < (value_bytes ?? 0);
  const json = typeof value === "string" && (cut ? /^\s*[{[]/.test(text) : isJSON(text));
  const formats = json
    ? ["JSON", "Text", "Hex"]
    : typeof value === "string"
      ? ["Text", "Hex"]
      : ["Hex", "Text"];
  const format = formats.find((f) => f.toLowerCase() === param("format")) ?? formats[0];
  const links = formats.map((f) => ({
    title: f,
    href: linkWith({ format: f.toLowerCase() }),
    current: f === format,
  }));
  const download = {
    href: apiURL(
      ["topics", topic, "partitions", partition, "records", offset, "value"],
      isolation(),
    ),
    download: `${topic}-${partition}-${offset}`,
  };
  return [
    h(
      "div.actions",
      {},
      h("h3", {}, "Value"),
      switcher("Format", links, "segments"),
      !cut && typeof value === "string" && copyButton("Copy", text),
      h("a.button.small", download, icon("download"), "Download"),
    ),
    cut &&
      notice(
        "info",
        `Truncated: this is the first ${bytes(raw.length)} of ${bytes(value_bytes)}. Download the value for the rest.`,
      ),
    h(
      "pre",
      { class: format.toLowerCase(), tabindex: 0 },
      format === "Hex" ? hexDump(raw) : format === "JSON" ? highlighted(text) : content(text),
    ),
  ];
}

/**
 * @param {string} topic
 * @param {import("../lib/schemas.js").Place} place
 */
export function recordLink(topic, place) {
  return h(
    "a",
    { href: linkToRecord(topic, place) },
    `partition ${place.partition}, offset ${place.offset}`,
  );
}

/**
 * A record for comparison with another. JSON is not indented, because white space can be all that
 * differs.
 *
 * @param {import("../lib/schemas.js").Contents} record
 */
export function comparable(record) {
  const { value } = record;
  const binary = value !== null && typeof value !== "string";
  return [
    h(
      "pre",
      { class: binary && "hex", tabindex: 0 },
      binary ? hexDump(toBytes(value)) : value ? content(value) : inline(value),
    ),
    record.truncated && notice("info", "This record is too large to be shown in full."),
    pairs("properties", [
      ["Key", inline(record.key)],
      ["Timestamp", dateTime(record.ts)],
    ]),
    // A large value can leave no room for a dead letter's headers.
    (!record.truncated || record.headers.length > 0) && headers(record),
  ];
}

/** @param {string} json */
function highlighted(json) {
  return indentJSON(json).map(({ text, kind }) =>
    kind === "punctuation" ? text : h("span", { class: `json-${kind}` }, content(text)),
  );
}

/** @param {KafkaRecord} record */
function properties(record) {
  const size = (/** @type {Bytes} */ data) => (data === null ? 0 : toBytes(data).length);
  const keyCut = size(record.key) < (record.key_bytes ?? 0);
  const valueCut = size(record.value) < (record.value_bytes ?? 0);
  const producer =
    record.producer_id === null
      ? muted("Not idempotent")
      : [
          h("code", {}, record.producer_id),
          `, epoch ${record.epoch}, sequence ${count(record.sequence)}`,
        ];
  const headersNote =
    keyCut || valueCut ? "Long headers may be truncated too." : "The headers are truncated.";
  return [
    h("h3", {}, "Record"),
    pairs("properties", [
      ["Key", [inline(record.key), keyCut && muted(` (truncated, of ${bytes(record.key_bytes)})`)]],
      [
        "Timestamp",
        [
          dateTime(record.ts),
          muted(record.tstype === "create" ? " by the producer" : " by the broker"),
        ],
      ],
      ["Producer", producer],
      record.idempotency_key !== null && ["Idempotency key", inline(record.idempotency_key)],
    ]),
    headers(record),
    record.truncated && record.headers.length > 0 && h("p.muted", {}, headersNote),
  ];
}

/** @param {import("../lib/schemas.js").Contents} record */
function headers({ headers }) {
  return [
    h("h3", {}, "Headers"),
    headers.length > 0
      ? pairs(
          "headers",
          headers.map((header) => [inline(header.name), inline(header.value)]),
        )
      : h("p.muted", {}, "None"),
  ];
}

/**
 * @param {string} className
 * @param {([Content, Content] | false)[]} items
 */
function pairs(className, items) {
  return h(
    "dl.pairs",
    { class: className },
    items.map((item) => item && [h("dt", {}, item[0]), h("dd", {}, item[1])]),
  );
}
