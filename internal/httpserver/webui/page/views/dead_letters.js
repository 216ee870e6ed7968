// @ts-check
// A topic's tab of dead letters. An open one is shown next to its original.

import { button, select } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { icon } from "../components/icon.js";
import { card, muted, notice } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { opener, pageSize, table } from "../components/table.js";
import { apiURL, get } from "../lib/api.js";
import { toBytes, toHex } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { dateTime, plural } from "../lib/format.js";
import { readPage } from "../lib/records.js";
import { reloadAll, useLoader } from "../lib/resources.js";
import { link, linkWith, navigate, param } from "../lib/router.js";
import { comparable, preview, recordLink } from "./record.js";

/** @typedef {import("../lib/schemas.js").Conflict} Conflict */
/** @typedef {{ conflicts: Conflict[], next: number, more: boolean }} Page */

/** @type {[hours: string, text: string][]} */
const periods = [
  ["", "Any time"],
  ["168", "Last 7 days"],
  ["24", "Last 24 hours"],
  ["1", "Last hour"],
];
/** Limits the search for one page. Topics share the log of dead letters, so responses can be empty. */
const requestsMax = 20;

/**
 * @param {string} name
 * @param {import("./topic.js").TopicResource} topic
 */
export function deadLettersTab(name, topic) {
  const [hours] = periods.find(([hours]) => hours === param("hours")) ?? periods[0];
  const from = param("from");
  const page = useLoader(
    `dead letters ${name}?${hours} ${from}`,
    (signal) => read(name, Number(hours), from, signal),
    Infinity,
  );
  const onchange = (/** @type {{ target: HTMLSelectElement }} */ { target }) =>
    navigate(linkWith({ hours: target.value, from: null, open: null }));
  return card(
    {
      id: "letters",
      title: "Dead letters",
      note: "These records had a known idempotency key and another payload, so they were not stored. Compare each with the stored record before you send it again under a new key.",
      actions: h(
        "div.actions",
        {},
        select("hours", periods, { value: hours, onchange, "aria-label": "Received" }),
        button("refresh", "Refresh", reloadAll),
      ),
    },
    loaded(page, "READ on the topic", (data) => [
      data.conflicts.length > 0 ? rows(name, data.conflicts) : nothing(data, topic.data?.configs),
      footer(data),
    ]),
  );
}

/**
 * @param {string} topic
 * @param {number} hours 0 for any time
 * @param {string | number} from
 * @param {AbortSignal} signal
 * @returns {Promise<Page>}
 */
async function read(topic, hours, from, signal) {
  const since = hours > 0 && Date.now() - hours * 3_600_000;
  for (let requests = 1; ; requests++) {
    const page = await get(
      apiURL(["topics", topic, "conflicts"], { from, since, limit: pageSize }),
      signal,
    );
    if (page.conflicts.length > 0 || !page.more || requests === requestsMax) return page;
    from = page.next;
  }
}

/**
 * @param {string} topic
 * @param {Conflict[]} letters
 */
function rows(topic, letters) {
  return table(
    [
      {
        title: "Received",
        cell: (l) =>
          opener(
            String(l.position),
            `Dead letter received at ${dateTime(l.received)}`,
            dateTime(l.received).slice(0, 19),
          ),
      },
      { title: "Idempotency key", class: "key", cell: (l) => preview(l.idempotency_key) },
      { title: "Value", class: "payload optional", cell: (l) => preview(l.value) },
    ],
    letters,
    (l) => l.position,
    (l) =>
      String(l.position) === param("open") &&
      h(
        "div.record.compared",
        {},
        h(
          "section",
          {},
          h("h3", {}, "Dead letter ", muted(`sent to partition ${l.partition}`)),
          comparable(l),
        ),
        h(
          "section",
          {},
          h("h3", {}, "Original ", l.original && recordLink(topic, l.original)),
          original(topic, l),
        ),
      ),
  );
}

/**
 * @param {string} topic
 * @param {Conflict} letter
 */
function original(topic, { original, idempotency_key: key }) {
  const lookup =
    typeof key === "string" &&
    h("a", { href: link(["topics", topic, "keys"], { key }) }, "Look up the key.");
  if (!original)
    return notice("info", "The original was not committed yet, and may never have been. ", lookup);

  const { partition, offset } = original;
  const query = { topic, partition: String(partition), from: String(offset), limit: 1 };
  const page = useLoader(
    `original ${JSON.stringify(query)}`,
    (signal) => readPage(query, signal),
    Infinity,
  );
  return loaded(page, "READ on the topic", ({ records: [record], warnings }) => {
    // A warning says that the record is deleted, or why it cannot be read.
    if (record?.offset !== offset)
      return warnings ? lookup : notice("info", "The topic no longer has this record. ", lookup);
    // After a restore or a loss of data, another record can have the original's offset.
    const other = key && record.idempotency_key && start(record.idempotency_key) !== start(key);
    return [
      other && notice("warning", "The record at this offset has another idempotency key. ", lookup),
      comparable(record),
    ];
  });
}

/**
 * The part of an idempotency key that the API never truncates.
 *
 * @param {import("../lib/bytes.js").Present} key
 */
function start(key) {
  return toHex(toBytes(key).subarray(0, 1000));
}

/**
 * @param {Page} page
 * @param {Record<string, string> | null} [configs]
 */
function nothing({ more }, configs) {
  if (more)
    return empty("search", "No dead letters so far", "Choose Newer to continue the search.");
  if (param("hours") || param("from"))
    return empty("search", "No dead letters in this period", "There may be earlier ones.");
  return empty(
    "key",
    "No dead letters",
    configs && configs["dedup.conflict"] !== "dead-letter"
      ? "This topic does not keep conflicts. That needs idempotency keys with dedup.conflict=dead-letter."
      : "A conflict stays here for 30 days by default.",
  );
}

/** @param {Page} page */
function footer({ conflicts, next, more }) {
  if (conflicts.length === 0 && !more && !param("from")) return null;
  return h(
    "nav.pager",
    { "aria-label": "Pages" },
    h("span.range", {}, `${plural(conflicts.length, "dead letter")}, oldest first.`),
    param("from") && h("a.button.small", { href: linkWith({ from: null, open: null }) }, "Oldest"),
    more &&
      h("a.button.small", { href: linkWith({ from: next, open: null }) }, "Newer", icon("right")),
  );
}
