// @ts-check
// The list of topics.

import { button, filterBox, searchBox } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { badge, card, muted } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { minimumFields, perSecond, rankedTable } from "../components/ranking.js";
import { table } from "../components/table.js";
import { openCreateTopic } from "../dialogs/create_topic.js";
import { h } from "../lib/dom.js";
import { bytes, count, unknown } from "../lib/format.js";
import { useList } from "../lib/lists.js";
import { OffsetRates } from "../lib/rates.js";
import { link, param } from "../lib/router.js";
import { name, plainName } from "../lib/text.js";
import { partialMark } from "./groups.js";

/** @typedef {import("../lib/schemas.js").ListedTopic} ListedTopic */

/**
 * @typedef {object} Activity
 * @property {import("../lib/rates.js").OffsetSum | null} end_offsets
 * @property {number | null} max_lag
 * @property {string | null} max_lag_group
 * @property {boolean} [hidden_groups]
 */

/** @typedef {ListedTopic & { activity: Activity, rate: number | null }} Row */

const rates = new OffsetRates();

/** @type {import("../components/ranking.js").Measure<Row>[]} */
const measures = [
  { id: "size", label: "Min. size in MiB", unit: 2 ** 20, value: (t) => t.bytes },
  { id: "rate", label: "Min. records/s", value: (t) => t.rate },
  { id: "lag", label: "Min. lag", value: (t) => t.activity.max_lag },
];

/** @returns {import("../components/layout.js").View} */
export function topicsView() {
  const params = { search: param("search"), internal: param("internal") === "true" };
  /** @type {import("../lib/resources.js").Resource<import("../lib/lists.js").List<Row>>} */
  const topics = useList("topics", { ...params, activity: true }, (rows, time) =>
    rates.add(rows, time, (t) => [t.topic, t.activity.end_offsets]),
  );
  return {
    title: "Topics",
    actions: createTopicButton(),
    body: card(
      {
        id: "topics",
        actions: [
          searchBox("Search topics"),
          filterBox("internal", "Show internal topics"),
          minimumFields(measures),
        ],
      },
      loaded(topics, allTopics),
    ),
  };
}

/** @param {import("../lib/lists.js").List<Row>} list */
function allTopics(list) {
  if (list.total === 0 && param("search"))
    return empty("search", "No matching topic", ["No name contains ", name(param("search")), "."]);
  if (list.total === 0) return noTopics();
  return rankedTable({
    list,
    noun: "topic",
    key: (t) => t.topic,
    measures,
    columns: [
      {
        title: "Topic",
        class: "wide",
        sort: "name",
        cell: (t) => [
          topicLink(t.topic),
          t.leaderless + t.under_replicated > 0 && h("small.narrow", {}, state(t)),
        ],
      },
      { title: "State", class: "optional", cell: state },
      partitionsColumn,
      { title: "Replicas", class: "number optional", cell: (t) => t.replication_factor },
      { ...sizeColumn, sort: "size" },
      {
        title: "Rate",
        class: "number",
        hint: "Records per second: the growth of the end offsets over the last 30 s, which includes transaction markers",
        sort: "rate",
        cell: (t) => perSecond(t.rate),
      },
      {
        title: "Lag",
        class: "number",
        hint: "The largest lag among the groups that you may describe",
        sort: "lag",
        cell: largestLag,
      },
      { title: "Cleanup", class: "optional", cell: (t) => t.cleanup_policy ?? unknown },
      { title: "Idempotency keys", class: "optional", cell: keyMode },
    ],
  });
}

/** @param {Row} topic */
function largestLag({ topic, activity: { max_lag, max_lag_group: group, hidden_groups } }) {
  if (group === null) return max_lag === null ? unknown : muted("None visible");
  const title = `Group ${plainName(group)}. Show all groups of the topic`;
  return [
    h("a", { href: link(["topics", topic, "groups"]), title }, count(max_lag)),
    hidden_groups && partialMark("groups"),
  ];
}

export function createTopicButton() {
  return button("plus", "Create topic", openCreateTopic, { class: "primary" });
}

/** @param {string} topic */
export function topicLink(topic, tab = "") {
  return h("a", { href: link(tab ? ["topics", topic, tab] : ["topics", topic]) }, name(topic));
}

/** @type {import("../components/table.js").Column<ListedTopic>} */
const partitionsColumn = {
  title: "Partitions",
  class: "number optional",
  cell: (t) => count(t.partition_count),
};

/** @type {import("../components/table.js").Column<ListedTopic>} */
const sizeColumn = {
  title: "Size",
  class: "number",
  hint: "The size of the leaders' logs",
  cell: (t) => bytes(t.bytes),
};

/**
 * A short table, for the overview.
 *
 * @param {ListedTopic[]} topics
 */
export function topicTable(topics) {
  if (topics.length === 0) return noTopics();
  return table(
    [
      { title: "Topic", class: "wide", cell: (t) => topicLink(t.topic) },
      { title: "State", cell: state },
      partitionsColumn,
      sizeColumn,
    ],
    topics,
    (t) => t.topic,
  );
}

function noTopics() {
  const text =
    "Create one here or in a terminal. Topics that your user may not describe are not listed.";
  return empty("topics", "No topics to show", text, "oncemq topic create payments --partitions 6");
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
