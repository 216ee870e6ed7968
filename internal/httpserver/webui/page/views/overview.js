// @ts-check
// The first page: health, traffic, duplicates, nodes, topics and disk space, and without topics the
// next step.

import { icon } from "../components/icon.js";
import { badge, card, figures, muted, notice } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { table } from "../components/table.js";
import { apiURL } from "../lib/api.js";
import { clusterRight, health, members } from "../lib/cluster.js";
import { h } from "../lib/dom.js";
import { bytes, count } from "../lib/format.js";
import { use } from "../lib/resources.js";
import { link, param } from "../lib/router.js";
import { name } from "../lib/text.js";
import { connectButton, connectCard } from "./connect.js";
import { diskCard, fullIn } from "./disk.js";
import { duplicatesCard } from "./duplicates.js";
import { createTopicButton, topicTable } from "./topics.js";
import { trafficCards } from "./traffic.js";

/** @typedef {import("../lib/schemas.js").Cluster} Cluster */

const topicsShown = 8;

/**
 * @param {import("../lib/cluster.js").Shared} shared
 * @returns {import("../components/layout.js").View}
 */
export function overviewView({ cluster, stats }) {
  const topics = use(apiURL(["topics"], { limit: topicsShown }), 5000);
  const total = topics.data?.total;
  const hidden = Boolean(topics.data?.hidden_topics);
  const all =
    total > topicsShown &&
    h("a", { href: link(["topics"]) }, `All ${count(total)} ${hidden ? "visible " : ""}topics`);
  const topicsCard = card(
    { id: "topics", title: "Topics", actions: all },
    loaded(topics, (data) => topicTable(data.topics)),
  );
  const denied = cluster.error?.code === "CLUSTER_AUTHORIZATION_FAILED";
  const connect = (total === 0 || param("client") !== "") && connectCard();
  return {
    title: "Overview",
    actions: [!connect && connectButton(), createTopicButton()],
    body: denied
      ? [
          connect,
          notice(
            "info",
            `Health, nodes and charts need ${clusterRight}. These are the topics that you may see.`,
          ),
          topicsCard,
        ]
      : [
          card(
            { id: "health" },
            loaded(cluster, (data) => summary(data, total, hidden)),
          ),
          connect,
          trafficCards(stats),
          duplicatesCard(stats),
          h(
            "div.columns",
            {},
            card({ id: "nodes", title: "Nodes" }, loaded(cluster, nodeTable)),
            topicsCard,
          ),
          cluster.data && diskCard(cluster.data),
        ],
  };
}

/**
 * @param {Cluster} cluster
 * @param {number | undefined} topicCount
 * @param {boolean} hidden whether that leaves out topics
 */
function summary(cluster, topicCount, hidden) {
  const { tone, title, text } = health(cluster);
  const nodes = members(cluster);
  const details = cluster.affected > 0 && [
    " ",
    h("a", { href: link(["replicas"]) }, "Show the partitions"),
  ];
  return h(
    "div.summary",
    {},
    h(
      "div.verdict",
      { class: tone, role: "status" },
      icon(tone),
      h("div", {}, h("h2", {}, title), h("p", {}, text, details)),
    ),
    figures([
      ["Nodes up", `${nodes.filter((n) => n.up).length} of ${nodes.length}`],
      ["Topics", count(topicCount), hidden && "without those that you may not describe"],
      ["Partitions", count(cluster.partition_count), "including internal"],
    ]),
  );
}

/** @param {Cluster} cluster */
function nodeTable(cluster) {
  const nodes = members(cluster);
  return table(
    [
      { title: "Node", cell: (n) => h("b", {}, n.node) },
      { title: "State", cell: (n) => nodeState(n, cluster) },
      {
        title: "Address",
        class: "optional",
        cell: (n) => [name(n.address), n.rack && h("small", {}, "Rack ", name(n.rack))],
      },
      {
        title: "Leads",
        class: "number",
        hint: "Partitions that it leads, of those that it has a replica of",
        cell: (n) => [count(n.leaders), muted(` of ${count(n.replicas)}`)],
      },
      { title: "Free disk", class: "number", cell: (n) => [bytes(n.free_bytes), fullIn(n)] },
    ],
    nodes,
    (n) => n.node,
  );
}

/**
 * @param {import("../lib/schemas.js").Node} node
 * @param {Cluster} cluster
 */
function nodeState(node, cluster) {
  const leads = cluster.metadata_quorum.leader === node.node && cluster.nodes.length > 1;
  return [
    h(
      "span.badges",
      {},
      node.up ? badge("good", "Up") : badge("bad", "Down"),
      node.state !== "active" && badge("warning", node.state),
      leads && h("span.badge.neutral", { title: "Leads the metadata group" }, "Controller"),
    ),
    node.waits_for && h("small", {}, "Waits for: ", node.waits_for),
  ];
}
