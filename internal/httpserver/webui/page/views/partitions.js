// @ts-check
// A topic's tab of partitions.

import { badge, card } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { leader, replicas } from "../components/replicas.js";
import { pager, table } from "../components/table.js";
import { h } from "../lib/dom.js";
import { bytes, count, unknown } from "../lib/format.js";
import { link } from "../lib/router.js";

/**
 * @param {string} name
 * @param {import("./topic.js").TopicResource} topic
 */
export function partitionsTab(name, topic) {
  const records = (/** @type {number} */ partition) =>
    h(
      "a",
      { href: link(["topics", name, "records"], { partition }), title: "Show its records" },
      partition,
    );
  return card(
    { id: "partitions" },
    loaded(topic, (data) => [
      table(
        [
          { title: "Partition", cell: (p) => records(p.partition) },
          { title: "Leader", cell: leader },
          { title: "Replicas, by node", cell: replicas },
          {
            title: "In sync",
            class: "optional",
            cell: (p) => {
              // A restored partition does not list the replicas that it still lacks.
              const all = Math.max(p.replicas.length, p.grows_to ?? 0);
              return p.in_sync_replicas ? `${p.in_sync_replicas.length} of ${all}` : unknown;
            },
          },
          { title: "Start offset", class: "number optional", cell: (p) => count(p.begin_offset) },
          {
            title: "End offset",
            class: "number",
            hint: "The offset of the next record",
            cell: (p) => endOffset(name, p),
          },
          {
            title: "Size",
            class: "number optional",
            hint: "The size of the leader's log",
            cell: (p) => bytes(p.bytes),
          },
        ],
        data.partitions,
        (p) => p.partition,
      ),
      pager(data.total),
    ]),
  );
}

/**
 * A partition's end offset, and its last stable offset if that is lower.
 *
 * @param {string} topic
 * @param {{ partition: number, end_offset: number | null, last_stable_offset?: number }} log
 */
export function endOffset(topic, { partition, end_offset, last_stable_offset }) {
  if (last_stable_offset === undefined) return count(end_offset);
  const href = link(["topics", topic, "producers"], { partition });
  const title = "An open transaction holds read_committed consumers at this offset";
  const stable = badge("info", ["stable ", count(last_stable_offset)]);
  return [h("a", { href, title }, stable), " ", count(end_offset)];
}
