// @ts-check
// A topic: its summary, its actions and its tabs.

import { button } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { card, figures, notice, switcher } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { pageRange, pageSize } from "../components/table.js";
import { openDeleteTopic } from "../dialogs/delete_topic.js";
import { openProduce } from "../dialogs/produce.js";
import { apiURL } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { bytes, count, dateTime, sum, unknown } from "../lib/format.js";
import { use } from "../lib/resources.js";
import { link } from "../lib/router.js";
import { conflictsTab } from "./conflicts.js";
import { groupsCard } from "./groups.js";
import { keysTab } from "./keys.js";
import { partitionsTab } from "./partitions.js";
import { producersTab } from "./producers.js";
import { recordsTab } from "./records.js";
import { searchTab } from "./search.js";
import { settingsTab } from "./settings.js";

/** @typedef {import("../lib/schemas.js").Topic} Topic */
/** @typedef {import("../lib/schemas.js").Mirror} Mirror */
/** @typedef {import("../lib/schemas.js").Promotion} Promotion */
/** @typedef {import("../lib/resources.js").Resource<Topic>} TopicResource */

/** The tabs that are paged list partitions, from the same resource as the summary. */
const tabs = [
  { id: "records", title: "Records", draw: recordsTab, paged: false },
  { id: "search", title: "Search", draw: searchTab, paged: false },
  { id: "partitions", title: "Partitions", draw: partitionsTab, paged: true },
  { id: "producers", title: "Producers", draw: producersTab, paged: false },
  { id: "groups", title: "Groups", draw: groupsCard, paged: false },
  { id: "keys", title: "Idempotency keys", draw: keysTab, paged: true },
  // Bookmarks from earlier releases have the alias.
  { id: "conflicts", alias: "dead-letters", title: "Conflicts", draw: conflictsTab, paged: false },
  { id: "settings", title: "Settings", draw: settingsTab, paged: false },
];

/**
 * @param {string} name
 * @param {string | undefined} tabID
 * @returns {import("../components/layout.js").View}
 */
export function topicView(name, tabID) {
  const tab = tabs.find((t) => [t.id, t.alias].includes(tabID || "records"));
  /** @type {TopicResource} */
  const topic = use(
    apiURL(["topics", name], tab?.paged ? pageRange() : { offset: 0, limit: pageSize }),
  );
  const { data, error } = topic;
  const links = tabs.map((t) => ({
    title: t.title,
    href: link(["topics", name, t.id]),
    current: t === tab,
  }));
  const usable = !error || error.retriable;
  return {
    title: name,
    parent: { title: "Topics", href: link(["topics"]) },
    actions: data && [
      button("trash", "Delete", () => openDeleteTopic(data), { class: "risky" }),
      !data.mirror &&
        button("send", "Produce record", () => openProduce(data), { class: "primary" }),
    ],
    body: [
      card({ id: "summary" }, loaded(topic, summary, { warn: !tab?.paged })),
      usable && switcher("Topic", links, "tabs"),
      usable &&
        h(
          "div.stack",
          { key: tab?.id },
          tab
            ? tab.draw(name, topic)
            : card({}, empty("search", "No such tab", "Choose one above.")),
        ),
    ],
  };
}

/** @param {Topic} topic */
function summary(topic) {
  const { partition_count, replication_factor, partitions, configs, dedup_scope, mirror } = topic;
  const by = configs && (configs["dedup.by"] ?? "none");
  const leaderless = dedup_scope === "topic" && partitions.find((p) => p.leader === null);
  return [
    mirror && mirrorNotice(mirror),
    topic.promotion && promotionNotice(topic.promotion),
    topic.handover &&
      notice(
        "warning",
        `This topic is read-only. It was handed over to cluster ${topic.handover.cluster_id} at ${toSeconds(topic.handover.time)}.`,
      ),
    leaderless &&
      notice(
        "warning",
        `Partition ${leaderless.partition} has no leader, so the topic accepts no new idempotency key. `,
        "In a long outage, dedup.scope=partition lets the other partitions continue, but they may then store duplicates.",
      ),
    figures([
      ["Partitions", count(partition_count)],
      ["Replication factor", replication_factor],
      partition_count <= pageSize && ["Size", bytes(sum(partitions, (p) => p.bytes))],
      ["Idempotency keys", by === null ? unknown : by === "none" ? "Off" : `By ${by}`],
      dedup_scope !== undefined && [
        "Scope of keys",
        dedup_scope === "topic" ? "Whole topic" : "Partition",
      ],
      mirror !== undefined && ["Last checkpoint", checkpointOf(mirror)],
    ]),
  ];
}

/** @param {Mirror} mirror */
function mirrorNotice(mirror) {
  const { state, source_cluster_id, checkpoint_error, fault, warning } = mirror;
  const { differences = [], omitted_differences } = mirror;
  return notice(
    fault || warning || differences.length > 0 || omitted_differences ? "warning" : "info",
    h("div", {}, `This topic is a read-only mirror of cluster ${source_cluster_id}.`),
    state === "sealed" && h("div", {}, "It is sealed, because a promotion has begun."),
    checkpoint_error !== undefined &&
      h("div", {}, `Its checkpoint is unknown: ${checkpoint_error}`),
    fault !== undefined && h("div", {}, `Fault: ${fault}`),
    warning !== undefined && h("div", {}, `Warning: ${warning}`),
    differences.map(({ kind, text }) => h("div", {}, `Difference in ${kind}: ${text}`)),
    omitted_differences !== undefined &&
      h("div", {}, `Further differences: ${omitted_differences}`),
  );
}

/** @param {Mirror} mirror */
function checkpointOf({ checkpoint, checkpoint_error }) {
  if (checkpoint) return toSeconds(checkpoint);
  return checkpoint_error ? unknown : "None yet";
}

/** @param {Promotion} promotion */
function promotionNotice({ source_cluster_id, source_topic_id, time, checkpoint, forced }) {
  const how = forced === null ? "" : forced ? " by force" : " as planned";
  return notice(
    "info",
    h(
      "div",
      {},
      `This topic was a mirror of cluster ${source_cluster_id}, topic ID ${source_topic_id}.`,
    ),
    h(
      "div",
      {},
      `It was promoted${how} at ${toSeconds(time)}. `,
      `Its last checkpoint ${checkpoint ? `was at ${toSeconds(checkpoint)}` : "is unknown"}.`,
      forced === true && " Records that the source acknowledged after that may be missing.",
    ),
  );
}

/** @param {string} time */
function toSeconds(time) {
  return dateTime(Date.parse(time)).slice(0, 19);
}
