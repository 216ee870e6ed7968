// @ts-check
// Shows a resource in each of its states: loading, denied, failed, stale or current.

import { h } from "../lib/dom.js";
import { plural, timeOfDay } from "../lib/format.js";
import { content } from "../lib/text.js";
import { empty } from "./empty.js";
import { notice } from "./layout.js";

/** @typedef {import("../lib/dom.js").Content} Content */

const warningsMax = 3;

/**
 * @template T
 * @param {import("../lib/resources.js").Resource<T>} resource
 * @param {(data: T) => Content} draw
 * @param {{ warn?: boolean }} [options] warn is false if another card shows the resource's warnings
 */
export function loaded(resource, draw, { warn = true } = {}) {
  const { data, error } = resource;
  if (!data) return error ? failure(error) : h("div.loading", { role: "status" }, "Loading…");

  const reason = error && error.status !== 0 && [" ", errorText(error)]; // else the banner has it
  return h(
    "div.loaded",
    { class: error && "stale", "aria-busy": resource.superseded && "true" },
    error &&
      h("p.stale-note", {}, `Stale: last updated at ${timeOfDay(resource.loadedAt)}.`, reason),
    warn && warningNotice(/** @type {{ warnings?: string[] }} */ (data).warnings ?? []),
    draw(data),
  );
}

/**
 * Returns the right that a message of the API names, such as `READ on the topic "payments"`.
 *
 * @param {string} message
 */
function missingRight(message) {
  return /not authorized: this needs (.+)/.exec(message)?.[1];
}

/**
 * Says why values are missing. For a user with few rights, that is no fault.
 *
 * @param {string[]} warnings
 */
function warningNotice(warnings) {
  if (warnings.length === 0) return null;
  // A warning can stand for many topics, but names only the first.
  const right = (/** @type {string} */ w) => missingRight(w)?.replace(/ ".*/, "");
  const rights = [...new Set(warnings.flatMap((w) => right(w) ?? []))].join(" and ");
  const faults = warnings.filter((w) => !right(w));
  if (faults.length === 0) return notice("info", `The missing values need ${rights}.`);
  return notice(
    "warning",
    faults.slice(0, warningsMax).map((w) => h("p", {}, content(w))),
    faults.length > warningsMax && h("p", {}, plural(faults.length - warningsMax, "more warning")),
    rights && h("p", {}, `Some values need ${rights}.`),
  );
}

/** @param {{ message: string }} error a denial */
export function notAllowed({ message }) {
  const right = missingRight(message);
  return empty("lock", "Not allowed", content(right ? `This needs ${right}.` : message));
}

/** @param {import("../lib/api.js").APIError} error */
function failure(error) {
  if (error.code.endsWith("AUTHORIZATION_FAILED")) return notAllowed(error);
  if (error.status === 404) return empty("search", "Not found", errorText(error));
  return empty(
    "warning",
    error.retriable ? "Cannot load this yet; retrying" : "Cannot load this",
    errorText(error),
  );
}

/**
 * The message of an error, with its code.
 *
 * @param {{ message: string, code?: string }} error
 */
export function errorText({ message, code }) {
  return [content(message), code && [" ", h("code.error-code", {}, code)]];
}
