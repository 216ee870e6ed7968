// @ts-check
// Tables, and paging by the route's parameters.

import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { linkWith, navigate, param } from "../lib/router.js";
import { input } from "./controls.js";
import { icon } from "./icon.js";

/** @typedef {import("../lib/dom.js").Content} Content */

/**
 * @template T
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: T) => Content} cell
 * @property {string} [class] "number" aligns right, and "optional" is hidden on a phone
 * @property {string} [hint]
 * @property {Content} [head] shown in place of the title
 * @property {"ascending" | "descending" | "none"} [sorted]
 */

export const pageSize = 50;

/**
 * @template T
 * @param {(Column<T> | false)[]} allColumns
 * @param {T[]} rows
 * @param {(row: T) => string | number} key identifies a row across refreshes
 * @param {(row: T) => Content} [detail] content for a line below a row
 */
export function table(allColumns, rows, key, detail) {
  const columns = allColumns.filter((column) => column !== false);
  const head = columns.map((c) =>
    h(
      "th",
      { scope: "col", class: c.class, title: c.hint, "aria-sort": c.sorted },
      c.head ?? c.title,
    ),
  );
  const body = rows.map((row) => {
    const more = detail?.(row);
    const cells = columns.map((c) => h("td", { class: c.class }, c.cell(row)));
    return [
      h("tr", { key: `row ${key(row)}`, class: more && "expanded" }, cells),
      more
        ? h("tr.detail", { key: `detail ${key(row)}` }, h("td", { colspan: columns.length }, more))
        : [],
    ];
  });
  return h(
    "div.table",
    {},
    h("table", {}, h("thead", {}, h("tr", {}, head)), h("tbody", {}, body)),
  );
}

/**
 * A button that opens or closes a row's detail, by the route's parameter "open".
 *
 * @param {string} id
 * @param {string} label
 * @param {Content} text
 */
export function opener(id, label, text) {
  const expanded = id === param("open");
  const onclick = () => navigate(linkWith({ open: !expanded && id }), { replace: true });
  return h(
    "button.opener",
    { onclick, "aria-expanded": String(expanded), "aria-label": label },
    icon("right"),
    text,
  );
}

/** @param {string} name of the parameter */
function currentPage(name) {
  return /^[1-9]\d{0,6}$/.test(param(name)) ? Number(param(name)) : 1;
}

/** Returns the API's parameters for the current page. */
export function pageRange(name = "page") {
  return { offset: (currentPage(name) - 1) * pageSize, limit: pageSize };
}

/**
 * Links to the other pages, or nothing if there are none.
 *
 * @param {number} total rows on all pages
 */
export function pager(total, name = "page") {
  const page = currentPage(name);
  const pages = Math.max(1, Math.ceil(total / pageSize));
  if (pages === 1 && page === 1) return null;

  const href = (/** @type {number} */ n) => linkWith({ [name]: n > 1 && n });
  /** @type {(label: string, side: "left" | "right", n: number) => Content} */
  const step = (label, side, n) => {
    // The link stays at either end, so that it keeps the focus.
    const target = Math.min(Math.max(n, 1), pages);
    const props = {
      href: href(target),
      "aria-label": label,
      "aria-disabled": target === page && "true",
    };
    return h("a.button.small", props, icon(side));
  };
  const onchange = (/** @type {{ target: HTMLInputElement }} */ { target }) => {
    if (target.reportValidity()) navigate(href(target.valueAsNumber));
  };
  const first = (page - 1) * pageSize + 1;
  const range =
    page > pages ? "None" : `${count(first)}–${count(Math.min(total, page * pageSize))}`;
  const number = input(name, {
    type: "number",
    required: true,
    min: 1,
    max: pages,
    value: page,
    onchange,
  });
  return h(
    "nav.pager",
    { "aria-label": "Pages" },
    h("span.range", {}, `${range} of ${count(total)}`),
    step("Previous page", "left", page - 1),
    h("label", {}, "Page ", number, ` of ${count(pages)}`),
    step("Next page", "right", page + 1),
  );
}
