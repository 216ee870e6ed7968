// @ts-check
// The list of transactional IDs.

import { filterBox, searchBox } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { badge, card, figures } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { opener, pageRange, pager, table } from "../components/table.js";
import { apiURL } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { dateTime, duration, unknown } from "../lib/format.js";
import { use } from "../lib/resources.js";
import { link, linkWith, param } from "../lib/router.js";
import { name } from "../lib/text.js";

/** @typedef {import("../lib/schemas.js").ListedTransaction} Listed */

/** @type {Record<string, import("../components/layout.js").Tone>} */
const tones = {
  Ongoing: "info",
  PrepareCommit: "warning",
  PrepareAbort: "warning",
  CompleteCommit: "good",
};

/** @returns {import("../components/layout.js").View} */
export function transactionsView() {
  const filter = {
    search: param("search"),
    producer_id: param("producer_id"),
    min_age_ms: param("only_open") === "true" ? 0 : null,
  };
  const filtered = Object.values(filter).some((value) => value || value === 0);
  const actions = [
    searchBox("Search transactional IDs"),
    filter.producer_id &&
      h("a.button.small", { href: linkWith({ producer_id: null }) }, "Show all producers"),
    filterBox("only_open", "Only open transactions"),
  ];
  return {
    title: "Transactions",
    body: card(
      { id: "transactions", actions },
      loaded(use(apiURL(["transactions"], { ...filter, ...pageRange() })), (data) =>
        list(data, filtered),
      ),
    ),
  };
}

/**
 * @param {{ transactions: Listed[], total: number, hidden_transactions?: boolean }} data
 * @param {boolean} filtered
 */
function list({ transactions, total, hidden_transactions }, filtered) {
  const hidden = "IDs that your user may not describe are not listed.";
  if (total === 0) {
    if (filtered) return empty("search", "No matching transactional ID", hidden);
    const text = `An ID appears when a producer with a transactional.id starts. ${hidden}`;
    return empty("transactions", "No transactional IDs yet", text);
  }
  return [
    table(
      [
        {
          title: "Transactional ID",
          class: "wide",
          cell: ({ transactional_id: id }) => opener(id, `Transaction of ${id}`, name(id)),
        },
        { title: "State", cell: (t) => badge(tones[t.state] ?? "neutral", t.state) },
        {
          title: "Age",
          class: "number",
          hint: "The time since the open transaction began",
          cell: (t) => duration(t.age_ms),
        },
        { title: "Producer ID", class: "optional", cell: (t) => h("code", {}, t.producer_id) },
        { title: "Coordinator", class: "optional", cell: (t) => `Node ${t.coordinator}` },
      ],
      transactions,
      (t) => t.transactional_id,
      (t) => t.transactional_id === param("open") && detail(t.transactional_id),
    ),
    pager(total),
    hidden_transactions && h("p.table-note", {}, hidden),
  ];
}

/** @param {string} id goes into the query, because a browser would resolve ".." in a path */
function detail(id) {
  /** @type {import("../lib/resources.js").Resource<import("../lib/schemas.js").TransactionDetail>} */
  const transaction = use(apiURL(["transactions", "-"], { transactional_id: id }));
  // While it loads, the resource has the data of the ID that was open before.
  if (transaction.superseded) return h("div.loading", { role: "status" }, "Loading…");
  return loaded(transaction, (t) => [
    figures([
      ["Epoch", t.epoch],
      ["Timeout", duration(t.timeout_ms)],
      ["Started", t.started_ms === null ? unknown : dateTime(t.started_ms).slice(0, 19)],
    ]),
    t.topics.length > 0 &&
      table(
        [
          {
            title: "Topic",
            cell: (p) => h("a", { href: link(["topics", p.topic, "partitions"]) }, name(p.topic)),
          },
          { title: "Partitions", class: "wide", cell: (p) => p.partitions.join(", ") },
        ],
        t.topics,
        (p) => p.topic,
      ),
  ]);
}
