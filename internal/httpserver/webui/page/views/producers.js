// @ts-check
// A topic's tab of producer state.

import { partitionBox } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { card } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { pageRange, pager, table } from "../components/table.js";
import { apiURL } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count, duration, unknown } from "../lib/format.js";
import { use } from "../lib/resources.js";
import { link, param } from "../lib/router.js";
import { shellWord } from "../lib/text.js";

/** @typedef {import("../lib/schemas.js").Producer} Producer */

const windowSize = 5;

/**
 * @param {string} name
 * @param {import("./topic.js").TopicResource} topic
 */
export function producersTab(name, topic) {
  const params = { partition: param("partition"), ...pageRange() };
  const producers = use(apiURL(["topics", name, "producers"], params));
  return card(
    {
      id: "producers",
      title: "Idempotent producers",
      note: "Each partition remembers a producer's last five batches. A retry of one gets its original offset and is not stored again.",
      actions: partitionBox(topic.data?.partition_count, (partition) => ({
        partition,
        page: null,
      })),
    },
    loaded(producers, (data) => list(name, data)),
  );
}

/**
 * @param {string} name
 * @param {{ producers: Producer[], total: number }} data
 */
function list(name, { producers, total }) {
  if (total === 0) {
    const text = "A producer appears after its first batch with enable.idempotence=true.";
    return empty(
      "send",
      "No idempotent producers",
      text,
      `echo hello | oncemq produce ${shellWord(name)}`,
    );
  }
  return [
    table(
      [
        { title: "Partition", cell: (p) => p.partition },
        { title: "Producer ID", cell: (p) => h("code", {}, p.producer_id) },
        { title: "Epoch", class: "number", cell: (p) => p.epoch },
        {
          title: "Next sequence",
          class: "number optional",
          hint: "The first sequence number of the next batch",
          cell: (p) => count(p.next_sequence),
        },
        {
          title: "Idle",
          class: "number optional",
          hint: "The time since the last batch",
          cell: (p) => duration(p.idle_ms),
        },
        producers.some((p) => p.transaction_start_offset !== undefined) && {
          title: "Open transaction",
          cell: openTransaction,
        },
        { title: "Last five batches, oldest first", cell: (p) => batches(name, p) },
      ],
      producers,
      (p) => `${p.partition} ${p.producer_id}`,
    ),
    pager(total),
  ];
}

/** @param {Producer} producer */
function openTransaction({ producer_id, transaction_start_offset: offset }) {
  if (offset === undefined) return null;
  return h("a", { href: link(["transactions"], { producer_id }) }, `from offset ${offset}`);
}

/**
 * @param {string} name
 * @param {Producer} producer
 */
function batches(name, { partition, batches }) {
  if (!batches) return unknown;
  const slots = batches.map(({ first_sequence: first, last_sequence: last, offset }) => {
    const href = link(["topics", name, "records"], { partition, from: offset });
    const stored = offset < 0 ? h("small", {}, "duplicates") : h("a", { href }, `offset ${offset}`);
    return h("li", {}, h("span", {}, "seq ", first === last ? first : `${first}–${last}`), stored);
  });
  const unused = Array.from({ length: windowSize - slots.length }, () =>
    h("li.unused", { "aria-hidden": "true" }),
  );
  return h("ol.window", {}, slots, unused);
}
