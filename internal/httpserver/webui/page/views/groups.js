// @ts-check
// The list of all consumer groups and share groups, and that of one topic.

import { button, searchBox } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { badge, card, muted } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { minimumFields, perSecond, rankedTable } from "../components/ranking.js";
import { openCreateQueue } from "../dialogs/create_queue.js";
import { h } from "../lib/dom.js";
import { count, duration } from "../lib/format.js";
import { useList } from "../lib/lists.js";
import { OffsetRates } from "../lib/rates.js";
import { link, param } from "../lib/router.js";
import { name } from "../lib/text.js";
import { flowBadges } from "./holds.js";

/**
 * @typedef {import("../lib/schemas.js").ListedGroup & {
 *   committed_offsets: import("../lib/rates.js").OffsetSum | null,
 *   rate: number | null,
 * }} Row
 */

const rates = new OffsetRates();

/** @type {import("../components/ranking.js").Measure<Row>[]} */
const measures = [
  { id: "members", label: "Min. members", value: (g) => g.member_count },
  { id: "idle", label: "Min. days idle", unit: 86_400_000, value: (g) => g.idle_ms },
  { id: "lag", label: "Min. lag", value: (g) => g.lag },
  { id: "rate", label: "Min. records/s", value: (g) => g.rate },
];

/** @returns {import("../components/layout.js").View} */
export function groupsView() {
  return {
    title: "Groups",
    actions: button("plus", "Create queue", openCreateQueue, { class: "primary" }),
    body: groupsCard(),
  };
}

/** @param {string} [topic] lists only the groups of this topic, with their lag and rate in it */
export function groupsCard(topic) {
  /** @type {import("../lib/resources.js").Resource<import("../lib/lists.js").List<Row>>} */
  const groups = useList("groups", { topic, search: param("search") }, (rows, time) =>
    rates.add(rows, time, (g) => [
      `${topic ?? ""} ${g.group}`,
      g.committed_offsets?.partition_count ? g.committed_offsets : null,
    ]),
  );
  return card(
    { id: "groups", actions: [searchBox("Search groups"), minimumFields(measures)] },
    loaded(groups, (list) => (list.total === 0 ? noGroups(list, topic) : groupTable(list, topic))),
  );
}

/**
 * @param {import("../lib/lists.js").List<Row>} list
 * @param {string} [topic]
 */
function noGroups({ warnings }, topic) {
  if (warnings) return empty("warning", "No group found", "Some groups could not be read.");
  if (param("search"))
    return empty("search", "No matching group", ["No name contains ", name(param("search")), "."]);
  return empty(
    "groups",
    "No groups to show",
    "A group appears when a consumer joins it or commits an offset. A group is listed only if your user has DESCRIBE on it.",
    `oncemq consume ${topic ?? "payments"} --group billing`,
  );
}

/**
 * @param {import("../lib/lists.js").List<Row>} list
 * @param {string} [topic]
 */
function groupTable(list, topic) {
  const where = topic ? " in this topic" : "";
  return rankedTable({
    list,
    noun: "group",
    key: (g) => g.group,
    measures,
    order: topic && "-lag",
    columns: [
      {
        title: "Group",
        class: "wide",
        sort: "name",
        cell: (g) => h("a", { href: link(["groups", g.group]) }, name(g.group)),
      },
      { title: "State", class: "optional", cell: (g) => groupState(g.state) },
      { title: "Protocol", class: "optional", cell: (g) => g.type },
      { title: "Members", class: "number", sort: "members", cell: (g) => count(g.member_count) },
      {
        title: "Idle",
        class: "number optional",
        hint: "Time since the consumer group last had a member or committed an offset",
        sort: "idle",
        cell: groupIdle,
      },
      {
        title: topic ? "Lag in this topic" : "Lag",
        class: "number",
        hint: `Records that the group has yet to read${where}, or as a share group to finish`,
        sort: "lag",
        cell: (g) => [listedLag(g), openLetters(g), flowBadges(g)],
      },
      {
        title: "Rate",
        class: "number",
        hint: `Records per second: the growth of the committed offsets${where} over the last 30 s. It is unknown if they move in a group without members, as in a reset or when a script consumes over HTTP.`,
        sort: "rate",
        cell: (g) => perSecond(g.rate),
      },
    ],
  });
}

/** @param {Row} group */
function listedLag(group) {
  if (group.committed_offsets?.partition_count === 0 && !group.hidden_topics)
    return muted(isShare(group) ? "Not started" : "No commit");
  if (!group.waiting_dead_letters) return groupLag(group);
  const title = "Failed records that wait until their dead letters are written";
  const waiting = badge("warning", [count(group.waiting_dead_letters), " failed"]);
  return [groupLag(group), " ", h("span", { title }, waiting)];
}

/** @param {Row} group */
function openLetters({ open_dead_letters: open, open_dead_letters_unknown: unknown }) {
  if (!open && !unknown) return null;
  const title = "Dead letters that are neither retried nor skipped";
  return [" ", h("span", { title }, badge("warning", [open ? count(open) : "?", " open"]))];
}

/** @param {{ type: string }} group */
export function isShare({ type }) {
  return type === "share";
}

/** @param {{ idle_ms: number | null }} group */
export function groupIdle({ idle_ms: idle }) {
  if (idle === null) return count(null);
  return idle < 1000 ? muted("Active") : duration(idle);
}

/** @param {string} state */
export function groupState(state) {
  return badge(state === "Stable" ? "good" : state === "Empty" ? "neutral" : "warning", state);
}

/**
 * Marks a lag that leaves something out.
 *
 * @param {"topics" | "groups"} hidden
 */
export function partialMark(hidden) {
  const title = `Without the ${hidden} that you may not describe`;
  return [" ", h("span", { title }, badge("neutral", "partial"))];
}

/**
 * @param {{ lag: number | null, missed: number | null, hidden_topics?: boolean }} position of a
 *   group or in one partition
 */
export function groupLag({ lag, missed, hidden_topics: partial }) {
  const title = "Records that were deleted before the group committed them";
  return [
    count(lag),
    Boolean(missed) && [" ", h("span", { title }, badge("warning", [count(missed), " missed"]))],
    partial && partialMark("topics"),
  ];
}
