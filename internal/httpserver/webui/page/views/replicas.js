// @ts-check
// Reassignments, repairs, and the other partitions whose replicas need attention.

import { empty } from "../components/empty.js";
import { badge, card, figures, muted } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { leader, replicas } from "../components/replicas.js";
import { pager, table } from "../components/table.js";
import { members, nodeList } from "../lib/cluster.js";
import { h } from "../lib/dom.js";
import { bytes, count, sum } from "../lib/format.js";
import { content } from "../lib/text.js";
import { topicLink } from "./topics.js";

/** @typedef {import("../lib/schemas.js").Cluster} Cluster */
/** @typedef {Cluster["partitions"][number]} Affected */

/**
 * @param {import("../lib/cluster.js").Shared} shared
 * @returns {import("../components/layout.js").View}
 */
export function replicasView({ cluster, stats }) {
  return {
    title: "Replicas",
    body: [
      card({ id: "summary" }, loaded(cluster, summary)),
      cluster.data && [
        card(
          {
            id: "affected",
            title: "Reassignments and repairs",
            note: "Partitions that are moving, under-replicated or without a leader",
          },
          loaded(cluster, list),
        ),
        card(
          {
            id: "repairs",
            title: "Completed repairs",
            note: "Corrupt data that was restored from other replicas, since each node started",
          },
          loaded(stats, repairs),
        ),
      ],
    ],
  };
}

/** @param {Cluster} cluster */
function summary(cluster) {
  return figures([
    ["Partitions", count(cluster.partition_count)],
    ["Without leader", count(cluster.leaderless)],
    ["Under-replicated", count(cluster.under_replicated)],
    ["Moving", count(cluster.moving)],
    ["Left to copy", bytes(cluster.bytes_left)],
  ]);
}

/** @param {Cluster} cluster */
function list(cluster) {
  if (cluster.total === 0) {
    const several = members(cluster).length > 1;
    const text = [
      "Every replica is in place and in sync.",
      several && " To see which moves would even out the nodes, run:",
    ];
    return empty(
      "good",
      "Nothing to move or repair",
      text,
      several ? "oncemq cluster rebalance --dry-run" : undefined,
    );
  }
  return [
    table(
      [
        { title: "Topic", class: "long", cell: (p) => topicLink(p.topic, "partitions") },
        { title: "Partition", class: "number", cell: (p) => p.partition },
        { title: "State", cell: state },
        { title: "Leader", class: "optional", cell: leader },
        { title: "Replicas, by node", class: "optional", cell: replicas },
        { title: "Progress", class: "long", cell: progress },
      ],
      cluster.partitions,
      (p) => `${p.topic} ${p.partition}`,
    ),
    pager(cluster.total),
  ];
}

/** @param {Affected} partition */
function state(partition) {
  const {
    adding_replicas: adding,
    removing_replicas: removing,
    rebuilding_replicas: rebuilding,
  } = partition;
  const on = (/** @type {number[]} */ nodes) => nodeList(nodes).toLowerCase();
  if (partition.leader === null) return badge("bad", "No leader");
  if (rebuilding.length > 0)
    return [badge("info", "Rebuilding"), h("small", {}, `on ${on(rebuilding)}`)];
  if (adding.length > 0 || removing.length > 0 || partition.bytes_left !== null) {
    const way = [
      removing.length > 0 && `from ${on(removing)} `,
      adding.length > 0 && `to ${on(adding)}`,
    ];
    return [badge("info", "Moving"), h("small", {}, way)];
  }
  return partition.corrupt_replicas?.length
    ? badge("bad", "Corrupt replica")
    : badge("warning", "Under-replicated");
}

/** @param {Affected} partition */
function progress({ bytes_left: left, bytes_total: total, waits_for }) {
  const waiting = waits_for && h("small", {}, "Waits for: ", content(waits_for));
  if (left === null || !total) return waiting || muted("Waiting");
  const done = total - left;
  return [
    h(
      "div.progress",
      {},
      h("progress", { value: done, max: total, "aria-label": "Copied" }),
      `${Math.floor((100 * done) / total)}%, ${bytes(done)} of ${bytes(total)}`,
    ),
    waiting,
  ];
}

/** @param {import("../lib/cluster.js").Stats} stats */
function repairs({ nodes }) {
  return figures([
    ["Patched log ranges", count(sum(nodes, (n) => n.repairs.patched_ranges))],
    ["Patched snapshots", count(sum(nodes, (n) => n.repairs.patched_snapshots))],
    ["Rebuilt replicas", count(sum(nodes, (n) => n.repairs.rebuilt_replicas))],
  ]);
}
