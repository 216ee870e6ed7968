// @ts-check
// The page's own phrases. All other text comes with the events.

/** @import {Cluster, ProduceRequest, ProduceResponse} from "./events.js" */

/**
 * @param {number} n
 * @param {string} noun
 */
export function count(n, noun) {
  return `${n} ${noun}${n === 1 ? "" : "s"}`;
}

/**
 * Names the offsets from start up to, but not including, end.
 *
 * @param {number} start
 * @param {number} end
 */
function offsets(start, end) {
  return end - start === 1 ? `offset ${start}` : `offsets ${start}-${end - 1}`;
}

/**
 * Names what lets a leader recognize a batch.
 *
 * @param {ProduceRequest} request
 */
export function describeIdentity({ idempotency_key, sequence }) {
  if (idempotency_key) return `key ${idempotency_key}`;
  return sequence < 0 ? "no sequence" : `sequence ${sequence}`;
}

/**
 * @param {ProduceRequest} request
 * @param {ProduceResponse} [response]
 */
export function describeResponse(request, response) {
  if (!response) return "in flight";
  return {
    // A record with a known key is acknowledged too, but not stored.
    acknowledged: request.idempotency_key ? "acknowledged" : `stored at offset ${response.offset}`,
    rejected: "rejected",
    timed_out: "timed out",
    disconnected: "disconnected",
  }[response.outcome];
}

/**
 * Describes a cluster event, which has no text of its own. Returns "" if nothing has changed.
 *
 * @param {Cluster | undefined} before
 * @param {Cluster} after
 */
export function describeChange(before, after) {
  return after.nodes
    .flatMap((node, i) => {
      const old = before?.nodes[i] ?? { role: "follower", state: "up", log_end: 0 };
      const changes = [];
      if (node.state !== old.state) {
        changes.push(node.state === "up" ? "recovers" : `is ${node.state}`);
      }
      if (node.role === "leader" && old.role !== "leader") changes.push(`leads ${after.topic}`);
      if (node.id === after.added_partition?.leader && !before?.added_partition) {
        changes.push("leads the new partition 1");
      }
      if (node.log_end > old.log_end) {
        const verb = old.role === "leader" ? "appends" : "copies";
        changes.push(`${verb} ${offsets(old.log_end, node.log_end)}`);
      }
      return changes.length > 0 ? [`Node ${node.id} ${changes.join(" and ")}.`] : [];
    })
    .join(" ");
}
