// @ts-check
// A partition's leader and replicas.

import { h } from "../lib/dom.js";
import { badge } from "./layout.js";

/** @typedef {import("../lib/schemas.js").Replicas} Replicas */

/** @param {Replicas} partition */
export function leader({ leader }) {
  return leader === null ? badge("bad", "None") : `Node ${leader}`;
}

/**
 * One badge for each replica. Any that is not in sync says why, so color is not the only sign.
 *
 * @param {Replicas} partition
 */
export function replicas(partition) {
  const badges = partition.replicas.map((node) => {
    if (partition.corrupt_replicas?.includes(node)) return badge("bad", `${node} corrupt`);
    if (partition.offline_replicas?.includes(node)) return badge("bad", `${node} offline`);
    if (partition.adding_replicas?.includes(node)) return badge("info", `${node} copying`);
    if (!partition.in_sync_replicas) return badge("neutral", node);
    return partition.in_sync_replicas.includes(node)
      ? badge("good", node)
      : badge("warning", `${node} out of sync`);
  });
  return h("span.badges", {}, badges);
}
