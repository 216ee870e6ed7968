// @ts-check
// The page's modal dialog, which holds one form at a time.

import { APIError } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { redraw } from "../lib/redraw.js";
import { reloadAll } from "../lib/resources.js";
import { button } from "./controls.js";
import { notice } from "./layout.js";
import { errorText } from "./loaded.js";
import { toast } from "./toast.js";

/** @typedef {import("../lib/dom.js").Content} Content */
/**
 * The text of the form's fields, by name. Each edit makes a new object, so a form can tell whether
 * a result still belongs to its fields.
 *
 * @typedef {Record<string, string>} Values
 */

/**
 * @typedef {object} Form
 * @property {Content} title
 * @property {Content} body
 * @property {Content} [result] shown below the fields
 * @property {string} action the text of the submit button
 * @property {boolean} [dangerous]
 * @property {boolean} [disabled]
 * @property {() => Promise<Content | void>} submit Returns a confirmation, which closes the
 *   dialog, or nothing to keep it open. The dialog shows the error that it throws.
 */

/** @typedef {{ draw: (values: Values) => Form, values: Values, busy: boolean, error: Error | null }} Open */

/** @type {Open | null} */
let open = null;

/**
 * Opens the dialog.
 *
 * @param {(values: Values) => Form} draw called for each drawing
 * @param {Values} [values] those of the fields that do not start empty
 */
export function openDialog(draw, values = {}) {
  open = { draw, values, busy: false, error: null };
  redraw();
}

export function closeDialog() {
  open = null;
  redraw();
}

/** Describes the dialog. Call syncDialog once the document has been updated. */
export function dialog() {
  // The close event comes in a later task, by which time another form may have been opened.
  const onclose = (/** @type {{ target: HTMLDialogElement }} */ { target }) =>
    target.open || closeDialog();
  // Escape sends cancel at once. A drawing before the close event would otherwise reopen the dialog.
  const props = { "aria-labelledby": "dialog-title", onclose, oncancel: closeDialog };
  return h("dialog", props, open && form(open));
}

export function syncDialog() {
  const element = /** @type {HTMLDialogElement} */ (document.querySelector("dialog"));
  if (open && !element.open) element.showModal();
  if (!open && element.open) element.close();
}

/** @param {Open} state */
function form(state) {
  const { title, body, result, action, dangerous, disabled, submit } = state.draw(state.values);
  const oninput = (/** @type {{ target: HTMLInputElement }} */ { target }) => {
    const value = target.type === "checkbox" && !target.checked ? "" : target.value;
    if (value === state.values[target.name]) return;
    state.values = { ...state.values, [target.name]: value };
    state.error = null;
    redraw();
  };
  const onsubmit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    if (!state.busy && !disabled) run(state, submit);
  };
  // A double click or a held Enter key must not also confirm the form's next step.
  const onclick = (/** @type {MouseEvent} */ event) => event.detail < 2;
  const onkeydown = (/** @type {KeyboardEvent} */ event) =>
    !(event.repeat && event.key === "Enter");
  // A button with the attribute disabled would lose the focus.
  const submitProps = {
    onclick,
    class: dangerous ? "danger" : "primary",
    "aria-disabled": (state.busy || disabled) && "true",
  };
  const { error } = state;
  const uncertain =
    error instanceof APIError &&
    error.outcomeUnknown &&
    " The request may still have taken effect.";
  return h(
    "form",
    { oninput, onchange: oninput, onsubmit, onkeydown, "aria-busy": state.busy && "true" },
    h("h2", { id: "dialog-title" }, title),
    h("div.fields", {}, body),
    h(
      "div.result",
      { "aria-live": "polite" },
      result,
      error && notice("bad", errorText(error), uncertain),
    ),
    h("footer", {}, button(null, "Close", closeDialog), h("button.button", submitProps, action)),
  );
}

/**
 * @param {Open} state
 * @param {Form["submit"]} submit
 */
async function run(state, submit) {
  [state.busy, state.error] = [true, null];
  redraw();
  try {
    const confirmation = await submit();
    if (confirmation) {
      toast(confirmation);
      if (open === state) closeDialog();
    }
  } catch (error) {
    state.error = /** @type {Error} */ (error);
    open ??= state; // a failure must not go unseen because the dialog was closed meanwhile
  }
  state.busy = false;
  reloadAll();
  redraw();
  // On a small screen the result is below the fields.
  requestAnimationFrame(() => document.querySelector("dialog .result")?.scrollIntoView());
}
