// @ts-check
// The dialog that creates a share group as a queue. It stays open if there is more to say.

import { field, input } from "../components/controls.js";
import { closeDialog, openDialog } from "../components/dialog.js";
import { notice } from "../components/layout.js";
import { apiURL, send } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { parsePairs } from "../lib/pairs.js";
import { link, navigate } from "../lib/router.js";
import { content, name } from "../lib/text.js";

/**
 * @typedef {object} Created
 * @property {string} group
 * @property {string[]} subscribe
 * @property {boolean} created
 * @property {Record<string, string>} kept
 * @property {string[]} [warnings]
 */

export function openCreateQueue() {
  /** @type {{ values: import("../components/dialog.js").Values, result: Created } | null} */
  let last = null;
  openDialog((values) => ({
    title: "Create queue",
    action: "Create",
    body: [
      h(
        "p",
        {},
        "A queue is a share group that starts with the oldest record, and makes 10 attempts at each within about 20 minutes. It keeps the records that fail, so that you can retry them.",
      ),
      field(
        "Group",
        input("group", { required: true, maxlength: 243, pattern: "[a-zA-Z0-9._\\-]+" }),
        "Letters, digits, dots, underscores and hyphens.",
      ),
      field("Topics", input("topics", { required: true, placeholder: "payments, refunds" }), [
        "They must exist. The workers must also subscribe to ",
        h("code", {}, name(`retry.${values.group || "GROUP"}`)),
        ", which is created with the dead-letter topic.",
      ]),
      h(
        "label.check",
        {},
        h("input", { type: "checkbox", name: "ordered" }),
        "Keep the records of each key in order. A failed record then holds up its key until you retry or skip it.",
      ),
      field(
        "Other settings",
        h("textarea", {
          name: "configs",
          rows: 2,
          spellcheck: "false",
          placeholder: "share.fetch.max.records=10",
        }),
        "One NAME=VALUE on each line.",
      ),
      h(
        "label.check",
        {},
        h("input", { type: "checkbox", name: "force" }),
        "Force it if dead letters exist without a retry topic. They then count as not retried.",
      ),
    ],
    result: last?.values === values && outcome(last.result),
    async submit() {
      last = null;
      const configs = parsePairs(values.configs, "Other settings").map(([n, v]) => [n, v.trim()]);
      /** @type {Created} */
      const result = await send("POST", apiURL(["groups"]), {
        group: values.group,
        share: true,
        ordered: Boolean(values.ordered),
        topics: values.topics.split(/[\s,]+/).filter(Boolean),
        configs: Object.fromEntries(configs),
        force: Boolean(values.force),
      });
      if (!result.created || result.warnings || Object.keys(result.kept).length > 0) {
        last = { values, result };
        return;
      }
      navigate(link(["groups", result.group]));
      return ["Created queue ", name(result.group), "."];
    },
  }));
}

/** @param {Created} result */
function outcome({ group, subscribe, created, kept, warnings = [] }) {
  const settings = Object.entries(kept).map(([setting, value]) => `${setting}=${value}`);
  return [
    notice(
      created ? "good" : "info",
      ["The group ", h("a", { href: link(["groups", group]), onclick: closeDialog }, name(group))],
      created ? " was created." : " existed already, and now has whatever it lacked.",
      [" Its workers must subscribe to ", name(subscribe.join(", ")), "."],
    ),
    settings.length > 0 && notice("warning", "It keeps ", name(settings.join(", ")), "."),
    warnings.map((warning) => notice("warning", content(warning))),
  ];
}
