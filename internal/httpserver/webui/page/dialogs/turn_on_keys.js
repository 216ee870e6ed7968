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
import { effectiveKeys } from "../lib/key_configs.js";

/** @param {import("../lib/schemas.js").Topic} described with dedup.by=none or header */
export function openTurnOnKeys(described) {
  const { topic, configs, partition_count } = described;
  const hasKeys = configs?.["dedup.by"] === "header";
  openDialog(
    (values) => {
      const set = chosenKeys(values, described);
      const after = effectiveKeys(described, set);
      return {
        title: hasKeys ? "Use the recommended settings" : "Turn on idempotency keys",
        action: hasKeys ? "Save" : "Turn on",
        body: [
          !hasKeys && transactionsWarning(topic),
          hasKeys ? recommendedSettings(after) : keyFields(values, after),
          keyWarnings(effectiveKeys(described), after, partition_count),
          h(
            "p.muted",
            {},
            hasKeys
              ? "The topic keeps the keys that it holds."
              : "From cluster version 6, the topic learns the keys of the records that it already holds.",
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
