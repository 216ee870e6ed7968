// @ts-check
// The parts that views are made of: cards, figures, badges and notices.

import { h } from "../lib/dom.js";
import { icon } from "./icon.js";

/** @typedef {import("../lib/dom.js").Content} Content */
/** @typedef {"good" | "info" | "warning" | "bad"} Tone */

/**
 * What a view returns.
 *
 * @typedef {object} View
 * @property {string} title
 * @property {{ title: string, href: string }} [parent]
 * @property {Content} [actions] buttons beside the title
 * @property {Content} body
 */

/**
 * @param {{ id?: string, title?: Content, note?: Content, actions?: Content }} heading
 * @param {...Content} body
 */
export function card({ id, title, note, actions }, ...body) {
  const text = title && h("div", {}, h("h2", {}, title), note && h("p.muted", {}, note));
  return h("section.card", { id }, (title || actions) && h("header", {}, text, actions), body);
}

/** @param {([label: string, value: Content, note?: Content] | false)[]} items */
export function figures(items) {
  const figure = (/** @type {[string, Content, Content?]} */ [label, value, note]) =>
    h("div", {}, h("dt", {}, label), h("dd", {}, value, note && h("small", {}, note)));
  return h(
    "dl.figures",
    {},
    items.map((item) => item && figure(item)),
  );
}

/**
 * @param {Tone | "neutral"} tone
 * @param {Content} text
 */
export function badge(tone, text) {
  return h("span.badge", { class: tone }, text);
}

/**
 * @param {Tone} tone
 * @param {...Content} text
 */
export function notice(tone, ...text) {
  const role = tone === "bad" ? "alert" : "status";
  return h("div.notice", { class: tone, role }, icon(tone), h("div", {}, text));
}

/**
 * @param {string} label
 * @param {{ title: string, href: string, current: boolean }[]} items
 * @param {"tabs" | "segments"} look
 */
export function switcher(label, items, look) {
  const links = items.map(({ title, href, current }) =>
    h("a", { href, "aria-current": current && "true" }, title),
  );
  return h("nav", { class: look, "aria-label": label }, links);
}

/** @param {Content} text */
export function muted(text) {
  return h("span.muted", {}, text);
}
