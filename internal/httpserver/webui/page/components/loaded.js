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
 * @param {string} right the ACL that the resource needs, such as "READ on the topic"
 * @param {(data: T) => Content} draw
 * @param {{ warn?: boolean }} [options] warn is false if another card shows the resource's warnings
 */
export function loaded(resource, right, draw, { warn = true } = {}) {
  const { data, error } = resource;
  if (!data)
    return error ? failure(error, right) : h("div.loading", { role: "status" }, "Loading…");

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

/** @type {[warning: RegExp, right: string][]} */
const denials = [
  [/CLUSTER_AUTHORIZATION_FAILED/, "DESCRIBE on the cluster"],
  [/^read the settings.*: the ACLs do not allow/, "DESCRIBE_CONFIGS on the topic"],
];

/**
 * Says why values are missing. For a user with few rights, that is no fault.
 *
 * @param {string[]} warnings
 */
function warningNotice(warnings) {
  if (warnings.length === 0) return null;
  const right = (/** @type {string} */ w) => denials.find(([warning]) => warning.test(w))?.[1];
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

/**
 * @param {import("../lib/api.js").APIError} error
 * @param {string} right
 */
function failure(error, right) {
  if (error.code.endsWith("AUTHORIZATION_FAILED"))
    return empty("lock", "Not allowed", `This needs ${right}.`);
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
