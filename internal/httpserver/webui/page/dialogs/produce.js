// @ts-check
// The dialog that produces a record. It stays open with the result, for the next record or a retry.

import { field, input } from "../components/controls.js";
import { closeDialog, openDialog } from "../components/dialog.js";
import { partitionScopeRisk } from "../components/key_settings.js";
import { notice } from "../components/layout.js";
import { apiURL, send } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { parsePairs } from "../lib/pairs.js";
import { link, linkToRecord } from "../lib/router.js";

/** @typedef {import("../components/dialog.js").Values} Values */
/**
 * @typedef {object} Produced
 * @property {number} partition
 * @property {number | null} offset
 * @property {boolean} duplicate
 * @property {boolean} [conflict]
 * @property {boolean} [conflict_unknown]
 */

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
          input("key", { placeholder: "None" }),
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
    result: last?.values === values && outcome(topic, last.produced, configs),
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
            leave(link(["topics", topic, "dead-letters"]), "dead letter"),
            ".",
          ]
        : " This record was dropped."),
  );
}
