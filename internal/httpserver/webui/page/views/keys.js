// @ts-check
// A topic's tab of idempotency keys.

import { button } from "../components/controls.js";
import { empty } from "../components/empty.js";
import {
  keyHeader,
  lacksRecommended,
  manyPartitionsWarning,
  partitionScopeRisk,
  topicScopeCost,
} from "../components/key_settings.js";
import { card, figures, notice } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { pageSize, pager, table } from "../components/table.js";
import { openTurnOnKeys } from "../dialogs/turn_on_keys.js";
import { h } from "../lib/dom.js";
import { count, duration, sum } from "../lib/format.js";
import { effectiveKeys } from "../lib/key_configs.js";
import { name, shellWord } from "../lib/text.js";
import { lookupCard } from "./key_lookup.js";

/** @typedef {import("../lib/schemas.js").Topic} Topic */
/** @typedef {{ title: string, hint: string, of: (p: Topic["partitions"][0]) => number | undefined }} Counter */

/** @type {Counter[]} */
const replicatedCounters = [
  { title: "Stored", hint: "with a new key", of: (p) => p.dedup?.totals?.stored },
  { title: "Duplicates", hint: "known key, same payload", of: (p) => p.dedup?.totals?.duplicate },
  { title: "Conflicts", hint: "known key, other payload", of: (p) => p.dedup?.totals?.conflicting },
  { title: "Unchecked", hint: "stored without a key", of: (p) => p.dedup?.totals?.unchecked },
];

/** @type {Counter} The replicated counters leave out rejected records. */
const conflictsSeen = {
  title: "Conflicts seen",
  hint: "including rejected ones, since the leader's node started",
  of: (p) => p.dedup?.conflicts,
};

/** @type {Record<string, string>} By the value of dedup.conflict. */
const conflictOutcomes = {
  drop: "dropped",
  reject: "rejected",
  "dead-letter": "kept for review",
};

/**
 * @param {string} topicName
 * @param {import("./topic.js").TopicResource} topic
 */
export function keysTab(topicName, topic) {
  const { data } = topic;
  // A lookup needs only READ, so it is offered even if the settings are unknown.
  const searchable =
    data && (!data.configs || ["header", "key"].includes(data.configs["dedup.by"]));
  return [searchable && lookupCard(topicName), card({ id: "keys" }, loaded(topic, keys))];
}

/** @param {Topic} topic */
function keys(topic) {
  const { partitions, dedup_scope } = topic;
  const configs = topic.configs && effectiveKeys(topic);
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
      "An idempotent producer covers only its own retries. With keys, the topic also drops a record whose idempotency key it has stored, by default for 30 days.",
      `oncemq topic alter ${shellWord(topic.topic)} --idempotency-keys`,
      button("key", "Turn on keys", () => openTurnOnKeys(topic), { class: "primary" }),
    );
  }

  const windows = partitions.flatMap((p) => p.dedup?.effective_window_ms ?? []);
  const paged = topic.total > pageSize;
  const counters = replicatedCounters.concat(
    configs?.["dedup.conflict"] === "reject" ? conflictsSeen : [],
  );
  return [
    h(
      "header",
      {},
      h(
        "div",
        {},
        h("h2", {}, "Idempotency keys"),
        configs && h("p.muted", {}, rules(configs)),
        dedup_scope &&
          h(
            "p.muted",
            {},
            dedup_scope === "topic"
              ? ["A key holds in all partitions. ", topicScopeCost]
              : partitionScopeRisk,
          ),
        h(
          "p.muted",
          {},
          "The counts are of acknowledged records, and survive failovers and restarts.",
          paged && " The sums cover only the partitions on this page.",
        ),
      ),
      lacksRecommended(topic) &&
        button("key", "Use recommended settings", () => openTurnOnKeys(topic)),
    ),
    partitions.some((p) => p.dedup?.unread_offsets) &&
      notice(
        "warning",
        "The topic is still learning the keys of its earlier records. Wait before you resend them.",
      ),
    dedup_scope === "topic" && manyPartitionsWarning(topic.partition_count),
    figures([
      [
        "Keys held",
        count(sum(partitions, (p) => p.dedup?.keys_held)),
        paged ? "on this page" : "in all partitions",
      ],
      [
        "Effective window",
        duration(windows.length > 0 ? Math.min(...windows) : null),
        "how long a key is remembered",
      ],
      ...counters.map(
        (c) =>
          /** @type {[string, string, string]} */ ([c.title, count(sum(partitions, c.of)), c.hint]),
      ),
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
        ...counters.map(({ title, hint, of }) => ({
          title,
          hint,
          class: "number",
          cell: (/** @type {Topic["partitions"][0]} */ p) => count(of(p)),
        })),
      ],
      partitions,
      (p) => p.partition,
    ),
    pager(topic.total),
  ];
}

/**
 * Puts the settings in words.
 *
 * @param {import("../lib/key_configs.js").Configs} configs
 */
function rules(configs) {
  const by = configs["dedup.by"];
  const header = [
    "the header ",
    h("code", {}, name(keyHeader(configs))),
    configs["dedup.header.match"] === "ignore-case"
      ? ", whose name can be in any case"
      : ", whose name is case-sensitive",
  ];
  return [
    "A record is identified by ",
    by === "header" ? header : by === "key" ? "its record key" : "its key and value",
    by !== "content" && [
      `. One without it is ${configs["dedup.missing"] === "reject" ? "rejected" : "stored unchecked"}`,
      `, and a conflict is ${conflictOutcomes[String(configs["dedup.conflict"])]}`,
    ],
    ".",
  ];
}
