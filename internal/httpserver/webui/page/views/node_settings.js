// @ts-check
// The settings of all nodes, side by side.

import { filterBox, searchBox } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { badge, card, muted, notice } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { table } from "../components/table.js";
import { inUnits } from "../dialogs/setting.js";
import { apiURL } from "../lib/api.js";
import { nodeList } from "../lib/cluster.js";
import { h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { use } from "../lib/resources.js";
import { param } from "../lib/router.js";
import { name } from "../lib/text.js";
import { breakable, description } from "./settings.js";

/** @typedef {{ node: number, value: string | null, source: string }} Value */
/**
 * @typedef {object} Setting
 * @property {string} name
 * @property {string | null} documentation
 * @property {boolean} no_effect
 * @property {boolean} differs
 * @property {Value[]} values
 */

/** @type {Record<string, string>} */
const sources = {
  DEFAULT_CONFIG: "Default",
  STATIC_BROKER_CONFIG: "Set at start",
  DYNAMIC_DEFAULT_BROKER_CONFIG: "Set for the cluster",
  DYNAMIC_BROKER_CONFIG: "Set for the node",
};

/** @returns {import("../components/layout.js").View} */
export function nodeSettingsView() {
  const actions = [
    searchBox("Search settings"),
    filterBox("changed", "Hide defaults"),
    filterBox("differing", "Only differences"),
    filterBox("all", "Show settings without effect"),
  ];
  return {
    title: "Node settings",
    body: card({ id: "settings", actions }, loaded(use(apiURL(["settings"]), 10_000), list)),
  };
}

/** @param {{ nodes: number[], settings: Setting[] }} data */
function list({ nodes, settings }) {
  const search = param("search").trim().toLowerCase();
  const differing = settings.filter((s) => s.differs);
  const others = param("differing") === "true" ? [] : settings.filter((s) => !s.differs);
  const shown = [...differing, ...others].filter((s) => {
    if (!s.name.includes(search)) return false;
    if (s.values.some((v) => v.source !== "DEFAULT_CONFIG")) return true;
    if (param("changed") === "true") return false;
    return !s.no_effect || s.differs || search !== "" || param("all") === "true";
  });
  return [
    nodes.length > 1 && verdict(nodes, differing.length),
    shown.length === 0
      ? empty("search", "No matching setting", "Change the search or the filters.")
      : table(
          [
            {
              title: "Setting",
              class: "wide",
              cell: (s) => [
                h("code", {}, breakable(s.name)),
                s.differs && [" ", badge("warning", "Differs")],
                s.no_effect && [" ", badge("neutral", "No effect")],
                description(s.documentation),
              ],
            },
            {
              title: "Value and source",
              class: "value",
              hint: "A value set at start is from a flag, a variable or the file, or was derived by the node",
              cell: (s) => values(s, nodes),
            },
          ],
          shown,
          (s) => s.name,
        ),
  ];
}

/**
 * @param {number[]} nodes
 * @param {number} differing
 */
function verdict(nodes, differing) {
  const code = (/** @type {string} */ text) => h("code", {}, text);
  return notice(
    differing === 0 ? "good" : "warning",
    h(
      "p",
      {},
      differing === 0
        ? `${nodeList(nodes)} have the same settings, apart from IDs, racks, addresses and directories.`
        : `The nodes differ in ${plural(differing, "setting")}.`,
    ),
    h(
      "small",
      {},
      ["Flags such as ", code("--schema-registry"), " and ", code("--audit-log")],
      [" are not compared. On each node, ", code("oncemq serve --check-config"), " prints them."],
    ),
  );
}

/**
 * Shows each value of a setting once, with the nodes that have it from the same source.
 *
 * @param {Setting} setting
 * @param {number[]} nodes
 */
function values(setting, nodes) {
  /** @type {Map<string, Value[]>} */
  const groups = new Map();
  for (const v of setting.values) {
    const key = JSON.stringify([v.value, v.source]);
    groups.set(key, [...(groups.get(key) ?? []), v]);
  }
  return [...groups.values()].map((group) => {
    const { value, source } = group[0];
    const where = group.length < nodes.length && nodeList(group.map((v) => v.node));
    const notes = [where, sources[source] ?? source, inUnits(setting.name, value)];
    return h(
      "div.node-value",
      {},
      value ? h("code", {}, name(value)) : muted("empty"),
      h("small", {}, notes.filter(Boolean).join(" · ")),
    );
  });
}
