// @ts-check
// The dialog that produces a record. It stays open with the result, for the next record or a retry.

import { field, input } from "../components/controls.js";
import { closeDialog, openDialog } from "../components/dialog.js";
import { partitionScopeRisk } from "../components/key_settings.js";
import { notice } from "../components/layout.js";
import { apiURL, send } from "../lib/api.js";
import { useSession } from "../lib/cluster.js";
import { h } from "../lib/dom.js";
import { schemaFormats } from "../lib/format.js";
import { parsePairs } from "../lib/pairs.js";
import { link, linkToRecord } from "../lib/router.js";
import { name } from "../lib/text.js";

/** @typedef {import("../components/dialog.js").Values} Values */
/**
 * @typedef {object} Produced
 * @property {number} partition
 * @property {number | null} offset
 * @property {boolean} duplicate
 * @property {boolean} [conflict]
 * @property {boolean} [conflict_unknown]
 * @property {Schema} [key_schema]
 * @property {Schema} [value_schema]
 */
/** @typedef {{ subject: string, version: number, schema_id: number, format: string }} Schema */
/** @typedef {"key" | "value"} Part */

/** @type {Part[]} */
const parts = ["value", "key"];

/** @param {import("../lib/schemas.js").Topic} topic */
export function openProduce({ topic, partition_count, configs, dedup_scope }) {
  // If the settings are unknown, the API says whether the topic takes an idempotency key.
  const by = configs ? configs["dedup.by"] : "header";
  const scope =
    dedup_scope &&
    (dedup_scope === "topic" ? "A key holds in all partitions." : partitionScopeRisk);
  const area = { spellcheck: "false", autocapitalize: "off" };
  /** @type {{ values: Values, produced: Produced } | null} */
  let last = null;
  openDialog((values) => ({
    title: "Produce a record",
    action: "Produce",
    body: [
      h(
        "div.pair",
        {},
        field(
          "Key",
          input("key", { placeholder: "None", required: encodes(values, "key") }),
          by === "key" && [
            "Also the idempotency key: a second record with this key is not stored. ",
            scope,
          ],
        ),
        field(
          "Partition",
          input("partition", {
            type: "number",
            min: 0,
            max: partition_count - 1,
            placeholder: "Automatic",
          }),
        ),
      ),
      field(
        "Value",
        h("textarea", { ...area, name: "value", rows: 5, disabled: Boolean(values.tombstone) }),
      ),
      h(
        "label.check",
        {},
        h("input", { type: "checkbox", name: "tombstone" }),
        "Null value (a tombstone)",
      ),
      h(
        "div.encodings",
        {},
        useSession()?.schema_registry && parts.map((part) => schemaFields(topic, values, part)),
      ),
      field(
        "Headers",
        h("textarea", { ...area, name: "headers", rows: 2, placeholder: "source=console" }),
        "One NAME=VALUE on each line.",
      ),
      by === "header" &&
        field(
          "Idempotency key",
          input("idempotency", {
            pattern: "[ -~]*",
            title: "Only printable ASCII characters",
            placeholder: "invoice-1042",
          }),
          ["Makes it safe to send this form again. ", scope],
        ),
    ],
    result: last?.values === values && [
      outcome(topic, last.produced, configs),
      usedSchemas(last.produced),
    ],
    async submit() {
      last = null;
      last = { values, produced: await produce(topic, values) };
    },
  }));
}

/**
 * @param {Values} values
 * @param {Part} part
 */
function encodes(values, part) {
  return Boolean(values[`encode_${part}`]) && !(part === "value" && values.tombstone);
}

/**
 * Returns the API's parameters that choose a schema, which are also the names of their fields.
 *
 * @param {string} topic
 * @param {Values} values
 * @param {Part} part
 */
function schemaParams(topic, values, part) {
  return {
    [`${part}_subject`]: values[`${part}_subject`] ?? `${topic}-${part}`,
    [`${part}_version`]: values[`${part}_version`],
    [`${part}_message`]: values[`${part}_message`],
  };
}

/**
 * @param {string} topic
 * @param {Values} values
 * @param {Part} part
 */
function schemaFields(topic, values, part) {
  const params = schemaParams(topic, values, part);
  /** @type {(param: string, props: import("../lib/dom.js").Props) => import("../lib/dom.js").Content} */
  const control = (param, props) =>
    input(`${part}_${param}`, { ...props, value: params[`${part}_${param}`] });
  const disabled = part === "value" && Boolean(values.tombstone);
  return [
    h(
      "label.check",
      {},
      h("input", { type: "checkbox", name: `encode_${part}`, disabled }),
      `Encode the ${part}'s JSON as Avro or Protobuf`,
    ),
    encodes(values, part) &&
      h(
        "div.schema",
        { role: "group", "aria-label": `Schema of the ${part}` },
        field("Subject", control("subject", { required: true })),
        field("Version", control("version", { type: "number", min: 1, placeholder: "Latest" })),
        field("Protobuf message", control("message", { placeholder: "The first" })),
      ),
  ];
}

/** @param {Produced} produced */
function usedSchemas(produced) {
  return parts.map((part) => {
    const schema = produced[`${part}_schema`];
    if (!schema) return null;
    return h(
      "p.muted",
      {},
      `The ${part} was encoded as ${schemaFormats[schema.format]} with version ${schema.version} of `,
      name(schema.subject),
      ` (schema ${schema.schema_id}).`,
    );
  });
}

/**
 * @param {string} topic
 * @param {Values} values
 * @returns {Promise<Produced>}
 */
function produce(topic, values) {
  const { key, partition, value = "", tombstone, headers, idempotency } = values;
  const record = {
    key: key || null,
    value: tombstone ? null : value,
    headers: parsePairs(headers, "Headers").flat(),
    partition: partition ? Number(partition) : undefined,
  };
  // In the header, a key with a comma needs quotes.
  const header = idempotency ? { "Idempotency-Key": JSON.stringify(idempotency) } : undefined;
  const schemas = parts.map((part) => encodes(values, part) && schemaParams(topic, values, part));
  const url = apiURL(["topics", topic, "records"], Object.assign({}, ...schemas));
  return send("POST", url, record, header);
}

/**
 * @param {string} topic
 * @param {Produced} produced
 * @param {Record<string, string> | null} configs
 */
function outcome(topic, { partition, offset, duplicate, conflict, conflict_unknown }, configs) {
  /** @type {(href: string, text: string) => import("../lib/dom.js").Content} */
  const leave = (href, text) => h("a", { href, onclick: closeDialog }, text);
  const place =
    offset === null
      ? `partition ${partition}`
      : leave(
          linkToRecord(topic, { partition, offset }),
          `partition ${partition} at offset ${offset}`,
        );
  if (!duplicate) return notice("good", h("b", {}, "Stored"), " in ", place, ".");

  // Without an offset, the partition may be the request's instead of the original's.
  const original = offset !== null && [" The original is in ", place, "."];
  if (conflict_unknown)
    return notice(
      "warning",
      h("b", {}, "Not stored: the idempotency key is known, perhaps with another payload."),
      original,
    );
  if (!conflict)
    return notice("info", h("b", {}, "Not stored: the idempotency key is known."), original);
  return notice(
    "warning",
    h("b", {}, "Not stored: the idempotency key is known with another payload."),
    original,
    configs &&
      (configs["dedup.conflict"] === "dead-letter"
        ? [
            " This record is kept as a ",
            leave(link(["topics", topic, "conflicts"]), "conflict"),
            ".",
          ]
        : " This record was dropped."),
  );
}
