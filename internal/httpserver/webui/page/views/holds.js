// @ts-check
// What keeps a share group's records waiting: stops and held keys. The route's parameter "held" selects
// a later page of the keys.

import { button } from "../components/controls.js";
import { icon } from "../components/icon.js";
import { badge, card, muted, notice } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { pageSize, table } from "../components/table.js";
import { get, groupURL } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { reloadAll, useLoader } from "../lib/resources.js";
import { linkToRecord, linkWith, param } from "../lib/router.js";
import { name } from "../lib/text.js";
import { settleButtons } from "./dead_letters.js";
import { preview } from "./record.js";

/** @typedef {import("../lib/schemas.js").HeldKey} HeldKey */
/** @typedef {import("../lib/schemas.js").ListedGroup} ListedGroup */
/** @typedef {{ holds: HeldKey[], next: string | null }} Page */

/** @type {Record<string, string | undefined>} */
const stopReasons = {
  unfinished_limit:
    "The queue has reached the limit on delayed records and held keys. New records follow as those succeed or are skipped.",
  dead_letter_limit:
    "Too many failed records await their dead letters. Repair the dead-letter topic.",
  order_changing:
    "The setting share.order has changed. New records follow once the earlier ones are finished, including those of held keys.",
  undecodable:
    "The keys of a batch cannot be decoded. The log of the partition's leader has its offset.",
};

/** @param {ListedGroup} group */
export function flowNotices({ stopped_partitions: stops = {}, held_keys: held }) {
  return [
    Object.entries(stops).map(([reason, partitions]) =>
      reason === "paused"
        ? notice("warning", "The queue is paused. Its workers get no records until you resume it.")
        : notice(
            "bad",
            `Delivery has stopped in ${plural(partitions, "partition")}. `,
            stopReasons[reason] ?? name(reason),
          ),
    ),
    held
      ? notice(
          "warning",
          `The queue has ${plural(held, "held key")}. `,
          "A key's later records wait until you retry or skip its failed one.",
        )
      : null,
  ];
}

/**
 * Returns what follows a group's lag in a list.
 *
 * @param {ListedGroup} group
 */
export function flowBadges({ stopped_partitions: stops, held_keys: held }) {
  return [
    held ? [" ", badge("warning", [count(held), " held"])] : null,
    stops && [" ", stops.paused ? badge("warning", "paused") : badge("bad", "stopped")],
  ];
}

/**
 * The leaders read a batch for each key, and the audit log notes that, so a page loads again only if the
 * number of held keys changes.
 *
 * @param {ListedGroup} group
 */
export function holdsCard({ group, held_keys: held }) {
  const url = groupURL(group, ["holds"], { from: param("held"), limit: pageSize });
  /** @type {import("../lib/resources.js").Resource<Page>} */
  const page = useLoader(
    `holds ${encodeURIComponent(group)}?${url} ${held}`,
    (signal) => get(url, signal),
    Infinity,
  );
  return card(
    {
      id: "holds",
      title: "Held keys",
      note: "The oldest record of each of these keys has failed.",
      actions: h("div.actions", {}, button("refresh", "Refresh", reloadAll)),
    },
    loaded(page, (data) => [rows(group, data.holds), footer(data)]),
  );
}

/**
 * @param {string} group
 * @param {HeldKey[]} holds
 */
function rows(group, holds) {
  return table(
    [
      {
        title: "Key",
        class: "key",
        hint: "Unknown if you may not read the topic, or if the record is deleted",
        cell: (k) => (k.key === null ? muted("Unknown") : [preview(k.key), k.key_truncated && "…"]),
      },
      {
        title: "Record",
        class: "long",
        cell: (k) => h("a", { href: linkToRecord(k.topic, k) }, name(k.position)),
      },
      { title: "Attempts", class: "number optional", cell: (k) => count(k.attempts) },
      {
        title: "Waiting",
        class: "number",
        hint: "The key's later records, as far as the workers' fetches have read the partition",
        cell: (k) => count(k.waiting),
      },
      {
        title: "Release",
        class: "long",
        cell: (k) => settleButtons(group, { ...k, holds_key: true }, true),
      },
    ],
    holds,
    (k) => k.position,
  );
}

/** @param {Page} page */
function footer({ holds, next }) {
  if (!next && !param("held")) return null;
  return h(
    "nav.pager",
    { "aria-label": "Pages of held keys" },
    h("span.range", {}, `${plural(holds.length, "key")}, oldest first in each partition.`),
    param("held") && h("a.button.small", { href: linkWith({ held: null }) }, "First"),
    next && h("a.button.small", { href: linkWith({ held: next }) }, "Next", icon("right")),
  );
}
