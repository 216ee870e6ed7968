// @ts-check
// The findings of `oncemq cluster check`.

import { copyButton, field, input } from "../components/controls.js";
import { icon } from "../components/icon.js";
import { badge, card, muted, notice } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { table } from "../components/table.js";
import { apiURL } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count, plural, timeOfDay } from "../lib/format.js";
import { use } from "../lib/resources.js";
import { link, linkWith, navigate, param } from "../lib/router.js";
import { content, name } from "../lib/text.js";

/**
 * @typedef {object} Finding
 * @property {"cluster" | "node" | "topic" | "group"} kind
 * @property {string} name
 * @property {string} problem
 * @property {string} risk
 * @property {string} fix
 * @property {string} [command]
 */
/**
 * @typedef {object} Check
 * @property {string} check
 * @property {"ok" | "failed" | "not_checked" | "skipped"} status
 * @property {string} scope
 * @property {number} skipped_topics
 * @property {Finding[]} findings
 * @property {number} total
 * @property {string[]} not_checked
 */

const findingsShown = 20;

/** The form's fields, each of which is a parameter of both the route and the API. */
const fields = [
  ["payment_topics", "Payment topics", "None"],
  ["topics", "Other topics to check", "All"],
  ["exclude_topics", "Topics to leave out", "None"],
  ["skip", "Checks to skip", "None"],
];

/** @returns {import("../components/layout.js").View} */
export function checklistView() {
  const params = Object.fromEntries(fields.map(([key]) => [key, param(key)]));
  // A check asks about every topic, so it runs only on request.
  const checks = use(apiURL(["cluster", "check"], { ...params, limit: findingsShown }), Infinity);

  const onsubmit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const entered = fields.map(([key]) => [key, String(form.get(key)).trim()]);
    if (entered.every(([key, value]) => value === params[key])) checks.reload();
    else navigate(linkWith(Object.fromEntries(entered)));
  };
  const form = h(
    "form.toolbar.padded",
    { onsubmit },
    fields.map(([key, label, placeholder]) =>
      field(label, input(key, { value: params[key], placeholder })),
    ),
    h("button.button.primary", {}, icon("refresh"), "Check again"),
  );

  const note =
    "Payment topics must have idempotency keys. Give topics as regular expressions, separated by commas.";
  return {
    title: "Checklist",
    body: [
      card({ id: "selection", title: "Before production", note }, form),
      card(
        { id: "checklist" },
        loaded(checks, (data) => results(data.checks, checks.loadedAt)),
      ),
    ],
  };
}

/**
 * @param {Check[]} checks
 * @param {number} checkedAt
 */
function results(checks, checkedAt) {
  return [
    verdict(checks, checkedAt),
    table(
      [
        { title: "Check", cell: (c) => h("code", {}, c.check) },
        { title: "Result", cell: result },
        { title: "Scope", cell: (c) => muted(c.scope) },
      ],
      checks,
      (c) => c.check,
      (c) => (c.total > 0 || c.not_checked.length > 0) && details(c),
    ),
  ];
}

/**
 * @param {Check[]} checks
 * @param {number} checkedAt
 */
function verdict(checks, checkedAt) {
  const findings = checks.reduce((sum, c) => sum + c.total, 0);
  const incomplete = checks.filter((c) => c.not_checked.length > 0).length;
  const skipped = checks.filter((c) => c.status === "skipped").length;
  const skippedTopics = Math.max(...checks.map((c) => c.skipped_topics));
  const sentences = [
    findings === 0 && incomplete === 0 && "No findings.",
    findings > 0 && `${plural(findings, "finding")}.`,
    incomplete > 0 && `${plural(incomplete, "check")} could not be completed.`,
    skipped > 0 && `Skipped ${plural(skipped, "check")}.`,
    skippedTopics > 0 && `Skipped ${plural(skippedTopics, "topic")}.`,
  ];
  return notice(
    findings > 0 || incomplete > 0 ? "warning" : "good",
    h("p", {}, sentences.filter(Boolean).join(" ")),
    h(
      "small",
      {},
      [`Checked at ${timeOfDay(checkedAt)}. `, h("code", {}, "oncemq cluster check")],
      " makes the same checks, and docs/production.md lists what you must check yourself.",
    ),
  );
}

/** @param {Check} check */
function result({ status, total }) {
  if (status === "failed") return badge("bad", plural(total, "finding"));
  if (status === "not_checked") return badge("warning", "Not checked");
  return status === "ok" ? badge("good", "OK") : badge("neutral", "Skipped");
}

/**
 * Shows each risk and fix once, followed by the subjects that share them.
 *
 * @param {Check} check
 */
function details({ findings, total, not_checked }) {
  /** @type {Map<string, Finding[]>} */
  const groups = new Map();
  for (const f of findings) groups.set(f.risk + f.fix, [...(groups.get(f.risk + f.fix) ?? []), f]);
  const more = total - findings.length;
  return h(
    "div.findings",
    {},
    [...groups.values()].map((alike) =>
      h(
        "div",
        {},
        h("p", {}, h("b", {}, alike[0].risk)),
        h("p", {}, withCode(alike[0].fix)),
        h("ul", {}, alike.map(finding)),
      ),
    ),
    more > 0 &&
      h("p.muted", {}, withCode(`\`oncemq cluster check --json\` lists ${count(more)} more.`)),
    not_checked.map((reason) =>
      h("p.not-checked", {}, h("b", {}, "Not checked: "), content(reason)),
    ),
  );
}

/** @param {Finding} finding */
function finding({ kind, name: subject, problem, command }) {
  const linked = kind === "topic" || kind === "group";
  return h(
    "li",
    {},
    h(
      "p",
      {},
      kind[0].toUpperCase() + kind.slice(1),
      kind !== "cluster" && " ",
      linked ? h("a", { href: link([`${kind}s`, subject]) }, name(subject)) : subject,
      [": ", content(problem)],
    ),
    command && h("div.command", {}, h("code", {}, name(command)), copyButton("Copy", command)),
  );
}

/**
 * Shows the parts of a sentence that are in backticks as code.
 *
 * @param {string} text
 */
function withCode(text) {
  return text.split("`").map((part, i) => (i % 2 ? h("code", {}, part) : part));
}
