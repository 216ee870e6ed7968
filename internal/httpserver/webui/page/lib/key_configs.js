// @ts-check
// The topic settings with which the console's forms and snippets turn on idempotency keys.

import { earlierDefaults } from "./cluster.js";

/** @typedef {Record<string, string | undefined>} Configs A setting that is absent has its default. */

/**
 * The defaults that make dedup.by=header safe. A Go test compares them with the broker's.
 *
 * @type {Record<string, string>}
 */
export const keyDefaults = {
  "dedup.header.match": "ignore-case",
  "dedup.scope": "topic",
  "dedup.conflict": "reject",
  "dedup.missing": "reject",
};

/**
 * Those below cluster version 6.
 *
 * @type {Record<string, string>}
 */
const earlierKeyDefaults = {
  "dedup.header.match": "exact",
  "dedup.scope": "partition",
  "dedup.conflict": "drop",
  "dedup.missing": "store",
};

/**
 * What `oncemq topic create --idempotency-keys` sets instead of an earlier default.
 *
 * @type {Record<string, string>}
 */
const protections = {
  "dedup.header.match": "ignore-case",
  "dedup.scope": "topic",
  "dedup.conflict": "dead-letter",
};

/**
 * @typedef {object} Settings Those of a topic.
 * @property {Configs | null} [configs]
 * @property {Configs} [earlier_defaults]
 */

/**
 * Returns the settings of a topic that is created now.
 *
 * @returns {Settings}
 */
export function newTopic() {
  return earlierDefaults ? { earlier_defaults: earlierKeyDefaults } : {};
}

/**
 * Returns a topic's settings with the defaults of idempotency keys filled in.
 *
 * @param {Settings} topic
 * @param {Configs} [changes] an undefined value resets its setting
 * @returns {Configs}
 */
export function effectiveKeys({ configs, earlier_defaults }, changes) {
  const own = Object.entries({ ...configs, ...changes }).filter(([, value]) => value !== undefined);
  const all = { ...keyDefaults, ...earlier_defaults, ...Object.fromEntries(own) };
  return all["dedup.by"] === "content" ? { ...all, "dedup.scope": "partition" } : all;
}

/**
 * Returns the settings without which a topic would store a copy or lose a conflict.
 *
 * @param {Settings} topic
 * @returns {Record<string, string>}
 */
export function missingProtections(topic) {
  const has = effectiveKeys(topic);
  return Object.fromEntries(
    Object.entries(protections).filter(([name]) => has[name] === earlierKeyDefaults[name]),
  );
}

/**
 * Returns the settings that give a topic safe idempotency keys in a header.
 *
 * @param {Settings} [topic]
 * @returns {Record<string, string>}
 */
export function recommendedKeys(topic = newTopic()) {
  return { "dedup.by": "header", ...missingProtections(topic) };
}
