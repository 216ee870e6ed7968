// @ts-check
// A table of all topics or groups, which the page sorts, filters and pages itself, because only the
// page knows the rates. The route's parameters "sort" and "min_..." hold the user's choice.

import { h } from "../lib/dom.js";
import { approximate, count, plural, unknown } from "../lib/format.js";
import { linkWith, navigate, param } from "../lib/router.js";
import { field, input } from "./controls.js";
import { empty } from "./empty.js";
import { notice } from "./layout.js";
import { pageRange, pager, table } from "./table.js";

/**
 * A number by which rows are sorted and filtered.
 *
 * @template T
 * @typedef {object} Measure
 * @property {string} id
 * @property {string} label of its filter
 * @property {number} [unit] what 1 in the filter stands for
 * @property {(row: T) => number | null} value null if it is unknown
 */

/**
 * @template T
 * @typedef {import("./table.js").Column<T> & { sort?: string }} Column
 *   sort is "name" or the ID of a measure
 */

/** From this pause on, the table says how often it is refreshed. */
const notedPauseMs = 10_000;

/** @param {number | null} rate */
export function perSecond(rate) {
  return rate === null ? unknown : `${approximate(Math.round(rate * 100) / 100)}/s`;
}

/**
 * Returns the lower limit that the route sets for a measure, or 0.
 *
 * @param {Measure<any>} measure
 */
function minimum({ id, unit = 1 }) {
  return Math.max(0, Number(param(`min_${id}`)) || 0) * unit;
}

/** @param {Measure<any>[]} measures */
export function minimumFields(measures) {
  const fields = measures.map(({ id, label }) => {
    const name = `min_${id}`;
    const onchange = (/** @type {{ target: HTMLInputElement }} */ { target }) => {
      if (target.reportValidity()) navigate(linkWith({ [name]: target.value, page: null }));
    };
    const props = { type: "number", min: 0, step: "any", placeholder: "Any", onchange };
    return field(label, input(name, { ...props, value: param(name) }));
  });
  return h("div.minimums", {}, fields);
}

/**
 * @template T
 * @param {object} ranking
 * @param {import("../lib/lists.js").List<T>} ranking.list
 * @param {string} ranking.noun what a row is, in the singular
 * @param {(row: T) => string} ranking.key
 * @param {Measure<T>[]} ranking.measures
 * @param {(Column<T> | false)[]} ranking.columns
 * @param {string} [ranking.order] the default of "sort", in which a leading "-" means descending
 */
export function rankedTable({ list, noun, key, measures, columns, order = "name" }) {
  const ids = ["name", ...measures.map((m) => m.id)];
  const sort = ids.includes(param("sort").replace(/^-/, "")) ? param("sort") : order;
  const limits = measures.map((m) => ({ ...m, min: minimum(m) })).filter((m) => m.min > 0);
  // An unknown value passes, or an outage would hide the rows that it affects.
  const matching = list.rows.filter((row) => limits.every((m) => (m.value(row) ?? m.min) >= m.min));
  const unsure = matching.filter((row) => limits.some((m) => m.value(row) === null)).length;
  const { offset, limit } = pageRange();
  const page = sorted(matching, sort, measures).slice(offset, offset + limit);
  const rows = holdUnderFocus(page, list.rows, key);
  const notes = [
    list.hidden && `The ${noun}s that you may not describe are not listed or counted.`,
    unsure > 0 && `Includes ${plural(unsure, noun)} for which a filtered value is unknown.`,
    list.pauseMs >= notedPauseMs &&
      `Refreshes every ${Math.round(list.pauseMs / 1000)} s, to limit the load on the cluster.`,
    rows.length !== page.length || rows.some((row, i) => row !== page[i])
      ? "The rows keep their places while one has the focus."
      : false,
  ].filter(Boolean);
  return [
    list.total > list.rows.length &&
      notice(
        "warning",
        `Only the first ${count(list.rows.length)} of ${plural(list.total, noun)} by name are `,
        "sorted and filtered. Search to reach the others.",
      ),
    matching.length === 0 && rows.length === 0
      ? empty("search", `No matching ${noun}`, "Lower or clear the filters to see more.")
      : table(
          columns.map((column) => column && withSortButton(column, sort)),
          rows,
          key,
        ),
    pager(matching.length),
    notes.length > 0 && h("p.table-note", {}, notes.join(" ")),
  ];
}

/**
 * Unknown values come last in both directions, and equal ones stay in the order of their names.
 *
 * @template T
 * @param {T[]} rows in the order of their names
 * @param {string} sort
 * @param {Measure<T>[]} measures
 */
function sorted(rows, sort, measures) {
  const sign = sort.startsWith("-") ? -1 : 1;
  const value = measures.find((m) => m.id === sort.replace(/^-/, ""))?.value;
  if (!value) return sign < 0 ? rows.toReversed() : rows;
  return rows.toSorted((a, b) => {
    const [x, y] = [value(a), value(b)];
    return x === null || y === null ? Number(x === null) - Number(y === null) : sign * (x - y);
  });
}

/**
 * @template T
 * @param {Column<T>} column
 * @param {string} sort the current order
 * @returns {Column<T>}
 */
function withSortButton(column, sort) {
  const id = column.sort;
  if (!id) return column;
  const [first, second] = id === "name" ? [id, `-${id}`] : [`-${id}`, id];
  const onclick = () => navigate(linkWith({ sort: sort === first ? second : first, page: null }));
  return {
    ...column,
    head: h("button.sort", { type: "button", onclick }, column.title),
    sorted: sort === id ? "ascending" : sort === `-${id}` ? "descending" : "none",
  };
}

/** The route and the rows of the last drawing. A view has at most one such table. */
let drawn = { route: "", keys: /** @type {string[]} */ ([]) };

/**
 * Returns the rows of the last drawing, with their new values, while one of them has the focus. A
 * row that moved would lose the focus, and so would one that left the page.
 *
 * @template T
 * @param {T[]} page
 * @param {T[]} all
 * @param {(row: T) => string} key
 */
function holdUnderFocus(page, all, key) {
  let rows = page;
  if (drawn.route === location.hash && document.activeElement?.matches("thead:has(.sort) + * *")) {
    const current = new Map(all.map((row) => [key(row), row]));
    rows = drawn.keys.flatMap((k) => current.get(k) ?? []);
  }
  drawn = { route: location.hash, keys: rows.map(key) };
  return rows;
}
