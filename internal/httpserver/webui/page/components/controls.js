// @ts-check
// Buttons and form fields.

import { h } from "../lib/dom.js";
import { linkWith, navigate, param } from "../lib/router.js";
import { icon } from "./icon.js";
import { toast } from "./toast.js";

/** @typedef {import("../lib/dom.js").Content} Content */
/** @typedef {import("../lib/dom.js").Props} Props */

/**
 * @param {import("./icon.js").IconName | null} iconName
 * @param {Content} text
 * @param {() => void} onclick
 * @param {Props} [props]
 */
export function button(iconName, text, onclick, props) {
  return h(
    "button.button",
    { type: "button", onclick, ...props },
    iconName && icon(iconName),
    text,
  );
}

/**
 * @param {string} label
 * @param {string} text
 */
export function copyButton(label, text) {
  return button("copy", label, () => copy(text), { class: "small" });
}

/** @param {string} text */
async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    // The clipboard API is missing on a plain HTTP page that is not on loopback.
    const fill = (/** @type {ClipboardEvent} */ event) => {
      event.clipboardData?.setData("text/plain", text);
      event.preventDefault();
    };
    document.addEventListener("copy", fill);
    const copied = document.execCommand("copy");
    document.removeEventListener("copy", fill);
    if (!copied) return;
  }
  toast("Copied.");
}

/**
 * @param {string} label
 * @param {Content} control
 * @param {Content} [hint]
 */
export function field(label, control, hint) {
  return h("label.field", {}, h("span", {}, label), control, hint && h("small", {}, hint));
}

/**
 * @param {string} name
 * @param {Props} [props]
 */
export function input(name, props) {
  return h("input", {
    name,
    autocomplete: "off",
    autocapitalize: "off",
    spellcheck: "false",
    ...props,
  });
}

/**
 * @param {string} name
 * @param {[value: string, text: string][]} options
 * @param {Props} [props]
 */
export function select(name, options, props) {
  return h(
    "select",
    { name, ...props },
    options.map(([value, text]) => h("option", { value }, text)),
  );
}

const searchDelayMs = 200;
let searchTimer = 0;

/**
 * A field for the route's parameter "search".
 *
 * @param {string} label
 */
export function searchBox(label) {
  const oninput = (/** @type {{ target: HTMLInputElement }} */ { target }) => {
    clearTimeout(searchTimer);
    searchTimer = setTimeout(() => {
      if (target.isConnected)
        navigate(linkWith({ search: target.value, page: null }), { replace: true });
    }, searchDelayMs);
  };
  const props = {
    type: "search",
    placeholder: label,
    "aria-label": label,
    value: param("search"),
    oninput,
  };
  return h("div.search", {}, icon("search"), input("search", props));
}

/**
 * A checkbox for a parameter of the route.
 *
 * @param {string} name
 * @param {string} label
 */
export function filterBox(name, label) {
  const checked = param(name) === "true";
  const onchange = () => navigate(linkWith({ [name]: !checked, page: null }));
  return h("label.check", {}, h("input", { type: "checkbox", name, checked, onchange }), label);
}

/**
 * A field for the route's parameter "partition". A select would be too long for a large topic.
 *
 * @param {number | undefined} partitionCount
 * @param {(partition: string) => import("../lib/router.js").Params} changes the route's new parameters
 */
export function partitionBox(partitionCount, changes) {
  const onchange = (/** @type {{ target: HTMLInputElement }} */ { target }) => {
    if (target.reportValidity()) navigate(linkWith(changes(target.value)));
  };
  const max = partitionCount && partitionCount - 1;
  const props = {
    type: "number",
    min: 0,
    max,
    placeholder: "All",
    value: param("partition"),
    onchange,
  };
  return field("Partition", input("partition", props));
}
