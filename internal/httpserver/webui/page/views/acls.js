// @ts-check
// ACLs, principals and resources, as the tabs of the section Access show them.

import { badge, muted } from "../components/layout.js";
import { table } from "../components/table.js";
import { h } from "../lib/dom.js";
import { link } from "../lib/router.js";
import { name } from "../lib/text.js";

/**
 * @typedef {object} ACL
 * @property {string} principal
 * @property {"ALLOW" | "DENY"} permission
 * @property {string} operation
 * @property {string} resource_type
 * @property {"LITERAL" | "PREFIXED"} pattern_type
 * @property {string} name
 * @property {string} host
 */

/**
 * A link to the denials of a principal.
 *
 * @param {string} principal
 */
export function principalLink(principal) {
  return h("a", { href: link(["access"], { principal }) }, name(principal));
}

/**
 * @param {string} type such as "TOPIC"
 * @param {string} resourceName
 * @param {ACL["pattern_type"]} [pattern] is absent for a resource that a client has named
 */
export function resource(type, resourceName, pattern) {
  if (type === "CLUSTER") return "the cluster";
  const kind = type.toLowerCase().replace("_id", " ID").replace("_", " ");
  if (pattern === "PREFIXED") return [`${kind}s with prefix `, h("b", {}, name(resourceName))];
  if (pattern && resourceName === "*") return `all ${kind}s`;
  return [`${kind} `, h("b", {}, name(resourceName))];
}

/** @param {ACL} acl */
export function rule({ permission, operation, resource_type, name: named, pattern_type, host }) {
  return [
    badge(permission === "DENY" ? "bad" : "good", permission),
    ` ${operation} on `,
    resource(resource_type, named, pattern_type),
    host !== "*" && muted([" from ", name(host)]),
  ];
}

/** @param {ACL[]} acls */
export function aclTable(acls) {
  return table(
    [
      { title: "Principal", class: "wide", cell: (a) => principalLink(a.principal) },
      { title: "Rule", cell: rule },
    ],
    acls,
    (a) => JSON.stringify(a),
  );
}
