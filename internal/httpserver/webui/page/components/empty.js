// @ts-check
// What a view shows when it has nothing to list.

import { h } from "../lib/dom.js";
import { copyButton } from "./controls.js";
import { icon } from "./icon.js";

/**
 * @param {import("./icon.js").IconName} iconName
 * @param {import("../lib/dom.js").Content} title
 * @param {import("../lib/dom.js").Content} text
 * @param {string} [command] a shell command that changes this state
 * @param {import("../lib/dom.js").Content} [action]
 */
export function empty(iconName, title, text, command, action) {
  return h(
    "div.empty",
    {},
    icon(iconName),
    h("h3", {}, title),
    h("p", {}, text),
    command && h("div.command", {}, h("code", {}, command), copyButton("Copy", command)),
    action,
  );
}
