// @ts-check
// The overview's duplicates prevented, by cause, and its conflicts.

import { Chart } from "../components/chart.js";
import { card } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { nodeList, rates } from "../lib/cluster.js";
import { h } from "../lib/dom.js";
import { approximate, count, plural, sum } from "../lib/format.js";
import { conflictsOf, duplicatesOf } from "../lib/rates.js";
import { perSecond } from "./traffic.js";

/** @typedef {import("../components/chart.js").Series["color"]} Color */

/** @type {{ cause: string, label: string, short: string, color: Color, text: string }[]} */
const causes = [
  {
    cause: "in_window",
    label: "Producer retry",
    short: "Retry",
    color: "blue",
    text: "A producer got no response and sent a stored batch again.",
  },
  {
    cause: "before_leader_change",
    label: "Late retry after failover",
    short: "Late retry",
    color: "orange",
    text: "A batch from before a leader change came again, much later.",
  },
  {
    cause: "known_keys",
    label: "Known idempotency key",
    short: "Known key",
    color: "violet",
    text: "An application sent a stored record again.",
  },
];

const chart = new Chart();

/** @param {import("../lib/cluster.js").Shared["stats"]} stats */
export function duplicatesCard(stats) {
  const missing = stats.data?.missing ?? [];
  const note = [
    "Records recognized by their sequence or key, since each node started.",
    missing.length > 0 &&
      ` ${nodeList(missing)} did not respond and ${missing.length === 1 ? "is" : "are"} not counted.`,
  ];
  return card(
    { id: "duplicates", title: "Duplicates prevented, and conflicts", note },
    loaded(stats, byCause),
  );
}

/** @param {import("../lib/cluster.js").Stats} stats */
function byCause({ nodes }) {
  const items = causes.map(({ cause, label, color, text }) =>
    h(
      "li",
      { class: color, "data-cause": cause },
      h("div", {}, h("h3", {}, label), h("p.muted", {}, text)),
      h("b", {}, count(sum(nodes, (n) => duplicatesOf(n, cause)))),
    ),
  );
  const series = causes.map(({ cause, short, color }) => ({
    label: short,
    color,
    values: rates.values((p) => p.duplicates[cause] ?? 0),
  }));
  series.push({ label: "Conflict", color: "red", values: rates.values((p) => p.conflicts) });
  return h(
    "div.columns",
    {},
    h("ul.causes", {}, items, conflicts(nodes)),
    chart.draw(rates.times, series, perSecond(approximate), "Measuring…"),
  );
}

/** @param {import("../lib/schemas.js").Counters[]} nodes */
function conflicts(nodes) {
  const rejected = sum(nodes, (n) => n.conflicts?.rejected_batches ?? 0) ?? 0;
  const text = [
    "Not a duplicate: a known key came with another payload, which was not stored.",
    rejected > 0 &&
      ` Conflicts also caused ${plural(rejected, "rejected batch", "rejected batches")}.`,
  ];
  return h(
    "li.red",
    { id: "conflicts" },
    h("div", {}, h("h3", {}, "Conflict"), h("p.muted", {}, text)),
    h("b", {}, count(sum(nodes, conflictsOf))),
  );
}
