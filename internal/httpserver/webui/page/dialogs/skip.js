// @ts-check
// The dialog that dismisses a failed record of a share group.

import { openDialog } from "../components/dialog.js";
import { groupURL, send } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { recordName } from "./retry.js";

/**
 * @param {string} group
 * @param {import("./retry.js").Failure} failure
 */
export function openSkip(group, failure) {
  openDialog(() => ({
    title: "Skip the failed record",
    action: "Skip",
    dangerous: true,
    body: h(
      "p",
      {},
      recordName(failure),
      failure.holds_key
        ? " is given up for good, and its key continues with the next record."
        : " is not retried. Its dead letter stays, but no longer counts as open.",
    ),
    async submit() {
      /** @type {{ already_retried: number }} */
      const result = await send("POST", groupURL(group, ["skip"]), {
        positions: [failure.position],
      });
      return [
        result.already_retried > 0 ? "Already retried: " : "Skipped ",
        recordName(failure),
        ".",
      ];
    },
  }));
}
