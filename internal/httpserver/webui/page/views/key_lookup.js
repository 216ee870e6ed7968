// @ts-check
// Finds the record with the idempotency key in the route's parameter "key".

import { input } from "../components/controls.js";
import { icon } from "../components/icon.js";
import { card, muted, notice } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { table } from "../components/table.js";
import { h } from "../lib/dom.js";
import { dateTime, duration } from "../lib/format.js";
import { lookUpKey } from "../lib/original.js";
import { useLoader } from "../lib/resources.js";
import { link, linkWith, navigate, param } from "../lib/router.js";
import { content, name } from "../lib/text.js";
import { recordLink } from "./record.js";

/** Counts the submissions, so that each gets a new result. */
let lookups = 0;

/** @param {string} topic */
export function lookupCard(topic) {
  const key = param("key");
  const onsubmit = (/** @type {SubmitEvent & { target: HTMLFormElement }} */ event) => {
    event.preventDefault();
    lookups++;
    navigate(linkWith({ key: String(new FormData(event.target).get("lookup")) }));
  };
  const form = h(
    "form",
    { onsubmit },
    input("lookup", { value: key, placeholder: "invoice-1042", "aria-label": "Idempotency key" }),
    h("button.button", {}, icon("search"), "Look up"),
  );
  return card(
    {
      id: "lookup",
      title: "Look up a key",
      note: "Find out whether a record is stored, and where.",
      actions: form,
    },
    key !== "" && result(topic, key),
  );
}

/**
 * @param {string} topic
 * @param {string} key
 */
function result(topic, key) {
  // The resource's key has no "?", so the previous result never stands in for this one.
  const found = useLoader(
    `lookup ${lookups} ${topic} ${encodeURIComponent(key)}`,
    (signal) => lookUpKey(topic, key, signal),
    Infinity,
  );
  return loaded(found, (data) => [
    holderList(topic, key, data.holders),
    conflicts(topic, key, data),
  ]);
}

/**
 * @param {string} topic
 * @param {string} key
 * @param {import("../lib/schemas.js").KeyLookup} lookup
 */
function conflicts(topic, key, { has_conflicts, conflicts_unknown_reason: reason = "" }) {
  if (has_conflicts === false) return h("p.table-note", {}, "This key has no conflicts.");
  if (!has_conflicts)
    return h("p.table-note", {}, "It is unknown whether this key has conflicts: ", content(reason));
  return notice(
    "warning",
    h("b", {}, "This key has conflicts:"),
    " it was also sent with another payload. ",
    h("a", { href: link(["topics", topic, "conflicts"], { key }) }, "Show its conflicts."),
  );
}

/**
 * @param {string} topic
 * @param {string} key
 * @param {import("../lib/schemas.js").KeyHolder[]} holders
 */
function holderList(topic, key, holders) {
  return holders.length === 0
    ? notice(
        "info",
        h("b", {}, "No partition holds ", name(key), "."),
        " The key may have expired or be in flight, so send its record again only with the same key.",
      )
    : [
        notice(
          holders.length > 1 ? "warning" : "good",
          h("b", {}, name(key)),
          holders.length > 1 ? ` was stored in ${holders.length} partitions.` : " was stored.",
        ),
        table(
          [
            { title: "Record", cell: (r) => recordLink(topic, r) },
            {
              title: "Timestamp",
              class: "time",
              cell: (r) =>
                r.ts === null ? muted("Deleted, or without a timestamp") : dateTime(r.ts),
            },
            {
              title: "Key expires in",
              class: "number",
              cell: (r) => duration(r.remaining_window_ms),
            },
          ],
          holders,
          (r) => r.partition,
        ),
      ];
}
