// @ts-check
// The dialog that creates a topic.

import { field, input, select } from "../components/controls.js";
import { openDialog } from "../components/dialog.js";
import { chosenKeys, keyFields, keyWarnings } from "../components/key_settings.js";
import { apiURL, send } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { effectiveKeys, newTopic } from "../lib/key_configs.js";
import { parsePairs } from "../lib/pairs.js";
import { link, navigate } from "../lib/router.js";
import { name } from "../lib/text.js";

export function openCreateTopic() {
  const number = { type: "number", min: 1, placeholder: "Broker's default" };
  /** @type {[string, string][]} */
  const policies = [
    ["", "Broker's default"],
    ["delete", "Delete old records"],
    ["compact", "Keep the newest record of each key"],
    ["compact,delete", "Both"],
  ];
  openDialog((values) => ({
    title: "Create topic",
    action: "Create",
    body: [
      field(
        "Name",
        input("topic", { required: true, maxlength: 249, pattern: "[a-zA-Z0-9._\\-]+" }),
        "Letters, digits, dots, underscores and hyphens.",
      ),
      h(
        "div.pair",
        {},
        field("Partitions", input("partitions", number)),
        field("Replication factor", input("replicas", number)),
      ),
      keyChoice(values),
      field("Cleanup", select("cleanup", policies)),
      field(
        "Other settings",
        h("textarea", {
          name: "configs",
          rows: 2,
          spellcheck: "false",
          placeholder: "retention.ms=86400000",
        }),
        "One NAME=VALUE on each line.",
      ),
    ],
    submit: () => create(values),
  }));
}

/** @param {import("../components/dialog.js").Values} values */
function keyChoice(values) {
  // An unfinished line is an error only once the form is submitted.
  const set = configsOf({
    ...values,
    configs: (values.configs ?? "")
      .split("\n")
      .filter((line) => line.indexOf("=") > 0)
      .join("\n"),
  });
  const configs = effectiveKeys(newTopic(), set);
  return [
    keyFields(values, configs, { optional: true }),
    keyWarnings({}, configs, Number(values.partitions)),
  ];
}

/** @param {import("../components/dialog.js").Values} values */
function configsOf(values) {
  const others = parsePairs(values.configs, "Other settings").map(([name, value]) => [
    name,
    value.trim(),
  ]);
  return {
    ...chosenKeys(values, newTopic()),
    "cleanup.policy": values.cleanup || undefined,
    ...Object.fromEntries(others),
  };
}

/** @param {import("../components/dialog.js").Values} values */
async function create(values) {
  const { topic, partitions, replicas } = values;
  await send("POST", apiURL(["topics"]), {
    topic,
    partition_count: partitions ? Number(partitions) : undefined,
    replication_factor: replicas ? Number(replicas) : undefined,
    configs: configsOf(values),
  });
  navigate(link(["topics", topic]));
  return ["Created topic ", name(topic), "."];
}
