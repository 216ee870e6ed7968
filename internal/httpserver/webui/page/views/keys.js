// @ts-check
// A topic's tab of idempotency keys.

import { button } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { card, figures } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { pageSize, pager, table } from "../components/table.js";
import { openTurnOnKeys } from "../dialogs/turn_on_keys.js";
import { h } from "../lib/dom.js";
import { count, duration, sum } from "../lib/format.js";
import { name, shellWord } from "../lib/text.js";

/** @typedef {import("../lib/schemas.js").Topic} Topic */

/**
 * @param {string} _name
 * @param {import("./topic.js").TopicResource} topic
 */
export function keysTab(_name, topic) {
  return card({ id: "keys" }, loaded(topic, "DESCRIBE on the topic", keys));
}

/** @param {Topic} topic */
function keys(topic) {
  const { configs, partitions } = topic;
  if (!configs && !partitions.some((p) => p.dedup)) {
    return empty(
      "lock",
      "The topic's settings are unknown",
      "Reading them needs DESCRIBE_CONFIGS on the topic, and a partition with a leader.",
    );
  }
  if (configs && (configs["dedup.by"] ?? "none") === "none") {
    return empty(
      "key",
      "Idempotency keys are off",
      "An idempotent producer covers only its own retries. With keys, a partition also drops a record whose idempotency key it has stored, by default for 24 hours.",
      `oncemq topic alter ${shellWord(topic.topic)} --config dedup.by=header`,
      button("key", "Turn on keys", () => openTurnOnKeys(topic.topic), { class: "primary" }),
    );
  }

  const windows = partitions.flatMap((p) => p.dedup?.effective_window_ms ?? []);
  const scope = topic.total > pageSize ? "in the partitions on this page" : "in all partitions";
  return [
    h(
      "header",
      {},
      h(
        "div",
        {},
        h("h2", {}, "Idempotency keys"),
        configs && h("p.muted", {}, rules(configs)),
        h(
          "p.muted",
          {},
          "Duplicates and conflicts are what the replicas' nodes have counted since each started.",
        ),
      ),
    ),
    figures([
      ["Keys held", count(sum(partitions, (p) => p.dedup?.keys_held)), scope],
      [
        "Effective window",
        duration(windows.length > 0 ? Math.min(...windows) : null),
        "how long a key is remembered",
      ],
      [
        "Duplicates",
        count(sum(partitions, (p) => p.dedup?.duplicates)),
        "including dropped conflicts",
      ],
      [
        "Conflicts",
        count(sum(partitions, (p) => p.dedup?.conflicts)),
        "a known key with another payload",
      ],
    ]),
    table(
      [
        { title: "Partition", cell: (p) => p.partition },
        { title: "Keys held", class: "number", cell: (p) => count(p.dedup?.keys_held) },
        {
          title: "Effective window",
          class: "number",
          hint: "dedup.window.ms, or less if keys were evicted early",
          cell: (p) => duration(p.dedup?.effective_window_ms),
        },
        { title: "Duplicates", class: "number", cell: (p) => count(p.dedup?.duplicates) },
        { title: "Conflicts", class: "number", cell: (p) => count(p.dedup?.conflicts) },
      ],
      partitions,
      (p) => p.partition,
    ),
    pager(topic.total),
  ];
}

/**
 * Puts the settings in words. They exist only per topic, so one that is absent has its default.
 *
 * @param {Record<string, string>} configs
 */
function rules(configs) {
  const by = configs["dedup.by"];
  const header = ["the header ", h("code", {}, name(configs["dedup.header"] ?? "idempotency-key"))];
  return [
    "A record is identified by ",
    by === "header" ? header : by === "key" ? "its record key" : "its key and value",
    by !== "content" && [
      `. One without it is ${configs["dedup.missing"] === "reject" ? "rejected" : "stored unchecked"}`,
      `, and a conflict is ${configs["dedup.conflict"] === "reject" ? "rejected" : "dropped"}`,
    ],
    ".",
  ];
}
