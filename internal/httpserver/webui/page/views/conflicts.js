// @ts-check
// A topic's tab of conflicts. The route's parameter "key" selects those of one idempotency key.

import { button, select } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { icon } from "../components/icon.js";
import { badge, card } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { opener, pageSize, table } from "../components/table.js";
import { apiURL, get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { dateTime, plural } from "../lib/format.js";
import { reloadAll, useLoader } from "../lib/resources.js";
import { link, linkWith, navigate, param } from "../lib/router.js";
import { conflictDetail } from "./conflict.js";
import { preview } from "./record.js";

/** @typedef {import("../lib/schemas.js").Conflict} Conflict */
/** @typedef {{ conflicts: Conflict[], next: number, more: boolean }} Page */

/** @type {[hours: string, text: string][]} */
const periods = [
  ["", "Any time"],
  ["168", "Last 7 days"],
  ["24", "Last 24 hours"],
  ["1", "Last hour"],
];
/** Limits the search for one page. Topics share the log of conflicts, so responses can be empty. */
const requestsMax = 20;

/**
 * @param {string} name
 * @param {import("./topic.js").TopicResource} topic
 */
export function conflictsTab(name, topic) {
  const [hours] = periods.find(([hours]) => hours === param("hours")) ?? periods[0];
  const from = param("from");
  const key = param("key");
  const page = useLoader(
    `conflicts ${name}?${hours} ${from} ${key}`,
    (signal) => read(name, key, Number(hours), from, signal),
    Infinity,
  );
  const onchange = (/** @type {{ target: HTMLSelectElement }} */ { target }) =>
    navigate(linkWith({ hours: target.value, from: null, open: null }));
  return card(
    {
      id: "conflict-list",
      title: "Conflicts",
      note: "These records had a known idempotency key and another payload, so they were not stored. Compare each with the stored record before you send it again under a new key.",
      actions: h(
        "div.actions",
        {},
        select("hours", periods, { value: hours, onchange, "aria-label": "Received" }),
        button("refresh", "Refresh", reloadAll),
      ),
    },
    key &&
      h(
        "p.table-note.selection",
        {},
        ["Only the idempotency key ", preview(key), ". "],
        h("a", { href: linkWith({ key: null, from: null, open: null }) }, "Show all keys"),
      ),
    loaded(page, (data) => [
      data.conflicts.length > 0
        ? rows(name, topic.data, data.conflicts)
        : nothing(data, topic.data?.configs),
      footer(data),
    ]),
  );
}

/**
 * @param {string} topic
 * @param {string} key "" for all
 * @param {number} hours 0 for any time
 * @param {string | number} from
 * @param {AbortSignal} signal
 * @returns {Promise<Page>}
 */
async function read(topic, key, hours, from, signal) {
  const since = hours > 0 && Date.now() - hours * 3_600_000;
  for (let requests = 1; ; requests++) {
    const page = await get(
      apiURL(["topics", topic, "conflicts"], { key, from, since, limit: pageSize }),
      signal,
    );
    if (page.conflicts.length > 0 || !page.more || requests === requestsMax) return page;
    from = page.next;
  }
}

/**
 * @param {string} name
 * @param {import("../lib/schemas.js").Topic | null} topic
 * @param {Conflict[]} conflicts
 */
function rows(name, topic, conflicts) {
  return table(
    [
      {
        title: "Received",
        cell: (c) =>
          opener(
            String(c.position),
            `Conflict received at ${dateTime(c.received)}`,
            dateTime(c.received).slice(0, 19),
          ),
      },
      { title: "Idempotency key", class: "key", cell: (c) => preview(c.idempotency_key) },
      { title: "Value", class: "payload optional", cell: (c) => preview(c.value) },
      {
        title: "Outcome",
        cell: (c) => (c.rejected ? badge("neutral", "Rejected") : badge("warning", "Acknowledged")),
      },
    ],
    conflicts,
    (c) => c.position,
    (c) => String(c.position) === param("open") && conflictDetail(name, topic, c),
  );
}

/**
 * @param {Page} page
 * @param {Record<string, string> | null} [configs]
 */
function nothing({ more }, configs) {
  if (more) return empty("search", "No conflicts so far", "Choose Newer to continue the search.");
  if (param("hours") || param("from"))
    return empty("search", "No conflicts in this period", "There may be earlier ones.");
  if (configs?.["errors.deadletterqueue.group.enable"] === "true")
    return empty("key", "No conflicts", [
      "Dead letters are not conflicts. They are this topic's records, and the page of their ",
      h("a", { href: link(["groups"]) }, "group"),
      " lists them.",
    ]);
  return empty(
    "key",
    param("key") ? "No conflicts with this key" : "No conflicts",
    configs && (configs["dedup.by"] === "none" || configs["dedup.conflict"] === "drop")
      ? "This topic does not keep conflicts. That needs idempotency keys, and another dedup.conflict than drop."
      : "By default, a conflict stays here until it is deleted.",
  );
}

/** @param {Page} page */
function footer({ conflicts, next, more }) {
  if (conflicts.length === 0 && !more && !param("from")) return null;
  return h(
    "nav.pager",
    { "aria-label": "Pages" },
    h("span.range", {}, `${plural(conflicts.length, "conflict")}, oldest first.`),
    param("from") && h("a.button.small", { href: linkWith({ from: null, open: null }) }, "Oldest"),
    more &&
      h("a.button.small", { href: linkWith({ from: next, open: null }) }, "Newer", icon("right")),
  );
}
