// @ts-check
// A topic's tab of settings.

import { button, filterBox, searchBox } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { badge, card, muted } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { table } from "../components/table.js";
import { inUnits, openEditSetting, openResetSetting } from "../dialogs/setting.js";
import { apiURL } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { use } from "../lib/resources.js";
import { param } from "../lib/router.js";
import { name, sentence } from "../lib/text.js";

/** @typedef {import("../lib/schemas.js").Config} Config */

/**
 * @param {string} topic
 * @param {import("./topic.js").TopicResource} described
 */
export function settingsTab(topic, described) {
  const configs = use(apiURL(["topics", topic, "configs"]), 10_000);
  return card(
    {
      id: "settings",
      actions: [searchBox("Search settings"), filterBox("changed", "Only those set on this topic")],
    },
    loaded(configs, (data) => list(topic, data.configs, described)),
  );
}

/** @param {Config} config */
function setOnTopic(config) {
  return config.source === "DYNAMIC_TOPIC_CONFIG";
}

/**
 * @param {string} topic
 * @param {Config[]} configs
 * @param {import("./topic.js").TopicResource} described
 */
function list(topic, configs, described) {
  const search = param("search").trim().toLowerCase();
  const shown = configs.filter(
    (c) => c.name.includes(search) && (param("changed") !== "true" || setOnTopic(c)),
  );
  if (shown.length === 0)
    return empty("search", "No matching setting", "Change the search or the filter.");
  return table(
    [
      {
        title: "Setting",
        class: "wide",
        cell: (c) => [h("code", {}, breakable(c.name)), description(c.documentation)],
      },
      {
        title: "Value",
        class: "value",
        cell: (c) => [
          c.value ? h("code", {}, name(c.value)) : muted("empty"),
          h("small", {}, inUnits(c.name, c.value)),
        ],
      },
      {
        title: "Source",
        class: "optional",
        cell: (c) =>
          setOnTopic(c)
            ? badge("info", "This topic")
            : muted(c.source === "DEFAULT_CONFIG" ? "Default" : "Broker"),
      },
      {
        title: "Change",
        class: "number",
        cell: (c) => (c.read_only ? muted("Read-only") : actions(topic, c, described)),
      },
    ],
    shown,
    (c) => c.name,
  );
}

/**
 * @param {string} topic
 * @param {Config} config
 * @param {import("./topic.js").TopicResource} described
 */
function actions(topic, config, described) {
  const props = (/** @type {string} */ verb) => ({
    class: "small",
    "aria-label": `${verb} ${config.name}`,
  });
  return h(
    "div.actions",
    {},
    setOnTopic(config) &&
      button(null, "Reset", () => openResetSetting(topic, config, described), props("Reset")),
    button(null, "Edit", () => openEditSetting(topic, config, described), props("Edit")),
  );
}

/**
 * A setting's documentation as a sentence. That of a setting without effect is only a clause.
 *
 * @param {string | null} text in which backticks enclose commands
 */
export function description(text) {
  if (!text) return null;
  const parts = sentence(text)
    .split("`")
    .map((part, i) => (i % 2 ? h("code", {}, part) : part));
  return h("small.optional", {}, parts);
}

/** @param {string} setting which may wrap after each dot */
export function breakable(setting) {
  return setting.split(/(?<=\.)/).map((part) => [part, h("wbr")]);
}
