// @ts-check
// The dialog that turns on a topic's idempotency keys, or gives them the recommended settings.

import { openDialog } from "../components/dialog.js";
import {
  chosenKeys,
  keyFields,
  keyWarnings,
  recommendedSettings,
} from "../components/key_settings.js";
import { transactionsWarning } from "../components/transactional_writers.js";
import { apiURL, send } from "../lib/api.js";
import { h } from "../lib/dom.js";

/** @param {import("../lib/schemas.js").Topic} topic with dedup.by=none or header */
export function openTurnOnKeys({ topic, configs, partition_count }) {
  const hasKeys = configs?.["dedup.by"] === "header";
  openDialog(
    (values) => {
      const set = chosenKeys(values, configs ?? {});
      const after = { ...configs, ...set };
      return {
        title: hasKeys ? "Use the recommended settings" : "Turn on idempotency keys",
        action: hasKeys ? "Save" : "Turn on",
        body: [
          !hasKeys && transactionsWarning(topic),
          hasKeys ? recommendedSettings(after) : keyFields(values, after),
          keyWarnings(configs ?? {}, after, partition_count),
          h(
            "p.muted",
            {},
            hasKeys
              ? "The topic keeps the keys that it holds."
              : "Records that the topic already holds are not known as duplicates.",
          ),
        ],
        async submit() {
          await send("PATCH", apiURL(["topics", topic, "configs"]), { set });
          return hasKeys ? "Changed the settings." : "Turned on idempotency keys.";
        },
      };
    },
    { recommended: "on", by: "header" },
  );
}
