// @ts-check
// The recent denials and failed logins. The nodes explain them and write the commands.

import { copyButton, filterBox } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { badge, card, muted, notice } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { opener, pageRange, pager, table } from "../components/table.js";
import { apiURL } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count, dateTime } from "../lib/format.js";
import { use } from "../lib/resources.js";
import { link, param } from "../lib/router.js";
import { content, name } from "../lib/text.js";
import { principalLink, resource, rule } from "./acls.js";

/**
 * @typedef {object} Denial
 * @property {string} id
 * @property {string} principal
 * @property {string} address
 * @property {string} listener
 * @property {string} action
 * @property {string} [operation]
 * @property {string} [resource_type]
 * @property {string} name
 * @property {boolean} audit_only
 * @property {boolean} probe
 * @property {number} count
 * @property {number} first_ms
 * @property {number} last_ms
 * @property {string} reason
 * @property {string} explanation
 * @property {import("./acls.js").ACL[]} [deny_acls]
 * @property {boolean} needs_allow
 * @property {number[]} nodes
 * @property {{ purpose: string, command: string }[]} remedies
 */

/**
 * @typedef {object} DenialList
 * @property {Denial[]} denials
 * @property {number} total
 * @property {{ principal: string, denials: number }[]} principals
 * @property {boolean} truncated
 */

/** @type {Record<string, [import("../components/layout.js").Tone, string]>} */
const reasons = {
  deny_acl: ["bad", "DENY ACL"],
  no_allow_acl: ["warning", "No ALLOW ACL"],
  super_user_only: ["warning", "Super users only"],
  allowed_now: ["good", "Allowed now"],
  producer_id: ["bad", "Foreign producer ID"],
  login_failed: ["bad", "Login failed"],
};

const unnamed =
  "A failed login shows its name only if a user or an ACL has it, because it could be a password.";
const probes =
  "A probe is a lookup that the console and the commands also make on their own. The list of one principal includes its probes.";

export function denialsTab() {
  const filter = { principal: param("principal"), probes: param("probes") === "true" };
  return card(
    {
      id: "denials",
      title: "Recent denials",
      note: "The last 24 hours of each node since it started, with reasons by the current ACLs.",
      actions: !filter.principal && filterBox("probes", "Include probes"),
    },
    loaded(use(apiURL(["denials"], { ...filter, ...pageRange() })), list),
  );
}

/** @param {DenialList} data */
function list({ denials, total, principals, truncated }) {
  const dropped =
    "There were too many to keep, so the clients with the most have lost their oldest.";
  const showAll = h("a.button", { href: link(["access"]) }, "Show all principals");
  const none = param("principal")
    ? empty("good", "No recent denials of this principal", unnamed, undefined, showAll)
    : empty("good", "No recent denials", `Denials and failed logins appear here. ${probes}`);
  return [
    truncated && notice("info", dropped),
    principals.length > 1 &&
      h(
        "ul.principals.padded",
        { "aria-label": "Denied principals" },
        principals.map((p) =>
          h(
            "li",
            { key: p.principal },
            principalLink(p.principal),
            " ",
            badge("neutral", p.denials),
          ),
        ),
      ),
    total === 0 ? none : [denialTable(denials), pager(total)],
  ];
}

/** @param {number} ms */
const time = (ms) => dateTime(ms).slice(0, 19);

/** @param {Denial[]} denials */
function denialTable(denials) {
  const who = (/** @type {Denial} */ d) =>
    d.principal ? name(d.principal) : muted("Unknown name");
  return table(
    [
      {
        title: "Principal",
        class: "who",
        cell: (d) => opener(d.id, `Denial of ${d.principal || "an unknown name"}`, who(d)),
      },
      { title: "Attempt", cell: attempt },
      { title: "Reason", class: "optional", cell: badges },
      { title: "Count", class: "number optional", cell: (d) => count(d.count) },
      { title: "Last", class: "optional last", cell: (d) => time(d.last_ms) },
    ],
    denials,
    (d) => d.id,
    (d) => d.id === param("open") && detail(d),
  );
}

/** @param {Denial} d */
function attempt(d) {
  let text;
  if (d.operation) text = [`${d.operation} on `, resource(d.resource_type ?? "", d.name)];
  else if (d.reason === "login_failed") text = `Log in with ${d.action}`;
  else text = d.reason === "producer_id" ? `Use producer ID ${d.name}` : d.action;
  return [text, h("p.reason", {}, badges(d))];
}

/** @param {Denial} d */
function badges({ reason, audit_only, probe }) {
  return h(
    "span.badges",
    {},
    badge(...(reasons[reason] ?? ["bad", reason])),
    audit_only && badge("info", "Audit only"),
    probe && badge("neutral", "Probe"),
  );
}

/** @param {Denial} d */
function detail(d) {
  const denying = d.deny_acls ?? [];
  const acls = link(["access"], { tab: "acls", principal: d.principal });
  const why = h(
    "section",
    {},
    h("h3", {}, "Why"),
    h("p", {}, content(d.explanation.charAt(0).toUpperCase() + d.explanation.slice(1)), "."),
    denying.map((a) => h("p", {}, rule(a), " for ", name(a.principal))),
    denying.length > 0 && d.needs_allow && h("p", {}, "An ALLOW ACL is missing too."),
    d.audit_only && h("p", {}, "The attempt was allowed, because the ACL mode was audit."),
    d.probe && h("p.muted", {}, probes),
    !d.principal && h("p.muted", {}, unnamed),
    d.remedies.map(({ purpose, command }) =>
      h(
        "div",
        {},
        h("p.muted", {}, `${purpose}:`),
        h("div.command", {}, h("code", {}, command), copyButton("Copy", command)),
      ),
    ),
    d.needs_allow &&
      d.remedies.length === 0 &&
      h("p.muted", {}, "No command is shown, because it could not name exactly this resource."),
    d.principal && d.operation && h("p", {}, h("a", { href: acls }, "ACLs of this principal")),
  );
  const facts = [
    [d.reason === "login_failed" ? "Mechanism" : "Request", d.action],
    ["Address", d.address],
    ["Listener", d.listener],
    [d.nodes.length > 1 ? "Nodes" : "Node", d.nodes.join(", ")],
    ["Count", count(d.count)],
    ["First", time(d.first_ms)],
    ["Last", time(d.last_ms)],
  ].map(([label, value]) => [h("dt", {}, label), h("dd", {}, value)]);
  const details = h("section", {}, h("h3", {}, "Details"), h("dl.pairs", {}, facts));
  return h("div.record", {}, why, details);
}
