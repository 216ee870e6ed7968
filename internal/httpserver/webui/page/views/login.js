// @ts-check
// The page for a user who is not logged in, or whom the node cannot serve.

import { button, field, input } from "../components/controls.js";
import { notice } from "../components/layout.js";
import { h } from "../lib/dom.js";
import { logIn, signOn, skipLogin, state } from "../lib/login.js";
import { content, name, sentence } from "../lib/text.js";

/** @typedef {import("../lib/login.js").Login} Login */

/**
 * @param {Login | null} login
 * @param {import("../lib/api.js").APIError | null} error why login is missing
 */
export function loginView(login, error) {
  if (state.busy === "callback") return h("main.login.loading", { role: "status" }, "Logging in…");
  if (!login && !error) return null;

  const logo = h("img", { src: "console/icon.svg", alt: "", width: 36, height: 36 });
  return h(
    "main.login",
    { key: "login" },
    h(
      "section.card.stack",
      { "aria-busy": state.busy && "true" },
      h("h1", { tabindex: -1 }, logo, login ? "Log in to OnceMQ" : "OnceMQ"),
      login ? choices(login) : error && unavailable(error),
    ),
  );
}

/** @param {import("../lib/api.js").APIError} error */
function unavailable({ message, retriable }) {
  if (!retriable) return notice("bad", content(sentence(message)));
  return notice("warning", content(sentence(message)), " The page reconnects by itself.");
}

/** @param {Login} login */
function choices({ principal, password, single_sign_on }) {
  // A button with the attribute disabled would lose the focus.
  const disabled = { "aria-disabled": state.busy && "true" };
  const notes = state.error ? [] : (state.notes ?? []);
  const skip =
    principal === "User:ANONYMOUS" ? "Continue without a login" : ["Continue as ", name(principal)];
  return [
    h(
      "div.stack",
      { id: "login-notes" },
      notes.map(({ tone, text }) => notice(tone, content(sentence(text)))),
      state.error && notice("bad", content(sentence(state.error))),
    ),
    single_sign_on &&
      button("key", "Log in with single sign-on", signOn, {
        class: "primary",
        "aria-describedby": "login-notes",
        ...disabled,
      }),
    single_sign_on && password && h("p.or", {}, "or with a password"),
    password && passwordForm({ class: !single_sign_on && "primary", ...disabled }),
    principal && button(null, h("span", {}, skip), skipLogin),
    !principal &&
      !password &&
      !single_sign_on &&
      notice(
        "warning",
        "This node needs a login, but offers neither passwords nor single sign-on.",
      ),
  ];
}

/** @param {import("../lib/dom.js").Props} submitProps */
function passwordForm(submitProps) {
  const onsubmit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const { user, password } = /** @type {HTMLFormElement} */ (event.target);
    await logIn(user.value, password.value);

    // After a failure, typing replaces the password.
    if (!password.isConnected) return;
    password.focus();
    password.select();
  };

  const described = { required: true, "aria-describedby": "login-notes" };
  return h(
    "form.stack",
    { method: "post", onsubmit },
    field("User", input("user", { id: "user", autocomplete: "username", ...described })),
    field(
      "Password",
      input("password", {
        id: "password",
        type: "password",
        autocomplete: "current-password",
        ...described,
      }),
    ),
    h("button.button", submitProps, "Log in"),
  );
}
