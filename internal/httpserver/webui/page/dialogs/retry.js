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
 * @property {Record<string, number>} [topics]
 * @property {string[]} [warnings]
 */

/**
 * @param {string} group
 * @param {import("../lib/schemas.js").DeadLetter} [letter] without it, all are retried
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
      h(
        "p",
        {},
        letter
          ? [name(`${letter.topic}/${letter.partition} @ ${letter.offset}`), " goes"]
          : "Each record that has not been retried yet, on any page, goes",
        [" to this group alone, through ", h("code", {}, name(`retry.${group}`)), ". "],
        "It keeps its idempotency key, and gets all its attempts anew. Each failure is retried only once.",
        !letter && " Records from a topic to which not all workers subscribe are skipped.",
      ),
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

/** @param {Retried} result */
function outcome({ retried, already_retried: earlier, topics = {}, warnings = [] }) {
  return [
    notice(
      retried > 0 ? "good" : "info",
      `Retried ${plural(retried, "record")}.`,
      earlier > 0 && ` ${count(earlier)} had been retried before.`,
      Object.entries(topics).map(([topic, n]) => [` ${count(n)} came from `, name(topic), "."]),
    ),
    warnings.map((warning) => notice("warning", content(warning))),
  ];
}
