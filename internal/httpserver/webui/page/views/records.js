// @ts-check
// A topic's tab of records.
//
// The route selects them. With "from" (start, an offset or s@MILLIS), and "cursor" for its later
// pages, they are listed oldest first. Otherwise they are listed newest first: the last ones, or
// those of one partition below the offset "before".

import { button, field, filterBox, input, partitionBox, select } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { icon } from "../components/icon.js";
import { badge, card, muted } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { opener, table } from "../components/table.js";
import { useSession } from "../lib/cluster.js";
import { h } from "../lib/dom.js";
import { bytes, dateTime, plural, timeZone } from "../lib/format.js";
import { follow, readOptions, readPage } from "../lib/records.js";
import { reloadAll, useLoader } from "../lib/resources.js";
import { linkWith, navigate, param } from "../lib/router.js";
import { shellWord } from "../lib/text.js";
import { preview, recordDetail, valuePreview } from "./record.js";

/** @typedef {import("../lib/records.js").Page} Page */
/** @typedef {import("../lib/records.js").DecodedRecord} DecodedRecord */
/** @typedef {import("../lib/records.js").Query & { before: number | null, newestFirst: boolean }} Selection */

const rowLimits = ["50", "200", "500"];
/** The pause between two polls of the live tail, which limits how often the rows move. */
const tailPauseMs = 500;
/** Clears the parameters that belong to one page of one selection. */
const firstPage = { cursor: null, before: null, open: null };

/**
 * @param {string} topic
 * @returns {Selection}
 */
function selection(topic) {
  const limit = Number(rowLimits.find((n) => n === param("rows")) ?? rowLimits[0]);
  const common = { topic, partition: param("partition"), limit, before: null, ...readOptions() };
  if (param("from") && param("cursor"))
    return { ...common, cursor: param("cursor"), newestFirst: false };
  if (param("from")) return { ...common, from: param("from"), newestFirst: false };
  if (!/^\d+$/.test(param("before"))) return { ...common, from: `-${limit}`, newestFirst: true };
  const before = Number(param("before"));
  return { ...common, from: String(Math.max(0, before - limit)), before, newestFirst: true };
}

/**
 * @param {string} name
 * @param {import("./topic.js").TopicResource} topic
 */
export function recordsTab(name, topic) {
  const partitionCount = topic.data?.partition_count;
  const selected = selection(name);
  const { before, newestFirst, ...query } = selected;
  const live = param("live") === "true" && newestFirst && before === null;
  const following = live && !param("open"); // new rows would push the open record away

  /** @type {import("../lib/resources.js").Load<Page>} */
  const load = async (signal, previous) => {
    if (following && previous) return follow(query, previous, signal);
    const page = await readPage(query, signal);
    return { ...page, records: page.records.filter((r) => before === null || r.offset < before) };
  };
  const page = useLoader(
    `records ${name}?${JSON.stringify(selected)}`,
    load,
    following ? tailPauseMs : Infinity,
  );
  return card(
    { id: "records", actions: toolbar(partitionCount, live) },
    loaded(page, (data) => [
      data.records.length > 0
        ? recordTable(name, newestFirst ? data.records.toReversed() : data.records)
        : nothing(selected, live),
      footer(selected, data, partitionCount),
    ]),
  );
}

/**
 * @param {number | undefined} partitionCount
 * @param {boolean} live
 */
function toolbar(partitionCount, live) {
  const from = param("from");
  const mode = from === "" || from === "start" ? from : from.startsWith("s@") ? "time" : "offset";
  /** @type {(name: string, value: (text: string) => string) => (event: { target: HTMLInputElement }) => void} */
  const sets =
    (name, value) =>
    ({ target }) => {
      if (target.reportValidity())
        navigate(linkWith({ ...firstPage, [name]: value(target.value) }));
    };
  /** @type {(mode: string) => string} */
  const initial = (mode) =>
    ({ offset: "0", time: `s@${Math.floor(Date.now() / 1000 - 3600) * 1000}` })[mode] ?? mode;
  /** @type {[string, string][]} */
  const modes = [
    ["", "Newest"],
    ["start", "Oldest"],
    ["offset", "Offset"],
    ["time", "Time"],
  ];
  const time = dateTime(Number(from.slice(2)))
    .slice(0, 19)
    .replace(" ", "T");
  const toggleLive = () => navigate(linkWith({ ...firstPage, from: null, live: !live }));
  return [
    h(
      "div.toolbar",
      {},
      partitionBox(partitionCount, (partition) => ({ ...firstPage, partition })),
      field("Start at", select("mode", modes, { value: mode, onchange: sets("from", initial) })),
      mode === "offset" &&
        field(
          "Offset",
          input("offset", {
            type: "number",
            min: 0,
            required: true,
            value: from,
            onchange: sets("from", String),
          }),
        ),
      mode === "time" &&
        field(
          "Local time",
          input("time", { type: "datetime-local", step: 1, value: time, onchange: setTime }),
        ),
      field(
        "Rows",
        select(
          "rows",
          rowLimits.map((n) => [n, n]),
          { value: param("rows") || rowLimits[0], onchange: sets("rows", String) },
        ),
      ),
    ),
    h(
      "div.actions",
      {},
      useSession()?.transactions && filterBox("uncommitted", "Uncommitted records"),
      useSession()?.schema_registry && filterBox("raw_keys", "Raw keys"),
      live && param("open") && badge("warning", "Paused while a record is open"),
      !live && button("refresh", "Refresh", reloadAll),
      button(live ? "pause" : "play", "Live tail", toggleLive, { "aria-pressed": String(live) }),
    ),
  ];
}

/**
 * A time field changes with each typed digit, so unfinished times are ignored.
 *
 * @param {{ target: HTMLInputElement }} event
 */
function setTime({ target }) {
  const ms = Date.parse(target.value);
  if (ms >= 0) navigate(linkWith({ ...firstPage, from: `s@${ms}` }), { replace: true });
}

/** @param {DecodedRecord} record */
export function rowID({ partition, offset }) {
  return `${partition}-${offset}`;
}

/**
 * Records, of which the route's parameter "open" names the one with its details.
 *
 * @param {string} topic
 * @param {DecodedRecord[]} records
 */
export function recordTable(topic, records) {
  const open = param("open");
  return table(
    [
      {
        title: "Offset",
        cell: (r) =>
          opener(rowID(r), `Record at offset ${r.offset} of partition ${r.partition}`, r.offset),
      },
      { title: "Partition", class: "number", cell: (r) => r.partition },
      { title: `Timestamp (${timeZone})`, class: "time", cell: (r) => dateTime(r.ts) },
      { title: "Key", class: "key", cell: (r) => preview(r.key, r.decoded_key) },
      { title: "Value", class: "payload", cell: valuePreview },
      records.some((r) => r.idempotency_key !== null) && {
        title: "Idempotency key",
        class: "key idempotency",
        cell: (r) => (r.idempotency_key === null ? muted("None") : preview(r.idempotency_key)),
      },
      {
        title: "Size",
        class: "number optional",
        hint: "The size of the value",
        cell: (r) => bytes(r.value_bytes),
      },
    ],
    records,
    rowID,
    (r) => rowID(r) === open && recordDetail(topic, r),
  );
}

/**
 * @param {Selection} selected
 * @param {boolean} live
 */
function nothing({ topic, partition, from, before, newestFirst }, live) {
  if (before !== null) {
    return empty(
      "search",
      `No records from offset ${from} to ${before - 1}`,
      "Retention or compaction has removed them, or they were duplicates or uncommitted.",
    );
  }
  if (!newestFirst && from !== "start")
    return empty("search", "No records from here on", "Choose an earlier offset or time.");
  const command = `echo hello | oncemq produce ${shellWord(topic)}${partition && ` -p ${shellWord(partition)}`}`;
  return empty(
    "topics",
    live ? "Waiting for records" : "No records",
    "Produce one with the button above, or in a terminal.",
    command,
  );
}

/**
 * @param {Selection} selected
 * @param {Page} page
 * @param {number | undefined} partitionCount
 */
function footer(selected, { records, cursor, more }, partitionCount) {
  const { partition, from, before, limit, newestFirst } = selected;
  const single = partition !== "" || partitionCount === 1;
  const oldest = before === null ? (records[0]?.offset ?? 0) : Number(from);
  const older =
    newestFirst && single && oldest > 0 && linkWith({ ...firstPage, live: null, before: oldest });
  if (records.length === 0 && !older && !more && before === null) return null;
  return h(
    "nav.pager",
    { "aria-label": "Pages" },
    h(
      "span.range",
      {},
      `${plural(records.length, "record")}, ${newestFirst ? "newest" : "oldest"} first.`,
      newestFirst &&
        !single &&
        records.length === limit &&
        " For older ones, choose a partition or a time.",
    ),
    before !== null && h("a.button.small", { href: linkWith(firstPage) }, "Newest"),
    older && h("a.button.small", { href: older }, "Older", icon("right")),
    !newestFirst &&
      more &&
      h("a.button.small", { href: linkWith({ ...firstPage, cursor }) }, "Newer", icon("right")),
  );
}
