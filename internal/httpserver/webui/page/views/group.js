// @ts-check
// A consumer group or share group: its members, offsets, lag and failed records.

import { button } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { badge, card, figures, muted, notice } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { pageRange, pager, table } from "../components/table.js";
import { openDeleteGroup } from "../dialogs/delete_group.js";
import { openPause, openResume } from "../dialogs/pause.js";
import { openResetOffsets } from "../dialogs/reset_offsets.js";
import { get, groupURL } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { refreshMs, useLoader } from "../lib/resources.js";
import { link } from "../lib/router.js";
import { name } from "../lib/text.js";
import { deadLettersCard } from "./dead_letters.js";
import { groupIdle, groupLag, groupState, isShare } from "./groups.js";
import { flowNotices, holdsCard } from "./holds.js";
import { endOffset } from "./partitions.js";
import { topicLink } from "./topics.js";

/** @typedef {import("../lib/schemas.js").ListedGroup & import("../lib/schemas.js").GroupDetail} Group */

/**
 * @param {string} groupName
 * @returns {import("../components/layout.js").View}
 */
export function groupView(groupName) {
  const url = groupURL(groupName, [], {
    ...pageRange(),
    member_offset: pageRange("members").offset,
  });
  // All groups have the same path, so the key starts with the name.
  const key = `group ${encodeURIComponent(groupName)}?${url}`;
  /** @type {import("../lib/resources.js").Resource<Group>} */
  const group = useLoader(key, (signal) => get(url, signal), refreshMs);
  const { data } = group;
  return {
    title: groupName,
    parent: { title: "Groups", href: link(["groups"]) },
    actions: data && [
      button("trash", "Delete", () => openDeleteGroup(data), { class: "risky" }),
      button("rewind", "Reset offsets", () => openResetOffsets(data)),
      isShare(data) &&
        (data.paused
          ? button("play", "Resume", () => openResume(groupName), { class: "primary" })
          : button("pause", "Pause", () => openPause(groupName))),
    ],
    body: data
      ? loaded(group, () =>
          h(
            "div.stack",
            {},
            data.hidden_topics &&
              notice("info", "The totals and offsets leave out topics that you may not describe."),
            flowNotices(data),
            deadLetterNotice(data),
            card({ id: "summary" }, summary(data)),
            Boolean(data.held_keys) && holdsCard(data),
            card({ id: "members", title: "Members" }, members(data)),
            card({ id: "offsets", title: "Offsets" }, isShare(data) ? queues(data) : offsets(data)),
            isShare(data) && deadLettersCard(groupName),
          ),
        )
      : card(
          {},
          loaded(group, () => null),
        ),
  };
}

/** @param {Group} group */
function summary(group) {
  return figures([
    ["State", groupState(group.state)],
    ["Members", count(group.member_count)],
    ["Lag", groupLag(group)],
    (group.open_dead_letters !== undefined || Boolean(group.open_dead_letters_unknown)) && [
      "Open dead letters",
      count(group.open_dead_letters),
    ],
    !isShare(group) && !group.member_count && ["Idle", groupIdle(group)],
    isShare(group) && ["Locked", count(group.locked)],
    Boolean(group.delayed) && ["Delayed", count(group.delayed)],
    Boolean(group.ordered || group.held_keys) && [
      "Held keys",
      count(group.held_keys ?? 0),
      group.blocked ? `${plural(group.blocked, "record")} behind them` : null,
    ],
    [
      "Protocol",
      group.type,
      group.ordered ? "ordered by key" : group.protocol && ["assignor ", name(group.protocol)],
    ],
    ["Coordinator", `Node ${group.coordinator}`],
  ]);
}

/** @param {Group} group */
function deadLetterNotice({ waiting_dead_letters: waiting }) {
  if (!waiting) return null;
  return notice(
    "warning",
    `Waiting for ${plural(waiting, "dead letter")}. If that lasts, delivery can stop. Check the topic that `,
    h("code", {}, "oncemq group config"),
    " shows as ",
    h("code", {}, "errors.deadletterqueue.topic.name"),
    ".",
  );
}

/** @param {Group} group */
function members(group) {
  const { members, member_count } = group;
  if (!member_count && isShare(group)) return h("p.muted.padded", {}, "The group has no members.");
  if (!member_count)
    return h(
      "p.muted.padded",
      {},
      "The group has no members, but may be in use: a script that consumes over HTTP is not a ",
      "member, nor is a client that assigns partitions itself.",
    );
  return [
    table(
      [
        { title: "Client ID", class: "long", cell: (m) => name(m.client_id) },
        {
          title: "Member ID",
          class: "long optional",
          cell: (m) => [
            h("code", {}, name(m.member_id)),
            m.instance_id !== null && h("small", {}, "Static, as ", name(m.instance_id)),
          ],
        },
        { title: "Host", cell: (m) => name(m.host.replace(/^\//, "")) },
        isShare(group) && {
          title: "Topics",
          class: "long optional",
          cell: (m) => name((m.topics ?? []).join(", ")),
        },
      ],
      members,
      (m) => m.member_id,
    ),
    pager(member_count, "members"),
  ];
}

/** @param {Group} group */
function offsets({ partitions, members, total }) {
  if (total === 0)
    return empty(
      "topics",
      "No offsets",
      "The group has no assigned partition and has committed nothing.",
    );
  const lagMax = Math.max(1, ...partitions.map((p) => p.lag ?? 0));
  const consumer = (/** @type {string} */ id) =>
    name(members.find((m) => m.member_id === id)?.client_id || id);
  return [
    table(
      [
        { title: "Topic", class: "long", cell: (p) => topicLink(p.topic) },
        { title: "Partition", class: "number", cell: (p) => p.partition },
        {
          title: "Committed",
          class: "number",
          hint: "The offset at which the group resumes",
          cell: committed,
        },
        { title: "End offset", class: "number optional", cell: (p) => endOffset(p.topic, p) },
        { title: "Lag", class: "number", cell: groupLag },
        {
          title: "Relative lag",
          class: "optional",
          cell: (p) => h("progress.lag", { value: p.lag ?? 0, max: lagMax, "aria-hidden": "true" }),
        },
        {
          title: "Member",
          class: "long optional",
          cell: (p) =>
            p.member_id === null
              ? muted("None")
              : h("span", { title: p.member_id }, consumer(p.member_id)),
        },
      ],
      partitions,
      (p) => `${p.topic} ${p.partition}`,
    ),
    pager(total),
  ];
}

/** @param {Group} group a share group */
function queues({ partitions, total, held_keys: held }) {
  if (total === 0)
    return empty("topics", "No offsets", "The group has not started to read any partition.");
  return [
    table(
      [
        { title: "Topic", class: "long", cell: (p) => topicLink(p.topic) },
        { title: "Partition", class: "number", cell: (p) => p.partition },
        {
          title: "Start offset",
          class: "number",
          hint: "All records before this offset are finished",
          cell: (p) => (p.committed_offset === null ? count(null) : committed(p)),
        },
        { title: "End offset", class: "number optional", cell: (p) => endOffset(p.topic, p) },
        { title: "Lag", class: "number", hint: "Records that are not finished", cell: queueLag },
        {
          title: "Locked",
          class: "number optional",
          hint: "Records that members are working on",
          cell: (p) => count(p.locked),
        },
        {
          title: "Delayed",
          class: "number optional",
          hint: "Records that wait for their next attempt",
          // The field is absent both for 0 and if the leader has reported no locks.
          cell: (p) => count(p.locked === undefined ? null : (p.delayed ?? 0)),
        },
        {
          title: "Waiting dead letters",
          class: "number optional",
          hint: "Failed records that wait until their dead letters are written",
          cell: (p) => count(p.waiting_dead_letters),
        },
        Boolean(held) && {
          title: "Held keys",
          class: "number optional",
          hint: "Keys whose oldest record has failed, and waits for a retry or a skip",
          cell: (p) => count(p.locked === undefined ? null : (p.held_keys ?? 0)),
        },
      ],
      partitions,
      (p) => `${p.topic} ${p.partition}`,
    ),
    pager(total),
  ];
}

/** @param {import("../lib/schemas.js").GroupPartition} partition */
function queueLag(partition) {
  const stopped = partition.stopped && partition.stopped !== "paused";
  return [groupLag(partition), stopped && [" ", badge("bad", "stopped")]];
}

/** @param {import("../lib/schemas.js").GroupPartition} partition */
function committed({ topic, partition, committed_offset: from }) {
  if (from === null) return muted("None");
  return h(
    "a",
    {
      href: link(["topics", topic, "records"], { partition, from }),
      title: "Show the records from here",
    },
    count(from),
  );
}
