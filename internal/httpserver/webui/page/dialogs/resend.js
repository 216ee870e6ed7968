// @ts-check
// The dialog that stores a conflict under a new idempotency key. It stays open with the result.

import { field, input } from "../components/controls.js";
import { closeDialog, openDialog } from "../components/dialog.js";
import { notice } from "../components/layout.js";
import { APIError, apiURL, send } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { linkToRecord } from "../lib/router.js";
import { content, name } from "../lib/text.js";

/**
 * @typedef {object} Resent
 * @property {number} partition
 * @property {number | null} offset
 * @property {boolean} duplicate
 * @property {string} idempotency_key
 * @property {string[]} [warnings]
 */

/** The errors that force overrides. */
const forceCodes = ["MAY_BE_RESENT", "CONFLICT_REJECTED"];

/**
 * @param {import("../lib/schemas.js").Topic} topic
 * @param {import("../lib/schemas.js").WholeConflict} conflict
 * @param {boolean} resent whether the topic has it under its default key
 */
export function openResend({ topic, topic_id, configs }, conflict, resent) {
  // If the settings are unknown, the API says whether the key is required.
  const byKey = configs?.["dedup.by"] === "key";
  const url = apiURL(["topics", topic, "conflicts", conflict.position, "resend"]);
  /** @type {{ values: import("../components/dialog.js").Values, result: Resent } | null} */
  let last = null;
  /** @type {string | null} The key for which the broker wants force. */
  let refusedKey = null;
  openDialog((values) => ({
    title: "Send the conflict again",
    action: "Send",
    body: [
      h(
        "p",
        {},
        "Consumers will get this record in addition to the original. Send it only if it is an operation of its own. The conflict stays in the list.",
      ),
      field(
        "New idempotency key",
        input("key", { required: byKey, placeholder: !byKey && conflict.resend_key }),
        [
          byKey ? "It replaces the record key. " : "Leave it empty for the default. ",
          "A repeat with the same key stores nothing. Each other key stores another copy.",
        ],
      ),
      resent && notice("warning", "This record was already sent again under the default key."),
      conflict.rejected &&
        notice(
          "warning",
          "This record was rejected. If its sender has sent it under a new key, this stores it twice.",
        ),
      refusedKey === (values.key ?? "") &&
        h(
          "label.check",
          {},
          h("input", { type: "checkbox", name: "force" }),
          "Force it: I have searched the topic, and this record was not sent again",
        ),
    ],
    result: last?.values === values && outcome(topic, last.result),
    async submit() {
      last = null;
      const key = values.key ?? "";
      const force = refusedKey === key && Boolean(values.force);
      const body = { idempotency_key: key || null, topic_id, force };
      try {
        last = { values, result: await send("POST", url, body) };
      } catch (error) {
        if (error instanceof APIError && forceCodes.includes(error.code)) {
          refusedKey = key;
          values.force = ""; // each key needs its own confirmation
        }
        throw error;
      }
    },
  }));
}

/**
 * @param {string} topic
 * @param {Resent} resent
 */
function outcome(topic, { partition, offset, duplicate, idempotency_key: key, warnings = [] }) {
  const place =
    offset === null
      ? `partition ${partition}`
      : h(
          "a",
          { href: linkToRecord(topic, { partition, offset }), onclick: closeDialog },
          `partition ${partition} at offset ${offset}`,
        );
  return [
    notice(
      duplicate ? "info" : "good",
      h("b", {}, duplicate ? "Already stored" : "Stored"),
      [" in ", place, " under the key ", h("code", {}, name(key)), "."],
    ),
    warnings.map((warning) => notice("warning", content(warning))),
  ];
}
