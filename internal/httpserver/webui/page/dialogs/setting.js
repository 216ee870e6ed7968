// @ts-check
// The dialogs that change and reset one of a topic's settings.

import { field, input } from "../components/controls.js";
import { openDialog } from "../components/dialog.js";
import { keyWarnings } from "../components/key_settings.js";
import { transactionsWarning } from "../components/transactional_writers.js";
import { apiURL, send } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { bytes, duration } from "../lib/format.js";
import { effectiveKeys } from "../lib/key_configs.js";
import { name } from "../lib/text.js";

/** @typedef {import("../lib/schemas.js").Config} Config */
/** @typedef {import("../lib/resources.js").Resource<import("../lib/schemas.js").Topic>} Described */

const int64Max = "9223372036854775807";

/**
 * Returns a setting's time or size in a readable unit, or "" if it is neither.
 *
 * @param {string} setting
 * @param {string | null} value
 */
export function inUnits(setting, value) {
  const format = setting.endsWith(".ms") ? duration : setting.endsWith(".bytes") ? bytes : null;
  if (!format || !value) return "";
  if (value === int64Max || (value === "-1" && setting.startsWith("retention."))) return "no limit";
  return /^\d{4,}$/.test(value) ? format(Number(value)) : "";
}

/**
 * @param {string} topic
 * @param {Config} config
 * @param {Described} described
 */
export function openEditSetting(topic, config, described) {
  const keysAreOff = config.name === "dedup.by" && config.value === "none";
  openDialog(
    ({ value }) => ({
      title: `Edit ${config.name}`,
      action: "Save",
      body: [
        config.documentation && h("p.muted", {}, config.documentation),
        field("Value", input("value", { value }), inUnits(config.name, value) || "\u00a0"),
        keysAreOff && transactionsWarning(topic),
        warnings(described, config.name, value),
      ],
      async submit() {
        await send("PATCH", apiURL(["topics", topic, "configs"]), {
          set: { [config.name]: value },
        });
        return `Changed ${config.name}.`;
      },
    }),
    { value: config.value ?? "" },
  );
}

/**
 * @param {Described} described
 * @param {string} setting
 * @param {string} [value] absent for the default
 */
function warnings({ data }, setting, value) {
  return (
    data?.configs &&
    keyWarnings(effectiveKeys(data), effectiveKeys(data, { [setting]: value }), data.partition_count)
  );
}

/**
 * A reset needs a confirmation, because the broker's value, as for retention.ms, can delete records.
 *
 * @param {string} topic
 * @param {Config} config
 * @param {Described} described
 */
export function openResetSetting(topic, config, described) {
  openDialog(() => ({
    title: `Reset ${config.name}`,
    action: "Reset",
    body: [
      config.documentation && h("p.muted", {}, config.documentation),
      h(
        "p",
        {},
        "The default replaces ",
        h("code", {}, name(config.value ?? "")),
        " at once.",
      ),
      warnings(described, config.name),
    ],
    async submit() {
      await send("PATCH", apiURL(["topics", topic, "configs"]), { reset: [config.name] });
      return `Reset ${config.name}.`;
    },
  }));
}
