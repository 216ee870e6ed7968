// @ts-check
// The resources about the whole cluster, which stay loaded in every view.

import { apiURL, get } from "./api.js";
import { duration, plural } from "./format.js";
import { History } from "./rates.js";
import { use, useLoader } from "./resources.js";

/** @typedef {import("./schemas.js").Cluster} Cluster */
/** @typedef {import("./schemas.js").Counters} Counters */
/** @typedef {{ nodes: Counters[], missing: number[] }} Stats */

/**
 * @typedef {object} Shared
 * @property {import("./resources.js").Resource<Cluster>} cluster
 * @property {import("./resources.js").Resource<Stats>} stats
 */

/** The ACL that both resources need. */
export const clusterRight = "DESCRIBE on the cluster";

export const rates = new History();

/** Whether a new topic may get the defaults from before cluster version 6, by the last session. */
export let earlierDefaults = true;

/** How many responses in a row have reported a problem. */
let unhealthyResponses = 0;

/**
 * @param {boolean} watched whether the view shows the resources; if not, they refresh less often
 * @param {{ offset: number, limit: number }} range of the affected partitions
 * @returns {Shared}
 */
export function useShared(watched, range) {
  const url = apiURL(["cluster"], range);
  const loadCluster = async (/** @type {AbortSignal} */ signal) => {
    const cluster = await get(url, signal);
    unhealthyResponses = health(cluster).tone === "good" ? 0 : unhealthyResponses + 1;
    return cluster;
  };
  return {
    cluster: useLoader(url, loadCluster, watched || unhealthyResponses > 0 ? 2000 : 5000),
    stats: useLoader("stats", loadStats, watched ? 1000 : 10_000),
  };
}

/**
 * @typedef {object} Session
 * @property {string} principal
 * @property {number} node
 * @property {string} version
 * @property {boolean | null} transactions
 * @property {boolean} schema_registry
 * @property {boolean} earlier_defaults
 */

/** @returns {Session | null} Refreshed, because a load balancer or an upgrade can change it. */
export function useSession() {
  const session = use(apiURL(["session"]), 30_000).data;
  earlierDefaults = session?.earlier_defaults ?? true;
  return session;
}

/** Whether a problem has outlasted one response, which a new topic's first election does not. */
export function problemPersists() {
  return unhealthyResponses > 1;
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Stats>}
 */
async function loadStats(signal) {
  /** @type {{ nodes: Counters[] }} */
  const { nodes: all } = await get(apiURL(["stats"]), signal);
  const nodes = all.filter((n) => n.time_ms !== null);
  rates.add(Date.now() / 1000, nodes);
  return { nodes, missing: all.filter((n) => n.time_ms === null).map((n) => n.node) };
}

/** @param {Cluster} cluster */
export function members(cluster) {
  return cluster.nodes.filter((n) => n.state !== "removed");
}

/** @param {number[]} ids */
export function nodeList(ids) {
  return `${ids.length === 1 ? "Node" : "Nodes"} ${new Intl.ListFormat("en").format(ids.map(String))}`;
}

/**
 * Puts the cluster's health in words.
 *
 * @param {Cluster} cluster
 * @returns {{ tone: "good" | "warning" | "bad", title: string, text: string }}
 */
export function health(cluster) {
  const nodes = members(cluster);
  const down = nodes.filter((n) => !n.up).map((n) => n.node);
  const full = nodes.filter((n) => n.disk_full && !n.out_of_inodes).map((n) => n.node);
  const noInodes = nodes.filter((n) => n.out_of_inodes).map((n) => n.node);
  const filling = nodes.filter((n) => n.disk_usage?.filling && !n.disk_full);
  /** @type {(n: number, one: string, many: string) => string | false} */
  const partitions = (n, one, many) =>
    n > 0 && `${plural(n, "partition")} ${n === 1 ? one : many}.`;
  const text = [
    !cluster.current && "This node cannot reach a majority, so what it reports may be outdated.",
    down.length > 0 && `${nodeList(down)} ${down.length === 1 ? "is" : "are"} down.`,
    full.length > 0 && `${nodeList(full)} ${full.length === 1 ? "is" : "are"} out of disk space.`,
    noInodes.length > 0 &&
      `${nodeList(noInodes)} ${noInodes.length === 1 ? "is" : "are"} out of inodes.`,
    ...filling.map(
      (n) => `Node ${n.node} will be out of disk space in ${duration(n.disk_usage?.full_in_ms)}.`,
    ),
    partitions(
      cluster.leaderless,
      "has no leader and serves no client",
      "have no leader and serve no client",
    ),
    partitions(cluster.under_replicated, "is under-replicated", "are under-replicated"),
    partitions(cluster.moving, "is being moved or rebuilt", "are being moved or rebuilt"),
    partitions(
      cluster.waiting_for_space,
      "needs disk space for a new replica",
      "need disk space for new replicas",
    ),
  ]
    .filter(Boolean)
    .join(" ");

  if (!cluster.current) return { tone: "bad", title: "No quorum", text };
  if (cluster.leaderless > 0) return { tone: "bad", title: "Partly unavailable", text };
  const lacksSpace = full.length + noInodes.length > 0 || cluster.waiting_for_space > 0;
  if (down.length > 0 || cluster.under_replicated > 0 || lacksSpace) {
    return {
      tone: "warning",
      title: "Degraded",
      text: `${text} Every partition still has a leader.`,
    };
  }
  if (filling.length > 0) return { tone: "warning", title: "Disk filling up", text };
  const up = nodes.length === 1 ? "The node is up" : `All ${nodes.length} nodes are up`;
  const rest = text
    ? `. ${text}`
    : cluster.partition_count > 0
      ? ", and every replica is in sync."
      : ".";
  return { tone: "good", title: "Healthy", text: up + rest };
}
