// @ts-check
// How long the nodes' free space will last, and which topics take it.

import { card } from "../components/layout.js";
import { table } from "../components/table.js";
import { members } from "../lib/cluster.js";
import { h } from "../lib/dom.js";
import { bytes, duration } from "../lib/format.js";
import { link } from "../lib/router.js";
import { name } from "../lib/text.js";

/** @typedef {import("../lib/schemas.js").Node} Node */

const yearMs = 365 * 86_400_000;

/** @param {Node} node */
export function fullIn(node) {
  const ms = node.disk_usage?.full_in_ms;
  return ms != null && ms < yearMs && !node.disk_full && h("small", {}, `full in ${duration(ms)}`);
}

/**
 * Shows the node whose disk is full soonest, or else has the least free space.
 *
 * @param {import("../lib/schemas.js").Cluster} cluster
 */
export function diskCard(cluster) {
  const last = Number.MAX_SAFE_INTEGER;
  const [node] = members(cluster)
    .filter((n) => n.disk_usage?.topics.length)
    .sort(
      (a, b) =>
        (a.disk_usage?.full_in_ms ?? last) - (b.disk_usage?.full_in_ms ?? last) ||
        (a.free_bytes ?? last) - (b.free_bytes ?? last),
    );
  const usage = node?.disk_usage;
  if (!usage) return false;

  const measured = usage.growth_bytes_per_day !== null;
  return card(
    { id: "disk", title: `Disk space of node ${node.node}` },
    h("p", {}, forecast(usage)),
    table(
      [
        {
          title: "Topic",
          hint: "The largest and the fastest growing topics on this node",
          cell: (t) => h("a", { href: link(["topics", t.topic]) }, name(t.topic)),
        },
        { title: "Size", class: "number", cell: (t) => bytes(t.bytes) },
        {
          title: "Growth per day",
          class: "number",
          cell: (t) => growth(measured ? t.growth_bytes_per_day : null),
        },
      ],
      usage.topics,
      (t) => t.topic,
    ),
  );
}

/** @param {import("../lib/schemas.js").DiskUsage} usage */
function forecast(usage) {
  if (usage.growth_bytes_per_day === null) {
    return "The forecast begins a minute after the node's start.";
  }
  const rate = `At the rate of the last ${duration(usage.observed_ms)}`;
  const taken = `${bytes(usage.growth_bytes_per_day)} a day`;
  if (usage.full_in_ms === null) return `${rate}, the disk is not filling up.`;
  const remaining = usage.full_in_ms < yearMs ? duration(usage.full_in_ms) : "more than a year";
  return `${rate}, ${taken}, the free space lasts ${remaining}.`;
}

/** @param {number | null} n */
function growth(n) {
  return n !== null && n < 0 ? `-${bytes(-n)}` : bytes(n);
}
