// @ts-check
// The dialog that creates a topic.

import { field, input, select } from "../components/controls.js";
import { openDialog } from "../components/dialog.js";
import { apiURL, send } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { parsePairs } from "../lib/pairs.js";
import { link, navigate } from "../lib/router.js";
import { name } from "../lib/text.js";
import { keyModeHint, keyModes } from "./turn_on_keys.js";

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
      field("Idempotency keys", select("by", [["", "Off"], ...keyModes]), keyModeHint(values.by)),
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
async function create({ topic, partitions, replicas, by, cleanup, configs }) {
  const others = parsePairs(configs, "Other settings").map(([name, value]) => [name, value.trim()]);
  await send("POST", apiURL(["topics"]), {
    topic,
    partition_count: partitions ? Number(partitions) : undefined,
    replication_factor: replicas ? Number(replicas) : undefined,
    configs: {
      "dedup.by": by || undefined,
      "cleanup.policy": cleanup || undefined,
      ...Object.fromEntries(others),
    },
  });
  navigate(link(["topics", topic]));
  return ["Created topic ", name(topic), "."];
}
