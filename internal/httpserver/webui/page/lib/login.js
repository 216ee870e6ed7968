// @ts-check
// Logs the user in and out. The session is in a cookie that scripts cannot read.
//
// A document shows the data of only one principal. When that principal's login ends, the page is
// loaded again, so that no module has to forget what it holds. A note in the tab's storage tells
// the next document why it shows the login view.

import { APIError, get, onUnauthenticated, pageURL, send } from "./api.js";
import { redraw } from "./redraw.js";
import { use } from "./resources.js";

/**
 * @typedef {object} Login
 * @property {string} principal empty if the node needs a login
 * @property {string[] | null} groups
 * @property {boolean} logged_in whether the principal is that of a session, which can be ended
 * @property {boolean} password whether the node offers a login with a password
 * @property {boolean} single_sign_on whether the node offers single sign-on
 */

/** @typedef {{ tone: import("../components/layout.js").Tone, text: string }} Note */

const sessionURL = `${pageURL()}console/session`;
/** A renewed session can have other groups. */
const loginRefreshMs = 30_000;
const noteKey = "oncemq-login-note";
const routeKey = "oncemq-login-route";
const methodKey = "oncemq-login-method";

export const state = {
  /** @type {Note[] | null} Unless null, the login view is shown even if the node needs no login. */
  notes: null,
  /** Why the last attempt to log in or out has failed. */
  error: "",
  /** @type {"password" | "sign-on" | "callback" | "logout" | null} The request in flight. */
  busy: null,
  /** Whether the document is about to be replaced, and so shows nothing. */
  leaving: false,
};

/** @type {import("./resources.js").Resource<Login> | null} */
let resource = null;
/** The principal whose data this document has loaded, or "". */
let owner = "";
/** All tabs share the cookie, so each tells the others when it has changed. */
const otherTabs = new BroadcastChannel(sessionURL);

/** Takes over from the previous document or the identity provider. Call it before the first drawing. */
export function startLogin() {
  state.notes = JSON.parse(take(noteKey) ?? "null");
  onUnauthenticated(() => owner && sessionEnded());
  otherTabs.onmessage = () => leave(null);

  // The Back button can restore a document as it was, after its user has logged out in another.
  addEventListener("pagehide", () => {
    state.leaving = true;
    redraw();
  });
  addEventListener("pageshow", (event) => event.persisted && location.reload());

  const query = new URLSearchParams(location.search);
  if (query.has("code") || query.has("error")) finishSignOn(query);
}

/** Returns the node's view of the login, and whether the console may be drawn. */
export function useLogin() {
  // The response to an ended session's cookie removes it, and could remove the new one instead.
  if (state.busy === "callback") return { login: null, error: null, admitted: false };

  resource = use(sessionURL, owner ? loginRefreshMs : Infinity);
  const { data: login, error } = resource;
  if (owner && login && login.principal !== owner) sessionEnded();

  const admitted = Boolean(login?.principal) && !state.notes && !state.leaving;
  if (login && admitted) owner = login.principal;
  return { login, error, admitted };
}

/** Whether the user has come through the identity provider, and so has no password here. */
export function signedOn() {
  return (
    Boolean(resource?.data?.logged_in) && stored(() => localStorage.getItem(methodKey)) === "sso"
  );
}

/**
 * @param {string} user
 * @param {string} password
 */
export function logIn(user, password) {
  return attempt("password", () => createSession({ user, password }, "password"));
}

/** Goes to the identity provider, which returns to the page without its route. */
export function signOn() {
  return attempt("sign-on", async () => {
    const { url } = await send("POST", `${pageURL()}console/sso`, { redirect_uri: pageURL() });
    stored(() => sessionStorage.setItem(routeKey, location.hash));
    location.assign(url);
  });
}

/** @param {URLSearchParams} query the identity provider's response */
function finishSignOn(query) {
  const route = take(routeKey);
  history.replaceState(null, "", pageURL() + (route ?? location.hash));

  if (query.has("code")) {
    state.notes = [];
    const response = { code: query.get("code"), state: query.get("state") };
    attempt("callback", () => createSession(response, "sso"));
  } else if (route !== null) {
    // Any link can have these parameters, so only a tab that has started a sign-on shows their text.
    const reason = query.get("error_description") || query.get("error");
    state.notes = [];
    state.error = `The identity provider did not log you in: ${reason}`;
  }
}

/**
 * @param {object} credentials
 * @param {"password" | "sso"} method
 */
async function createSession(credentials, method) {
  await send("POST", sessionURL, credentials);
  stored(() => localStorage.setItem(methodKey, method));
  otherTabs.postMessage(null);

  /** @type {Login} */
  const login = await get(sessionURL, new AbortController().signal);
  if (!login.logged_in)
    throw new Error(
      "The login was accepted, but the browser has no session. Allow cookies for this site.",
    );

  resource?.set(login);
  state.notes = null;
}

export function logOut() {
  /** @type {Note[]} */
  const notes = [{ tone: "good", text: "You are logged out." }];
  if (signedOn()) {
    const text =
      "You are still logged in at your identity provider. On a shared computer, log out there too.";
    notes.push({ tone: "info", text });
  }

  return attempt("logout", async () => {
    try {
      await send("DELETE", sessionURL);
    } catch (error) {
      // With the node's own 503, the browser has lost the cookie all the same.
      if (!(error instanceof APIError && error.status === 503 && error.code)) throw error;
      notes.push({ tone: "warning", text: error.message });
    }
    otherTabs.postMessage(null);
    leave(notes);
  });
}

/** Shows the login view to a user whom the node admits without a login. */
export function showLogin() {
  leave([]);
}

/** Closes the login view, for a user whom the node already admits. */
export function skipLogin() {
  state.notes = null;
  state.error = "";
  redraw();
}

function sessionEnded() {
  // A logout makes the requests in flight fail, and has its own notes.
  if (state.busy === "logout") return;
  leave([{ tone: "info", text: "Your session has ended. Log in to continue." }]);
}

/** @param {Note[] | null} notes for the next document */
function leave(notes) {
  if (state.leaving) return;
  state.leaving = true;
  stored(() => sessionStorage.setItem(noteKey, JSON.stringify(notes)));
  redraw();
  location.reload();
}

/**
 * @param {NonNullable<typeof state.busy>} kind
 * @param {() => Promise<void>} request
 */
async function attempt(kind, request) {
  if (state.busy) return;
  state.busy = kind;
  state.error = "";
  redraw();

  try {
    await request();
  } catch (error) {
    state.error = /** @type {Error} */ (error).message;
  }
  state.busy = null;
  redraw();
}

/**
 * Returns an item of the tab's storage, and removes it.
 *
 * @param {string} key
 */
function take(key) {
  const value = stored(() => sessionStorage.getItem(key));
  stored(() => sessionStorage.removeItem(key));
  return value;
}

/**
 * Returns the result of an access to the storage, or null if the browser blocks storage.
 *
 * @template T
 * @param {() => T} access
 */
function stored(access) {
  try {
    return access();
  } catch {
    return null;
  }
}
