// @ts-check
// The fields that choose a topic's idempotency keys, and the warnings about a choice.

import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { keyDefaults, missingProtections, recommendedKeys } from "../lib/key_configs.js";
import { name } from "../lib/text.js";
import { field, select } from "./controls.js";
import { notice } from "./layout.js";

/** @typedef {import("../lib/key_configs.js").Configs} Configs With the defaults of effectiveKeys. */
/** @typedef {import("../lib/key_configs.js").Settings} Settings */
/** @typedef {import("./dialog.js").Values} Values */

/** @type {Record<string, string>} What each safe setting does. */
const effects = {
  "dedup.header.match=ignore-case": "The header's name can be in any case.",
  "dedup.scope=topic": "A key holds in all partitions.",
  "dedup.conflict=reject": "A known key with another payload is rejected.",
  "dedup.conflict=dead-letter": "A known key with another payload is kept for review.",
  "dedup.missing=reject": "A record without a key is rejected.",
  "dedup.missing=store": "A record without a key is stored unchecked.",
};
/** The partition count above which topic scope causes a warning. */
const manyPartitions = 32;

export const topicScopeCost = "While one partition is unavailable, the topic accepts no new key.";
const topicScopeLimit = "A batch with a key above 1,024 bytes is rejected.";
export const partitionScopeRisk =
  "Keys count per partition, so a copy that goes to another partition is stored there too.";

/** @param {Configs} configs */
export function keyHeader(configs) {
  return configs["dedup.header"] ?? "idempotency-key";
}

/**
 * Whether a topic has keys in a header without all recommended settings. With keys of another kind,
 * those settings would make it forget them.
 *
 * @param {Settings} topic
 */
export function lacksRecommended(topic) {
  return (
    topic.configs?.["dedup.by"] === "header" && Object.keys(missingProtections(topic)).length > 0
  );
}

/**
 * Returns the settings that keyFields stand for. Keys per partition differ from the recommended ones
 * only in their scope and source, so that a conflicting record is not lost either way.
 *
 * @param {Values} values
 * @param {Settings} topic
 * @returns {Configs}
 */
export function chosenKeys(values, topic) {
  if (values.recommended) return recommendedKeys(topic);
  if (!values.by) return { "dedup.by": undefined };
  return { ...recommendedKeys(topic), "dedup.by": values.by, "dedup.scope": "partition" };
}

/**
 * The checkbox "recommended" and, while it is cleared, the field "by".
 *
 * @param {Values} values
 * @param {Configs} configs those that the topic will have
 * @param {{ optional?: boolean }} [options] optional offers "Off"
 */
export function keyFields(values, configs, { optional } = {}) {
  const checked = Boolean(values.recommended);
  /** @type {[value: string, text: string][]} */
  const modes = [
    ["header", "By header"],
    ["key", "By record key"],
    ["content", "By record key and value"],
  ];
  if (optional) modes.unshift(["", "Off"]);
  return [
    h(
      "label.check",
      {},
      h("input", { type: "checkbox", name: "recommended", checked }),
      "Idempotency keys for the whole topic (recommended)",
    ),
    checked
      ? recommendedSettings(configs)
      : field(
          "Idempotency keys per partition",
          select("by", modes, { value: values.by ?? "" }),
          modeHint(values.by, configs),
        ),
    discardsConflicts(configs) &&
      notice("warning", "A record with a known key and another payload is acknowledged and lost."),
  ];
}

/** @param {Configs} configs */
function discardsConflicts(configs) {
  const canConflict = ["header", "key"].includes(configs["dedup.by"] ?? "none");
  return canConflict && configs["dedup.conflict"] === "drop";
}

/**
 * @param {string | undefined} by
 * @param {Configs} configs
 */
function modeHint(by, configs) {
  if (by === "header")
    return ["Producers name each operation in the header ", name(keyHeader(configs)), "."];
  if (by === "key")
    return "Only for record keys that occur once. With a customer ID as the key, that customer's later records are not stored.";
  if (by === "content") return "Two real payments that look alike are stored once.";
  return "Without keys, a record that an application sends twice is stored twice.";
}

/**
 * Lists the recommended settings.
 *
 * @param {Configs} configs those that the topic will have
 */
export function recommendedSettings(configs) {
  const items = ["dedup.by", ...Object.keys(keyDefaults)].map((setting) =>
    h(
      "li",
      {},
      h("code", {}, name(`${setting}=${configs[setting]}`)),
      h(
        "small",
        {},
        setting === "dedup.by"
          ? modeHint(configs[setting], configs)
          : (effects[`${setting}=${configs[setting]}`] ?? "Overridden by the other settings."),
      ),
    ),
  );
  return h("div.recommended", {}, h("ul", {}, items));
}

/**
 * Says how a change of settings lets duplicates in, and what topic scope costs.
 *
 * @param {Configs} before
 * @param {Configs} after
 * @param {number} partitions
 */
export function keyWarnings(before, after, partitions) {
  const forgets =
    scopeOf(before) !== null &&
    (before["dedup.by"] !== after["dedup.by"] ||
      (after["dedup.by"] === "header" && keyHeader(before) !== keyHeader(after)));
  const newScope = scopeOf(after) !== scopeOf(before) && scopeOf(after);
  return [
    forgets &&
      notice(
        "warning",
        "The topic will forget its idempotency keys, so a resend of an earlier record may be stored again.",
      ),
    before["dedup.conflict"] === "reject" &&
      after["dedup.conflict"] === "dead-letter" &&
      notice("warning", "The topic will acknowledge conflicts instead of rejecting them."),
    newScope === "partition" && notice("warning", partitionScopeRisk),
    newScope === "topic" && notice("info", `${topicScopeCost} ${topicScopeLimit}`),
    newScope === "topic" && manyPartitionsWarning(partitions),
  ];
}

/** @param {Configs} configs */
function scopeOf(configs) {
  return (configs["dedup.by"] ?? "none") === "none" ? null : configs["dedup.scope"];
}

/** @param {number} partitions of a topic with topic scope */
export function manyPartitionsWarning(partitions) {
  return (
    partitions > manyPartitions &&
    notice(
      "warning",
      `Each new key is checked in all ${count(partitions)} partitions. More than ${manyPartitions} slow down writes considerably.`,
    )
  );
}
