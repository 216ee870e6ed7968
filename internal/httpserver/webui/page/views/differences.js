// @ts-check
// How a conflict differs from its original.

import { notice } from "../components/layout.js";
import { h } from "../lib/dom.js";
import { bytes, count } from "../lib/format.js";
import { name } from "../lib/text.js";

/** @typedef {import("../lib/difference.js").Difference} Difference */
/** @typedef {import("../lib/dom.js").Content} Content */

const sides = ["Conflict", "Original"];
/** Limits a field's path and each of its values. */
const charactersMax = 200;

/** @param {{ key: Difference, value: Difference }} differences of the conflict and the original */
export function differencesSection({ key, value }) {
  return h(
    "section.differences",
    {},
    h("h3", {}, "Differences"),
    key.kind === "equal" &&
      value.kind === "equal" &&
      notice("good", "The topic already has this very record, so do not send it again."),
    part("values", value),
    part("record keys", key),
    h("p.muted", {}, "Headers and timestamps are not compared: they never cause a conflict."),
  );
}

/**
 * @param {string} parts what was compared, in the plural
 * @param {Difference} difference
 * @returns {Content}
 */
function part(parts, difference) {
  /** @type {(text: Content, ...details: Content[]) => Content} */
  const say = (text, ...details) => h("div.part", {}, h("p", {}, text), details);

  if (difference.kind === "equal") return say(`The ${parts} are equal.`);
  if (difference.kind === "unknown") {
    const start = `The first ${bytes(difference.equalBytes)} of the ${parts} are equal.`;
    return notice("warning", `${start} The rest is truncated and was not compared.`);
  }
  if (difference.kind === "fields") {
    const { fields, more } = difference;
    const number = `${more ? "more than " : ""}${fields.length}`;
    return say(
      `The ${parts} differ in ${number} ${fields.length === 1 ? "field" : "fields"}.`,
      fields.map(({ path, values }) =>
        change(path ? name(shortened(path)) : "As a whole", fieldValues(values)),
      ),
    );
  }

  const { at, excerpts, hex, cut, equalFields } = difference;
  const cause = hex ? "schema or encoding" : "white space, field order, notation or a repeated name";
  return say(
    [
      equalFields
        ? `The ${parts} have equal fields, and differ only in ${cause}.`
        : `The ${parts} differ.`,
      cut && " One is truncated, so the end of the difference is unknown.",
    ],
    change(
      `${hex ? "Hex" : "Text"} at byte ${count(at)}`,
      excerpts.map((excerpt) => (excerpt ? marked(excerpt, hex) : h("i", {}, "null"))),
    ),
  );
}

/**
 * @param {Content} title
 * @param {Content[]} values one for each side
 */
function change(title, values) {
  return h(
    "div.change",
    {},
    h("h4", {}, title),
    values.map((value, i) => h("div", {}, h("small", {}, sides[i]), h("code", {}, value))),
  );
}

/**
 * Long values are shown from shortly before their first difference.
 *
 * @param {(string | undefined)[]} values
 */
function fieldValues(values) {
  const [a = "", b = ""] = values;
  let at = 0;
  while (at < a.length && a[at] === b[at]) at++;

  const skipped = at < charactersMax / 2 ? 0 : at - charactersMax / 8;
  return values.map((value) =>
    value === undefined
      ? h("i", {}, "absent")
      : [skipped > 0 && "…", h("mark", {}, name(shortened(value.slice(skipped))))],
  );
}

/** @param {string} text */
function shortened(text) {
  return text.length > charactersMax ? `${text.slice(0, charactersMax)}…` : text;
}

/**
 * @param {import("../lib/difference.js").Excerpt} excerpt
 * @param {boolean} hex
 */
function marked({ before, changed, after }, hex) {
  const space = hex && " ";
  const visible = hex ? changed : changed.replaceAll(" ", "␣");
  return [
    before && [name(before), space],
    h("mark", {}, changed ? name(visible) : h("span.escape", {}, "nothing")),
    after && [space, name(after)],
  ];
}
