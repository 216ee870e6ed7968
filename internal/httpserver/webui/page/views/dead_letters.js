// @ts-check
// A share group's failed records. The route's parameter "before" selects an older page.

import { button } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { icon } from "../components/icon.js";
import { badge, card, muted } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { pageSize, table } from "../components/table.js";
import { openRetry } from "../dialogs/retry.js";
import { openSkip } from "../dialogs/skip.js";
import { get, groupURL } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { dateTime, plural } from "../lib/format.js";
import { reloadAll, useLoader } from "../lib/resources.js";
import { linkToRecord, linkWith, param } from "../lib/router.js";
import { content, name } from "../lib/text.js";
import { preview } from "./record.js";

/** @typedef {import("../lib/schemas.js").DeadLetter} DeadLetter */
/** @typedef {{ dead_letter_topic: string, dead_letters: DeadLetter[], next?: string }} Page */

/** The node reads the records of a page, and a new leader may still be indexing them. */
const timeoutMs = 30_000;

/** @param {string} group */
export function deadLettersCard(group) {
  const url = groupURL(group, ["dead-letters"], { before: param("before"), limit: pageSize });
  /** @type {import("../lib/resources.js").Resource<Page>} */
  const page = useLoader(
    `dead-letters ${encodeURIComponent(group)}?${url}`,
    (signal) => get(url, signal, timeoutMs),
    Infinity,
  );
  const any = Boolean(page.data?.dead_letters.length);
  return card(
    {
      id: "dead-letters",
      title: "Failed records",
      note: "A worker has rejected these records, or they have used up their attempts.",
      actions: h(
        "div.actions",
        {},
        button("refresh", "Refresh", reloadAll),
        any && button("send", "Retry all", () => openRetry(group)),
      ),
    },
    loaded(page, (data) => [any ? rows(group, data) : nothing(data), footer(data)]),
  );
}

/**
 * @param {string} group
 * @param {Page} page
 */
function rows(group, { dead_letter_topic: topic, dead_letters: letters }) {
  /** @param {DeadLetter} letter */
  const copy = ({ position }) => {
    const [partition, offset] = position.split(":").map(Number);
    return linkToRecord(topic, { partition, offset });
  };
  return table(
    [
      { title: "Failed", class: "optional", cell: (l) => dateTime(l.ts).slice(0, 19) },
      {
        title: "Record",
        class: "long",
        cell: (l) =>
          h(
            "a",
            { href: copy(l), title: `Show dead letter ${l.position}` },
            name(`${l.topic}/${l.partition} @ ${l.offset}`),
          ),
      },
      {
        title: "Idempotency key",
        class: "key optional",
        cell: (l) => (l.idempotency_key ? preview(l.idempotency_key) : muted("None")),
      },
      { title: "Reason", class: "long", cell: reason },
      { title: "Status", class: "long", cell: (l) => status(group, l) },
    ],
    letters,
    (l) => l.position,
  );
}

/** @param {DeadLetter} letter */
function reason({ reason, attempts, failed_again: again }) {
  return [
    reason === "rejected"
      ? `Rejected at attempt ${attempts}`
      : `Gave up after ${plural(attempts, "attempt")}`,
    again && h("small", {}, "After a retry"),
  ];
}

/**
 * @param {string} group
 * @param {DeadLetter} letter
 */
function status(group, letter) {
  if (letter.status === "retried") return badge("good", "Retried");
  if (letter.status === "skipped") return badge("neutral", "Skipped");
  return [
    settleButtons(group, letter, letter.status === "failed" || letter.status === "uncertain"),
    letter.problem && h("small", {}, content(letter.problem)),
  ];
}

/**
 * @param {string} group
 * @param {import("../dialogs/retry.js").Failure} failure
 * @param {boolean} mayRetry
 */
export function settleButtons(group, failure, mayRetry) {
  /** @param {string} verb */
  const props = (verb) => ({ class: "small", "aria-label": `${verb} ${failure.position}` });
  return [
    mayRetry && [button(null, "Retry", () => openRetry(group, failure), props("Retry")), " "],
    button(null, "Skip", () => openSkip(group, failure), props("Skip")),
  ];
}

/** @param {Page} page */
function nothing({ dead_letter_topic: topic, next }) {
  if (!topic)
    return empty(
      "warning",
      "The group drops its failed records",
      "It has no dead-letter topic. Create a queue with its name, or set errors.deadletterqueue.topic.name.",
    );
  if (next) return empty("search", "No failed records so far", "Choose Older to search on.");
  if (param("before")) return empty("search", "No older failed records", "There are newer ones.");
  return empty("good", "No failed records", ["The group has no dead letter in ", name(topic), "."]);
}

/** @param {Page} page */
function footer({ dead_letters: letters, next }) {
  if (!next && !param("before")) return null;
  return h(
    "nav.pager",
    { "aria-label": "Pages of failed records" },
    h("span.range", {}, `${plural(letters.length, "record")}, newest first in each partition.`),
    param("before") && h("a.button.small", { href: linkWith({ before: null }) }, "Newest"),
    next && h("a.button.small", { href: linkWith({ before: next }) }, "Older", icon("right")),
  );
}
