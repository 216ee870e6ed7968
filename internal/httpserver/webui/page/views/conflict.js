// @ts-check
// An open conflict: how it differs from its original, both records, and its resend.

import { button } from "../components/controls.js";
import { muted, notice } from "../components/layout.js";
import { errorText, loaded } from "../components/loaded.js";
import { openResend } from "../dialogs/resend.js";
import { apiURL } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { lookUpKey, readOriginal } from "../lib/original.js";
import { use, useLoader } from "../lib/resources.js";
import { link } from "../lib/router.js";
import { differencesSection } from "./differences.js";
import { comparable, recordLink } from "./record.js";

/** @typedef {import("../lib/schemas.js").WholeConflict} WholeConflict */
/** @typedef {import("../lib/schemas.js").Topic} Topic */

/**
 * @param {string} name
 * @param {Topic | null} topic
 * @param {import("../lib/schemas.js").Conflict} listed is cut to a size that the page can show
 */
export function conflictDetail(name, topic, listed) {
  /** @type {import("../lib/resources.js").Resource<WholeConflict>} */
  const whole = use(apiURL(["topics", name, "conflicts", listed.position]), Infinity);
  return loaded(whole, (conflict) => {
    // Each response is compared anew, because it may be the first that is decoded.
    const original = useLoader(
      `original ${name} ${conflict.position}?${whole.loadedAt}`,
      (signal) => readOriginal(name, conflict, signal),
      Infinity,
    );
    const { place, differences } = original.data ?? {};
    return h(
      "div.conflict",
      {},
      differences && differencesSection(differences),
      h(
        "div.record.compared",
        {},
        h(
          "section",
          {},
          h("h3", {}, "Conflict ", muted(`sent to partition ${conflict.partition}`)),
          comparable({ ...conflict, ...listed }),
        ),
        h(
          "section",
          {},
          h("h3", {}, "Original ", place && recordLink(name, place)),
          loaded(original, (data) => originalRecord(name, conflict, data)),
        ),
      ),
      topic && resendSection(topic, conflict),
    );
  });
}

/**
 * @param {string} topic
 * @param {WholeConflict} conflict
 * @param {import("../lib/original.js").Original} original
 */
function originalRecord(topic, conflict, { place, record, differences, warnings }) {
  const key = conflict.idempotency_key;
  const lookup =
    typeof key === "string" &&
    h("a", { href: link(["topics", topic, "keys"], { key }) }, "Look up the key.");
  if (!place)
    return notice("info", "The original was not committed yet, and may never have been. ", lookup);
  if (!record) {
    const gone = warnings ? "" : "The topic no longer has this record. ";
    return notice("info", gone, "There is nothing to compare the conflict with. ", lookup);
  }

  return [
    !conflict.original &&
      notice("info", "The original was not committed yet. This record has the key now."),
    !differences &&
      notice("warning", "The record at this offset has another idempotency key. ", lookup),
    comparable(record),
  ];
}

/**
 * @param {Topic} topic
 * @param {WholeConflict} conflict
 */
function resendSection(topic, conflict) {
  const { resend_key: key } = conflict;
  if (key === null) return notice("info", "This conflict is too large to be sent again here.");

  const hasDefaultKey = !topic.configs || topic.configs["dedup.by"] === "header";
  const found = hasDefaultKey
    ? useLoader(`resent ${topic.topic} ${key}`, (s) => lookUpKey(topic.topic, key, s), Infinity)
    : null;
  const resent = found?.data?.holders.at(0);
  return h(
    "section.resend",
    {},
    conflict.rejected &&
      notice("info", "The sender got an error, and may have sent this record under a new key."),
    resent && notice("good", "Already sent again: ", recordLink(topic.topic, resent), "."),
    found?.error &&
      notice("warning", "Cannot tell whether it was sent again: ", errorText(found.error)),
    button("send", "Send again under a new key", () =>
      openResend(topic, conflict, Boolean(resent)),
    ),
    h(
      "p",
      {},
      muted("A resend under a key of your own is not shown here. "),
      h(
        "a",
        { href: link(["topics", topic.topic, "search"], { header: resentFrom(conflict) }) },
        "Search for earlier resends",
      ),
    ),
  );
}

/**
 * Returns the header condition that finds the resends of a conflict's key. A binary key cannot be
 * part of a condition, so it finds all resends.
 *
 * @param {WholeConflict} conflict
 */
function resentFrom({ idempotency_key: key }) {
  return typeof key === "string" ? `oncemq.resent.from=${key}` : "oncemq.resent.from";
}
