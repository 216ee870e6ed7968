// @ts-check
// The dialog that gives failed records to their share group again. It stays open with the result.

import { openDialog } from "../components/dialog.js";
import { notice } from "../components/layout.js";
import { groupURL, send } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { content, name } from "../lib/text.js";

/**
 * @typedef {object} Retried
 * @property {number} retried
 * @property {number} already_retried
 * @property {number} [already_skipped]
 * @property {Record<string, number>} [topics]
 * @property {string[]} [warnings]
 */

/**
 * A dead letter or a held key.
 *
 * @typedef {object} Failure
 * @property {string} position
 * @property {string} topic
 * @property {number} partition
 * @property {number} offset
 * @property {string} [status]
 * @property {boolean} [holds_key]
 */

/**
 * @param {string} group
 * @param {Failure} [letter] without it, all are retried
 */
export function openRetry(group, letter) {
  const uncertain = letter?.status === "uncertain";
  /** @type {Retried | null} */
  let result = null;
  openDialog((values) => ({
    title: letter ? "Retry the failed record" : "Retry all failed records",
    action: "Retry",
    disabled: uncertain && !values.force,
    body: [
      h("p", {}, effect(group, letter)),
      uncertain &&
        h(
          "label.check",
          {},
          h("input", { type: "checkbox", name: "force" }),
          "Force it, although it may have been retried already",
        ),
    ],
    result: result && outcome(result),
    async submit() {
      result = null;
      const body = letter ? { positions: [letter.position], force: uncertain } : { all: true };
      result = await send("POST", groupURL(group, ["retry"]), body);
    },
  }));
}

/** @param {Failure} failure */
export function recordName({ topic, partition, offset }) {
  return name(`${topic}/${partition} @ ${offset}`);
}

/**
 * @param {string} group
 * @param {Failure} [letter]
 */
function effect(group, letter) {
  if (letter?.holds_key)
    return [
      recordName(letter),
      " is delivered again in its place, with all its attempts. Its key continues once it is accepted.",
    ];
  return [
    letter ? [recordName(letter), " goes"] : "Each open record, on any page, goes",
    [" to this group alone, through ", h("code", {}, name(`retry.${group}`)), ". "],
    "It keeps its idempotency key, and gets all its attempts anew. Each failure is retried only once.",
    !letter &&
      " A record that holds its key is delivered in its place instead. Records from a topic that the queue is not known to read are left out.",
  ];
}

/** @param {Retried} result */
function outcome(result) {
  const { retried, already_retried: earlier, already_skipped: skipped = 0 } = result;
  const { topics = {}, warnings = [] } = result;
  return [
    notice(
      retried > 0 ? "good" : "info",
      `Retried ${plural(retried, "record")}.`,
      earlier > 0 && ` ${count(earlier)} had been retried before.`,
      skipped > 0 && ` ${count(skipped)} had been skipped, and stayed so.`,
      Object.entries(topics).map(([topic, n]) => [` ${count(n)} came from `, name(topic), "."]),
    ),
    warnings.map((warning) => notice("warning", content(warning))),
  ];
}
