// @ts-check
// A topic's tab of partitions.

import { card } from "../components/layout.js";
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
    loaded(topic, "DESCRIBE on the topic", (data) => [
      table(
        [
          { title: "Partition", cell: (p) => records(p.partition) },
          { title: "Leader", cell: leader },
          { title: "Replicas, by node", cell: replicas },
          {
            title: "In sync",
            class: "optional",
            cell: (p) =>
              p.in_sync_replicas ? `${p.in_sync_replicas.length} of ${p.replicas.length}` : unknown,
          },
          { title: "Start offset", class: "number optional", cell: (p) => count(p.begin_offset) },
          {
            title: "End offset",
            class: "number",
            hint: "The offset of the next record",
            cell: (p) => count(p.end_offset),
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
