// @ts-check
// The overview's charts of throughput and latency.

import { Chart } from "../components/chart.js";
import { card, switcher } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { rates } from "../lib/cluster.js";
import { h } from "../lib/dom.js";
import { approximate, bytes, duration, unknown } from "../lib/format.js";
import { linkWith, param } from "../lib/router.js";

const throughput = new Chart();
const latency = new Chart();

/** @param {(n: number) => string} format */
export function perSecond(format) {
  return (/** @type {number | null | undefined} */ n) => (n == null ? unknown : `${format(n)}/s`);
}

/** @param {import("../lib/cluster.js").Shared["stats"]} stats */
export function trafficCards(stats) {
  const inBytes = param("unit") === "bytes";
  const units = [
    { title: "Records", href: linkWith({ unit: null }), current: !inBytes },
    { title: "Bytes", href: linkWith({ unit: "bytes" }), current: inBytes },
  ];
  return h(
    "div.columns",
    {},
    card(
      {
        id: "throughput",
        title: "Throughput",
        note: "All nodes, since this page was opened",
        actions: switcher("Unit", units, "segments"),
      },
      loaded(stats, () => throughputChart(inBytes)),
    ),
    card(
      {
        id: "latency",
        title: "Produce latency",
        note: "From request to response, including fsync and replication",
      },
      loaded(stats, latencyChart),
    ),
  );
}

/** @param {boolean} inBytes */
function throughputChart(inBytes) {
  return throughput.draw(
    rates.times,
    [
      {
        label: "Stored",
        color: "blue",
        values: rates.values((p) => (inBytes ? p.storedBytes : p.storedRecords)),
      },
      {
        label: "Fetched",
        color: "green",
        values: rates.values((p) => (inBytes ? p.fetchedBytes : p.fetchedRecords)),
      },
    ],
    perSecond(inBytes ? bytes : approximate),
    "Measuring…",
  );
}

function latencyChart() {
  return latency.draw(
    rates.times,
    [
      { label: "Median", color: "blue", values: rates.values((p) => p.p50) },
      { label: "99th percentile", color: "orange", values: rates.values((p) => p.p99) },
    ],
    duration,
    "No produce requests yet",
  );
}
