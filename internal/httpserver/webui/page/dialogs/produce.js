// @ts-check
// The dialog that produces a record. It stays open with the result, for the next record or a retry.

import { field, input } from "../components/controls.js";
import { openDialog } from "../components/dialog.js";
import { notice } from "../components/layout.js";
import { apiURL, send } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { parsePairs } from "../lib/pairs.js";

/** @typedef {import("../components/dialog.js").Values} Values */
/** @typedef {{ partition: number, offset: number | null, duplicate: boolean }} Produced */

/** @param {import("../lib/schemas.js").Topic} topic */
export function openProduce({ topic, partition_count, configs }) {
  // If the settings are unknown, the API says whether the topic takes an idempotency key.
  const by = configs ? configs["dedup.by"] : "header";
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
          input("key", { placeholder: "None" }),
          by === "key" && "Also the idempotency key: a second record with this key is not stored.",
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
          "Makes it safe to send this form again. Keys count per partition, so a copy that goes to another partition is stored there too.",
        ),
    ],
    result: last?.values === values && outcome(last.produced),
    async submit() {
      last = null;
      last = { values, produced: await produce(topic, values) };
    },
  }));
}

/**
 * @param {string} topic
 * @param {Values} values
 * @returns {Promise<Produced>}
 */
function produce(topic, { key, partition, value = "", tombstone, headers, idempotency }) {
  const record = {
    key: key || null,
    value: tombstone ? null : value,
    headers: parsePairs(headers, "Headers").flat(),
    partition: partition ? Number(partition) : undefined,
  };
  // In the header, a key with a comma needs quotes.
  const header = idempotency ? { "Idempotency-Key": JSON.stringify(idempotency) } : undefined;
  return send("POST", apiURL(["topics", topic, "records"]), record, header);
}

/** @param {Produced} produced */
function outcome({ partition, offset, duplicate }) {
  const place =
    offset === null ? `in partition ${partition}` : `in partition ${partition} at offset ${offset}`;
  return duplicate
    ? notice(
        "info",
        h("b", {}, "Not stored: the idempotency key is known."),
        ` The first record with it is ${place}.`,
      )
    : notice("good", h("b", {}, "Stored"), ` ${place}.`);
}
