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
    return "Each record key is stored once, so a second update for a customer is dropped.";
  if (by === "content") return "Two real payments that look alike are stored once.";
  return "Keys also stop the duplicates from an application that sends a record twice.";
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
