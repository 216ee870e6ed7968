// @ts-check
// The list of topics.

import { button, filterBox, searchBox } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { badge, card, muted } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { pageRange, pager, table } from "../components/table.js";
import { openCreateTopic } from "../dialogs/create_topic.js";
import { apiURL } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { bytes, count, unknown } from "../lib/format.js";
import { use } from "../lib/resources.js";
import { link, param } from "../lib/router.js";
import { name } from "../lib/text.js";

/** @typedef {import("../lib/schemas.js").ListedTopic} ListedTopic */

/** @returns {import("../components/layout.js").View} */
export function topicsView() {
  const search = param("search");
  const topics = use(
    apiURL(["topics"], { search, internal: param("internal") === "true", ...pageRange() }),
  );
  const list = (/** @type {{ topics: ListedTopic[], total: number }} */ data) =>
    data.total === 0 && search
      ? empty("search", "No matching topic", ["No name contains ", name(search), "."])
      : [topicTable(data.topics, { brief: false, total: data.total }), pager(data.total)];
  return {
    title: "Topics",
    actions: createTopicButton(),
    body: card(
      {
        id: "topics",
        actions: [searchBox("Search topics"), filterBox("internal", "Show internal topics")],
      },
      loaded(topics, "DESCRIBE on topics", list),
    ),
  };
}

export function createTopicButton() {
  return button("plus", "Create topic", openCreateTopic, { class: "primary" });
}

/** @param {string} topic */
export function topicLink(topic, tab = "") {
  return h("a", { href: link(tab ? ["topics", topic, tab] : ["topics", topic]) }, name(topic));
}

/**
 * @param {ListedTopic[]} topics
 * @param {{ brief: boolean, total?: number }} options brief has fewer columns
 */
export function topicTable(topics, { brief, total = topics.length }) {
  if (total === 0) {
    const text =
      "Create one here or in a terminal. Topics that your user may not describe are not listed.";
    return empty("topics", "No topics yet", text, "oncemq topic create payments --partitions 6");
  }
  return table(
    [
      { title: "Topic", class: "wide", cell: (t) => topicLink(t.topic) },
      { title: "State", cell: state },
      { title: "Partitions", class: "number optional", cell: (t) => count(t.partition_count) },
      !brief && { title: "Replicas", class: "number optional", cell: (t) => t.replication_factor },
      {
        title: "Size",
        class: "number",
        hint: "The size of the leaders' logs",
        cell: (t) => bytes(t.bytes),
      },
      !brief && { title: "Cleanup", class: "optional", cell: (t) => t.cleanup_policy ?? unknown },
      !brief && { title: "Idempotency keys", class: "optional", cell: keyMode },
    ],
    topics,
    (t) => t.topic,
  );
}

/** @param {ListedTopic} topic */
function state({ leaderless, under_replicated }) {
  if (leaderless > 0) return badge("bad", `${count(leaderless)} without leader`);
  if (under_replicated > 0) return badge("warning", `${count(under_replicated)} under-replicated`);
  return badge("good", "Healthy");
}

/** @param {ListedTopic} topic */
function keyMode({ dedup_by: by, dedup_scope }) {
  if (by === null) return unknown;
  return by === "none" ? muted("Off") : badge("info", `by ${by}, per ${dedup_scope}`);
}
