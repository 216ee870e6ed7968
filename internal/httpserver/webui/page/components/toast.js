// @ts-check
// A short confirmation of an action, which disappears by itself.

import { h } from "../lib/dom.js";
import { redraw } from "../lib/redraw.js";
import { icon } from "./icon.js";

const shownMs = 5000;

/** @type {import("../lib/dom.js").Content} */
let message = null;
let timer = 0;

/** @param {...import("../lib/dom.js").Content} text */
export function toast(...text) {
  message = text;
  clearTimeout(timer);
  timer = setTimeout(() => {
    message = null;
    redraw();
  }, shownMs);
  redraw();
}

/** The live region is always present, because screen readers announce only changes to it. */
export function toastRegion() {
  return h(
    "div",
    { id: "toast", role: "status" },
    message && h("p", {}, icon("good"), h("span", {}, message)),
  );
}
