// @ts-check
// The section Access: the ACL mode, and tabs for denials, ACLs, users and quotas.

import { button, input } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { icon } from "../components/icon.js";
import { badge, card, muted, switcher } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { pageRange, pager, table } from "../components/table.js";
import { apiURL } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { bytes } from "../lib/format.js";
import { use } from "../lib/resources.js";
import { link, navigate, param } from "../lib/router.js";
import { name } from "../lib/text.js";
import { aclTable, principalLink } from "./acls.js";
import { denialsTab } from "./denials.js";

/** @typedef {{ mode: "off" | "audit" | "enforce", super_users?: string[] }} ACLMode */
/** @typedef {{ user: string, mechanisms: string[] }} User */
/** @typedef {{ entity: Record<string, string | null>, quotas: Record<string, number> }} Quotas */

/** A node reads a whole list for each page of it, and these lists rarely change. */
const listRefreshMs = 10_000;

const tabs = [
  { id: "", title: "Denials", draw: denialsTab },
  { id: "acls", title: "ACLs", draw: aclsTab },
  { id: "users", title: "Users", draw: usersTab },
  { id: "quotas", title: "Quotas", draw: quotasTab },
];

/** @type {Record<ACLMode["mode"], [import("../components/layout.js").Tone, string]>} */
const modes = {
  enforce: ["good", "An operation needs an ACL that allows it, and none that denies it."],
  audit: ["warning", "Everything is allowed, and what the ACLs would deny is listed."],
  off: ["warning", "Everything is allowed, whatever the ACLs say."],
};

/** @returns {import("../components/layout.js").View} */
export function accessView() {
  const tab = tabs.find((t) => t.id === param("tab")) ?? tabs[0];
  const links = tabs.map((t) => ({
    title: t.title,
    href: link(["access"], { tab: t.id, principal: param("principal") }),
    current: t === tab,
  }));
  /** @type {import("../lib/resources.js").Resource<ACLMode>} */
  const mode = use(apiURL(["acl-mode"]), listRefreshMs);
  return {
    title: "Access",
    actions: principalFilter(tab.id),
    body: [
      // The tab names the missing right.
      mode.error?.status !== 403 && card({ id: "acl-mode" }, loaded(mode, summary)),
      switcher("Access", links, "tabs"),
      h("div.stack", { key: tab.id }, tab.draw()),
    ],
  };
}

/** @param {string} tab */
function principalFilter(tab) {
  const show = (/** @type {string} */ principal) =>
    navigate(link(["access"], { tab, principal, probes: param("probes") }));
  const onsubmit = (/** @type {Event & { target: HTMLFormElement }} */ event) => {
    event.preventDefault();
    show(String(new FormData(event.target).get("principal")).trim());
  };
  const props = {
    type: "search",
    placeholder: "Filter by principal",
    "aria-label": "Principal",
    maxlength: 1000,
    value: param("principal"),
    oninput: (/** @type {{ target: HTMLInputElement }} */ { target }) => target.value || show(""),
  };
  return h(
    "form",
    { id: "principal-filter", role: "search", onsubmit },
    h("div.search", {}, icon("search"), input("principal", props)),
    button(null, "Filter", () => {}, { type: "submit" }),
  );
}

/** @param {ACLMode} data */
function summary({ mode, super_users = [] }) {
  const [tone, text] = modes[mode];
  return h(
    "dl.pairs",
    {},
    h("dt", {}, "ACL mode"),
    h("dd", {}, badge(tone, mode), " ", text),
    h("dt", {}, "Super users"),
    h(
      "dd",
      {},
      super_users.length === 0
        ? "None"
        : [super_users.map((p) => [principalLink(p), " "]), muted("(no ACL applies to them)")],
    ),
  );
}

/** @param {string} route */
function useList(route) {
  return use(apiURL([route], { principal: param("principal"), ...pageRange() }), listRefreshMs);
}

function aclsTab() {
  const note = param("principal") && "The ACLs of this principal, and those for everyone.";
  const example = "oncemq acl allow User:app --produce --topic payments";
  return card(
    { id: "acls", title: "ACLs", note },
    loaded(useList("acls"), ({ acls, total }) =>
      total === 0
        ? empty("lock", "No ACLs", "While ACLs are enforced, only super users need none.", example)
        : [aclTable(acls), pager(total)],
    ),
  );
}

function usersTab() {
  const others = "Clients with a token or a certificate need no user.";
  const title = param("principal") ? "No such user" : "No users";
  return card(
    { id: "users", title: "Users", note: "Those who log in with a password." },
    loaded(useList("users"), ({ users, total }) =>
      total === 0
        ? empty("key", title, others, "oncemq user create NAME")
        : [userTable(users), pager(total)],
    ),
  );
}

/** @param {User[]} users */
function userTable(users) {
  return table(
    [
      { title: "Principal", class: "wide", cell: (u) => principalLink(`User:${u.user}`) },
      { title: "Mechanisms", cell: (u) => u.mechanisms.map((m) => h("p", {}, m)) },
    ],
    users,
    (u) => u.user,
  );
}

function quotasTab() {
  const note = [
    "Rates on each node. A client above its quota is delayed, and the most specific quota applies.",
    param("principal") && " Defaults and quotas without a user can apply to this principal too.",
  ];
  const example = "oncemq quota set --user app producer_byte_rate=10MiB";
  return card(
    { id: "quotas", title: "Quotas", note },
    loaded(useList("quotas"), ({ quotas, total }) =>
      total === 0
        ? empty("pause", "No quotas", "No quota delays a client.", example)
        : [quotaTable(quotas), pager(total)],
    ),
  );
}

/** @param {Quotas[]} entities */
function quotaTable(entities) {
  /** @type {(key: string, rate: number) => string} */
  const format = (key, rate) => {
    if (key.endsWith("_byte_rate")) return `${bytes(rate)}/s`;
    return key === "request_percentage" ? `${rate}%` : `${rate}/s`;
  };
  return table(
    [
      {
        title: "Entity",
        class: "wide",
        cell: ({ entity }) =>
          Object.entries(entity)
            .reverse()
            .map(([type, value]) =>
              h(
                "p",
                {},
                muted(type),
                " ",
                value === null ? badge("neutral", "default") : name(value),
              ),
            ),
      },
      {
        title: "Quotas",
        cell: ({ quotas }) =>
          Object.entries(quotas).map(([key, rate]) =>
            h("p", {}, h("code", {}, key), " ", h("b", {}, format(key, rate))),
          ),
      },
    ],
    entities,
    ({ entity }) => JSON.stringify(entity),
  );
}
