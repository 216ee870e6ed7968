// @ts-check
// Shows a resource in each of its states: loading, denied, failed, stale or current.

import { h } from "../lib/dom.js";
import { timeOfDay } from "../lib/format.js";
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
 */
export function loaded(resource, right, draw) {
  const { data, error } = resource;
  if (!data)
    return error ? failure(error, right) : h("div.loading", { role: "status" }, "Loading…");

  const reason = error && error.status !== 0 && [" ", errorText(error)]; // else the banner has it
  const warnings = /** @type {{ warnings?: string[] }} */ (data).warnings ?? [];
  const more =
    warnings.length > warningsMax && h("p", {}, `${warnings.length - warningsMax} more warnings`);
  return h(
    "div.loaded",
    { class: error && "stale", "aria-busy": resource.superseded && "true" },
    error &&
      h("p.stale-note", {}, `Stale: last updated at ${timeOfDay(resource.loadedAt)}.`, reason),
    warnings.length > 0 &&
      notice(
        "warning",
        warnings.slice(0, warningsMax).map((w) => h("p", {}, content(w))),
        more,
      ),
    draw(data),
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
