// @ts-check
// The form that writes a search into the route.

import { field, input, select } from "../components/controls.js";
import { icon } from "../components/icon.js";
import { useSession } from "../lib/cluster.js";
import { h } from "../lib/dom.js";
import { dateTime, timeZone } from "../lib/format.js";
import { readOptions } from "../lib/records.js";
import { redraw } from "../lib/redraw.js";
import { link, navigate, param } from "../lib/router.js";
import { forgetSearch, searchParams } from "../lib/search.js";

/**
 * What the form holds. from and to are offsets or local times, as range says.
 *
 * @typedef {object} Draft
 * @property {Record<string, string>} values by the name of the control
 * @property {{ field: string[], header: string[] }} lists
 * @property {string} source the search that the route had when the draft was made or submitted
 */

/** The conditions of each kind that the form offers. */
const listMax = 5;
const fieldHint =
  "PATH=VALUE. Also <, <=, > and >= with a number, a date or a time: amount>=400, paid<2026-01-31. The default zone is UTC.";
const hourMs = 3_600_000;

/** @type {(ms: number) => () => [number]} */
const last = (ms) => () => [Date.now() - ms];

/** @type {[id: string, title: string, times?: () => [from: number, to?: number]][]} */
const ranges = [
  ["all", "All records"],
  ["15m", "Last 15 minutes", last(hourMs / 4)],
  ["1h", "Last hour", last(hourMs)],
  ["night", "Last night", lastNight],
  ["24h", "Last 24 hours", last(24 * hourMs)],
  ["7d", "Last 7 days", last(7 * 24 * hourMs)],
  ["times", "Between two times"],
  ["offsets", "Between two offsets"],
];

/** @returns {[number, number]} from 18:00 yesterday to 08:00 today */
function lastNight() {
  const from = new Date();
  from.setDate(from.getDate() - 1);
  return [from.setHours(18, 0, 0, 0), new Date().setHours(8, 0, 0, 0)];
}

/** @param {number | undefined} ms */
function localTime(ms) {
  return ms === undefined ? "" : dateTime(ms).slice(0, 19).replace(" ", "T");
}

/** @param {string} topic */
function routeSearch(topic) {
  return JSON.stringify([topic, readOptions(), ...searchParams.map(param)]);
}

/**
 * @param {string} topic
 * @returns {Draft}
 */
function draftFromRoute(topic) {
  const ends = [param("from"), param("to")];
  const times = ends.map((end) => (/^s@\d+$/.test(end) ? localTime(Number(end.slice(2))) : ""));
  const offsets = ends.map((end) => (/^\d+$/.test(end) ? end : ""));
  const range = times.some(Boolean) ? "times" : offsets.some(Boolean) ? "offsets" : "all";
  const [from, to] = range === "times" ? times : offsets;
  const names = ["text", "key", "ignore_case", "partition", "uncommitted", "raw_keys"];
  const plain = names.map((name) => [name, param(name)]);
  return {
    values: { ...Object.fromEntries(plain), range, from, to },
    lists: { field: param("field").split("\n"), header: param("header").split("\n") },
    source: routeSearch(topic),
  };
}

/**
 * Times are written as instants, so that a shared link finds the same records later and in any
 * time zone.
 *
 * @param {string} topic
 * @param {Draft} draft
 */
function submit(topic, draft) {
  const { range, from, to, ...others } = draft.values;
  const position = (/** @type {string} */ text) =>
    text && (range === "offsets" ? String(Number(text)) : `s@${Date.parse(text)}`);
  const trimmed = (/** @type {string} */ field) =>
    field.trim().replace(/\s*([<>]?=|[<>])\s*/, "$1");
  forgetSearch();
  navigate(
    link(["topics", topic, "search"], {
      ...others,
      field: draft.lists.field.filter(Boolean).map(trimmed).join("\n"),
      header: draft.lists.header.filter(Boolean).join("\n"),
      from: position(from) || "start",
      to: position(to),
    }),
  );
  draft.source = routeSearch(topic);
  // On a phone the form fills the screen. This runs after the drawing that navigate has queued.
  queueMicrotask(() => document.querySelector(".outcome")?.scrollIntoView({ block: "center" }));
}

/** @type {Draft | null} */
let current = null;

/**
 * @param {string} topic
 * @param {number | undefined} partitionCount
 */
export function searchForm(topic, partitionCount) {
  if (current?.source !== routeSearch(topic)) current = draftFromRoute(topic);
  const draft = current;
  const { values, lists } = draft;
  const onsubmit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    submit(topic, draft);
  };
  const partition = { type: "number", min: 0, max: partitionCount && partitionCount - 1 };
  return h(
    "form.padded",
    { role: "search", onsubmit, oninput: redraw },
    h(
      "div.conditions",
      {},
      field(
        "Text",
        bound(values, "text", { placeholder: "invoice-1042" }),
        "In the key, the value or a header's value.",
      ),
      field("Key", bound(values, "key", { placeholder: "customer-7" }), "The whole key."),
      list("JSON field", "field", lists.field, fieldHint, {
        placeholder: "customer.id=7",
        pattern: "[^=]+[=<>].*",
        title: "PATH=VALUE, such as customer.id=7, or a comparison such as amount>=400",
      }),
      list("Header", "header", lists.header, "NAME or NAME=VALUE.", { placeholder: "source=web" }),
    ),
    h(
      "div.toolbar",
      {},
      rangeFields(values),
      field("Partition", bound(values, "partition", { ...partition, placeholder: "All" })),
      checkbox(values, "ignore_case", "Ignore case"),
      useSession()?.transactions && checkbox(values, "uncommitted", "Uncommitted records"),
      useSession()?.schema_registry && checkbox(values, "raw_keys", "Raw keys"),
      h("button.button.primary", {}, icon("search"), "Search"),
    ),
  );
}

/**
 * @param {Draft["values"]} values
 * @param {string} name
 * @param {import("../lib/dom.js").Props} props
 */
function bound(values, name, props) {
  const oninput = (/** @type {{ target: HTMLInputElement }} */ { target }) =>
    (values[name] = target.value);
  return input(name, { ...props, value: values[name], oninput });
}

/**
 * @param {Draft["values"]} values
 * @param {string} name
 * @param {string} label
 */
function checkbox(values, name, label) {
  const oninput = (/** @type {{ target: HTMLInputElement }} */ { target }) =>
    (values[name] = target.checked ? "true" : "");
  const props = { type: "checkbox", name, checked: values[name] === "true", oninput };
  return h("label.check", {}, h("input", props), label);
}

/**
 * Fields for a condition that can repeat. An empty one follows the last that is filled in.
 *
 * @param {string} label
 * @param {string} name
 * @param {string[]} items
 * @param {string} hint
 * @param {import("../lib/dom.js").Props} props
 */
function list(label, name, items, hint, props) {
  while (items.length > 1 && !items.at(-1) && !items.at(-2)) items.pop();
  if (items.at(-1) && items.length < listMax) items.push("");
  const inputs = items.map((value, i) =>
    input(i === 0 ? name : `${name}${i + 1}`, {
      ...props,
      ...(i > 0 && { placeholder: "and…", "aria-label": `${label} ${i + 1}` }),
      value,
      oninput: (/** @type {{ target: HTMLInputElement }} */ { target }) =>
        (items[i] = target.value),
    }),
  );
  return h("div.field", {}, field(label, inputs[0]), inputs.slice(1), h("small", {}, hint));
}

/** @param {Draft["values"]} values */
function rangeFields(values) {
  const offsets = values.range === "offsets";
  const choose = (/** @type {{ target: HTMLSelectElement }} */ { target }) => {
    const times = ranges.find(([id]) => id === target.value)?.[2]?.();
    if (target.value !== "times" || offsets)
      [values.from, values.to] = [localTime(times?.[0]), localTime(times?.[1])];
    values.range = target.value;
    redraw();
  };
  const edit = () => {
    if (!offsets) values.range = "times";
    redraw();
  };
  const props = offsets ? { type: "number" } : { type: "datetime-local", step: 1 };
  const min = offsets ? 0 : "1970-01-02T00:00";
  return [
    field(
      "Range",
      select(
        "range",
        ranges.map(([id, title]) => [id, title]),
        { value: values.range, onchange: choose },
      ),
    ),
    values.range !== "all" &&
      h(
        "div.toolbar",
        { onchange: edit },
        field(
          offsets ? "From offset" : `From (${timeZone})`,
          bound(values, "from", { ...props, min, placeholder: "Start" }),
        ),
        field(
          offsets ? "Before offset" : "Before (optional)",
          bound(values, "to", { ...props, min: values.from || min, placeholder: "End" }),
        ),
      ),
  ];
}
