// @ts-check
// What surrounds each view: the navigation, the heading, and the banners about failures.

import { button } from "../components/controls.js";
import { icon } from "../components/icon.js";
import { notice } from "../components/layout.js";
import { apiURL } from "../lib/api.js";
import { health, problemPersists, useSession } from "../lib/cluster.js";
import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { logOut, showLogin, state } from "../lib/login.js";
import { inUse } from "../lib/resources.js";
import { link } from "../lib/router.js";
import { content, name, sentence } from "../lib/text.js";
import { isDark, toggleTheme } from "../lib/theme.js";

/** @typedef {import("../lib/cluster.js").Shared} Shared */
/** @typedef {import("../lib/cluster.js").Session} Session */
/** @typedef {import("../lib/login.js").Login} Login */

/** @type {[section: string, title: string, icon: import("../components/icon.js").IconName][]} */
const sections = [
  ["", "Overview", "overview"],
  ["topics", "Topics", "topics"],
  ["groups", "Groups", "groups"],
  ["transactions", "Transactions", "transactions"],
  ["replicas", "Replicas", "moves"],
  ["access", "Access", "lock"],
  ["settings", "Settings", "settings"],
  ["checklist", "Checklist", "good"],
];

/**
 * @param {string} section the first segment of the route
 * @param {string} key identifies the view, so that no other inherits its fields
 * @param {import("../components/layout.js").View} view
 * @param {Shared} shared
 * @param {Login} login
 */
export function frame(section, key, view, shared, login) {
  const session = useSession();
  const skip = () => document.querySelector("h1")?.focus();
  const heading = h(
    "div",
    {},
    view.parent && h("a.parent", { href: view.parent.href }, icon("left"), view.parent.title),
    h("h1", { tabindex: -1 }, name(view.title)),
  );
  return [
    button(null, "Skip to content", skip, { class: "skip" }),
    sidebar(section, session, shared, login),
    h(
      "main",
      {},
      h("div", { id: "banner" }, logoutFailure(), banner(section, session, shared)),
      h(
        "div.view",
        { key },
        h("header", {}, heading, h("div.actions", {}, view.actions)),
        view.body,
      ),
    ),
  ];
}

/**
 * @param {string} current
 * @param {Session | null} session
 * @param {Shared} shared
 * @param {Login} login
 */
function sidebar(current, session, { cluster }, login) {
  const affected = (problemPersists() ? cluster.data?.affected : cluster.data?.moving) ?? 0;
  const shown = sections.filter(([section]) => section !== "transactions" || session?.transactions);
  const links = shown.map(([section, title, iconName]) =>
    h(
      "a",
      { href: link([section]), "aria-current": section === current && "page" },
      icon(iconName),
      title,
      section === "replicas" &&
        affected > 0 &&
        h("span.count", { title: "Affected partitions" }, count(affected)),
    ),
  );
  const theme = isDark() ? "Light theme" : "Dark theme";
  return h(
    "aside",
    {},
    h(
      "a.brand",
      { href: link([""]) },
      h("img", { src: "console/icon.svg", alt: "", width: 28, height: 28 }),
      "OnceMQ",
    ),
    h("nav", { "aria-label": "Sections" }, links),
    h(
      "div.tools",
      {},
      h(
        "a",
        { href: apiURL(["openapi.yaml"]), title: "HTTP API" },
        icon("code"),
        h("span", {}, "HTTP API"),
      ),
      h(
        "button",
        { id: "theme", title: theme, onclick: toggleTheme },
        icon(isDark() ? "sun" : "moon"),
        h("span", {}, theme),
      ),
      loginButton(login),
    ),
    h(
      "div.session",
      {},
      h("b", {}, name(login.principal)),
      groupList(login.groups ?? []),
      session && h("span.node", {}, `Node ${session.node} · ${session.version}`),
    ),
  );
}

/** @param {Login} login */
function loginButton({ logged_in, password, single_sign_on }) {
  if (!logged_in && !password && !single_sign_on) return null;
  const title = logged_in ? "Log out" : "Log in";
  return h(
    "button",
    { id: "login", title, onclick: logged_in ? logOut : showLogin },
    icon(logged_in ? "logout" : "login"),
    h("span", {}, title),
  );
}

/** @param {string[]} groups */
function groupList(groups) {
  if (groups.length === 0) return null;
  // A long list scrolls, also by keyboard.
  return h(
    "ul",
    { "aria-label": "Your groups", tabindex: 0 },
    groups.map((group) => h("li", {}, name(group))),
  );
}

function logoutFailure() {
  if (!state.error) return null;
  return notice("bad", h("b", {}, "You are still logged in."), " ", content(sentence(state.error)));
}

/**
 * @param {string} section
 * @param {Session | null} session
 * @param {Shared} shared
 */
function banner(section, session, { cluster }) {
  const statuses = inUse().map((resource) => resource.error?.status);
  // The node's own 401 leads to the login view, so this one is from a proxy.
  if (statuses.includes(401))
    return notice("bad", h("b", {}, "You are not logged in."), " Reload the page to log in.");
  if (statuses.includes(0)) {
    const node = session
      ? `Node ${session.node}, which serves this page,`
      : "The node that serves this page";
    return notice(
      "bad",
      h("b", {}, `${node} is unreachable.`),
      " The data below is stale. The page reconnects by itself, and any other node serves it too.",
    );
  }
  // The overview starts with the health.
  if (!cluster.data || !problemPersists() || section === "") return null;
  const { tone, title, text } = health(cluster.data);
  return tone !== "good" && notice(tone, h("b", {}, `${title}.`), " ", text);
}
