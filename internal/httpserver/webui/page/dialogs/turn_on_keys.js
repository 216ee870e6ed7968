// @ts-check
// The dialog that turns on a topic's idempotency keys, and the choice of their mode.

import { field, select } from "../components/controls.js";
import { openDialog } from "../components/dialog.js";
import { apiURL, send } from "../lib/api.js";
import { h } from "../lib/dom.js";

/** @type {[value: string, text: string][]} The values of dedup.by. */
export const keyModes = [
  ["header", "By the header idempotency-key"],
  ["key", "By record key"],
  ["content", "By record key and value"],
];

/** @param {string | undefined} by */
export function keyModeHint(by) {
  if (by === "header")
    return "Producers name each operation, as with a payment ID. Prefer this mode.";
  if (by === "key")
    return "Only for record keys that occur once. With a customer ID as the key, that customer's later records are dropped.";
  if (by === "content") return "Two real payments that look alike are stored once.";
  return "With keys, a partition also drops a record that an application sends twice.";
}

/** @param {string} topic */
export function openTurnOnKeys(topic) {
  openDialog(
    ({ by }) => ({
      title: "Turn on idempotency keys",
      action: "Turn on",
      body: [
        field("Mode", select("by", keyModes), keyModeHint(by)),
        h("p.muted", {}, "Records that the topic already holds are not known as duplicates."),
      ],
      async submit() {
        await send("PATCH", apiURL(["topics", topic, "configs"]), { set: { "dedup.by": by } });
        return "Turned on idempotency keys.";
      },
    }),
    { by: "header" },
  );
}
