// @ts-check
// One record: a preview for its row, and its details.

import { copyButton } from "../components/controls.js";
import { icon } from "../components/icon.js";
import { badge, muted, notice, switcher } from "../components/layout.js";
import { apiURL } from "../lib/api.js";
import { hexDump, schemaID, toBytes, toHex, toText } from "../lib/bytes.js";
import { useSession } from "../lib/cluster.js";
import { h } from "../lib/dom.js";
import { bytes, count, dateTime, schemaFormats, timeZone } from "../lib/format.js";
import { isolation } from "../lib/records.js";
import { indentJSON, isJSON } from "../lib/json.js";
import { linkToRecord, linkWith, param } from "../lib/router.js";
import { content, name } from "../lib/text.js";

/** @typedef {import("../lib/schemas.js").Bytes} Bytes */
/** @typedef {import("../lib/records.js").Decoded} Decoded */
/** @typedef {import("../lib/records.js").DecodedRecord} DecodedRecord */
/** @typedef {import("../lib/dom.js").Content} Content */

/** More characters than a row can show. */
const previewLength = 160;
/** The decoded JSON that is shown next to another record, in characters. */
const comparableLength = 8192;

/**
 * The start of a key or value, on one line.
 *
 * @param {Bytes} data
 * @param {Decoded} [decoded]
 * @returns {Content}
 */
export function preview(data, decoded) {
  if (decoded?.error) return [badge("warning", "Not decoded"), " ", preview(data)];
  if (decoded) return preview(decoded.json);
  if (typeof data === "string")
    return inline(data.slice(0, previewLength).replace(/\r?\n\s*/g, " "));
  return inline(data && { base64: data.base64.slice(0, previewLength / 2) });
}

/**
 * As preview, with a hint if the value cannot be decoded for lack of a schema registry. A key gets
 * no hint, because a binary number often looks like the wire format.
 *
 * @param {DecodedRecord} record
 */
export function valuePreview({ value, decoded_value: decoded }) {
  const hint = missingSchema(value) > 0 && [badge("info", "Needs a schema registry"), " "];
  return [hint, preview(value, decoded)];
}

/** @param {Bytes} data */
function inline(data) {
  if (data === null) return h("i.muted", {}, "null");
  return h(
    "code",
    {},
    typeof data === "string" && !(data[0] === "\0" && schemaID(data))
      ? name(data)
      : [h("span.escape", {}, "hex"), " ", toHex(toBytes(data))],
  );
}

/**
 * @param {string} topic
 * @param {DecodedRecord} record
 */
export function recordDetail(topic, record) {
  return h(
    "div.record",
    {},
    h("section", {}, value(topic, record), decodedKey(record)),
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
 * @param {DecodedRecord} record
 */
function value(topic, { partition, offset, value, value_bytes, decoded_value: decoded }) {
  if (value === null)
    return [
      h("h3", {}, "Value"),
      h("p.muted", {}, "Null. In a compacted topic, this record deletes its key."),
    ];

  const raw = toBytes(value);
  const rawCut = raw.length < (value_bytes ?? 0);
  const formats = decoded?.json ? ["Decoded", "Hex", "Text"] : rawFormats(value, rawCut);
  const format = formats.find((f) => f.toLowerCase() === param("format")) ?? formats[0];
  const links = formats.map((f) => ({
    title: f,
    href: linkWith({ format: f.toLowerCase() }),
    current: f === format,
  }));
  const decode = format === "Decoded";
  const text = (decode && decoded?.json) || toText(value);
  const cut = decode ? decoded?.truncated : rawCut;
  const download = {
    href: apiURL(["topics", topic, "partitions", partition, "records", offset, "value"], {
      ...isolation(),
      decode,
    }),
    download: `${topic}-${partition}-${offset}`,
  };
  const part = decode
    ? "the start of the decoded value"
    : `the first ${bytes(raw.length)} of ${bytes(value_bytes)}`;
  return [
    h(
      "div.actions",
      {},
      h("h3", {}, "Value", schemaBadge(decoded)),
      switcher("Format", links, "segments"),
      !cut && (decode || typeof value === "string") && copyButton("Copy", text),
      h("a.button.small", download, icon("download"), decode ? "Download JSON" : "Download"),
    ),
    whyRaw("value", value, decoded),
    cut && notice("info", `Truncated: this is ${part}. Download the value for the rest.`),
    h(
      "pre",
      { class: format.toLowerCase(), tabindex: 0 },
      format === "Hex" ? hexDump(raw) : format === "Text" ? content(text) : highlighted(text),
    ),
  ];
}

/**
 * Returns the ways to show a value that is not decoded, the best first.
 *
 * @param {NonNullable<Bytes>} value
 * @param {boolean} cut
 */
function rawFormats(value, cut) {
  if (typeof value !== "string" || schemaID(value) > 0) return ["Hex", "Text"];
  return (cut ? /^\s*[{[]/.test(value) : isJSON(value)) ? ["JSON", "Text", "Hex"] : ["Text", "Hex"];
}

/**
 * The key's bytes are among the record's properties.
 *
 * @param {DecodedRecord} record
 */
function decodedKey({ decoded_key: decoded }) {
  if (!decoded?.json) return null;
  return [
    h(
      "div.actions",
      {},
      h("h3", {}, "Key", schemaBadge(decoded)),
      !decoded.truncated && copyButton("Copy key", decoded.json),
    ),
    decoded.truncated && notice("info", "Truncated: this is the start of the decoded key."),
    h("pre.decoded-key", { tabindex: 0 }, highlighted(decoded.json)),
  ];
}

/** @param {Decoded | undefined} decoded */
function schemaBadge(decoded) {
  if (!decoded) return null;
  const { format, schema_id, schema_guid } = decoded;
  const id = schema_guid ?? schema_id;
  if (!format && !id) return null; // the error says how the record names its schema
  return [" ", badge("info", format ? `${schemaFormats[format]}, schema ${id}` : `Schema ${id}`)];
}

/**
 * Returns the schema ID that data seems to have if the node has no schema registry, or else 0.
 *
 * @param {Bytes} data
 */
function missingSchema(data) {
  return data === null || useSession()?.schema_registry !== false ? 0 : schemaID(data);
}

/**
 * Says why data in the wire format of a schema registry is not decoded.
 *
 * @param {"key" | "value"} part
 * @param {Bytes} data
 * @param {Decoded | undefined} decoded
 */
function whyRaw(part, data, decoded) {
  if (decoded?.error)
    return notice("warning", h("b", {}, `Cannot decode the ${part}: `), content(decoded.error));
  const id = missingSchema(data);
  return (
    id > 0 &&
    notice(
      "info",
      `This ${part} looks like Avro, Protobuf or JSON with schema ${id} of a schema registry. `,
      "To decode it, start the nodes with ",
      h("code", {}, "--schema-registry URL"),
      ".",
    )
  );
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
 * @param {import("../lib/schemas.js").Contents & import("../lib/records.js").DecodedParts} record
 */
export function comparable(record) {
  const { decoded_value: decoded } = record;
  const value = decoded?.json?.slice(0, comparableLength) ?? record.value;
  const binary = value !== null && typeof value !== "string";
  const cut = decoded?.truncated || (decoded?.json?.length ?? 0) > comparableLength;
  return [
    decoded && h("div", {}, schemaBadge(decoded)),
    whyRaw("value", record.value, decoded),
    h(
      "pre",
      { class: binary && "hex", tabindex: 0 },
      binary ? hexDump(toBytes(value)) : value ? content(value) : inline(value),
    ),
    (record.truncated || cut) && notice("info", "This record is too large to be shown in full."),
    pairs("properties", [
      ["Key", inline(record.decoded_key?.json?.slice(0, comparableLength) ?? record.key)],
      ["Timestamp", timestamp(record)],
    ]),
    // A large value can leave no room for a conflict's headers.
    (!record.truncated || record.headers.length > 0) && headers(record),
  ];
}

/** @param {{ ts: number }} record */
function timestamp({ ts }) {
  return ts < 0 ? String(ts) : `${dateTime(ts)} (${timeZone})`;
}

/** @param {string} json */
function highlighted(json) {
  return indentJSON(json).map(({ text, kind }) =>
    kind === "punctuation" ? text : h("span", { class: `json-${kind}` }, content(text)),
  );
}

/** @param {DecodedRecord} record */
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
    // One hint at the flag is enough.
    (record.decoded_key || !schemaID(record.value ?? "")) &&
      whyRaw("key", record.key, record.decoded_key),
    pairs("properties", [
      [
        record.decoded_key ? "Raw key" : "Key",
        [inline(record.key), keyCut && muted(` (truncated, of ${bytes(record.key_bytes)})`)],
      ],
      [
        "Timestamp",
        [
          timestamp(record),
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
