// @ts-check
// The dialog that stops or restarts the deliveries to a share group.

import { openDialog } from "../components/dialog.js";
import { groupURL, send } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { name } from "../lib/text.js";

/** @param {string} group */
export function openPause(group) {
  openDialog(() => ({
    title: "Pause the queue",
    action: "Pause",
    body: [
      h(
        "p",
        {},
        ["The workers of ", h("b", {}, name(group)), " get no further record until you resume it. "],
        "They can finish the records that they have, and the others use up no attempts.",
      ),
      h("p", {}, "Producers continue, and retention does not wait for a paused queue."),
    ],
    async submit() {
      /** @type {{ locked: number | null }} */
      const { locked } = await send("POST", groupURL(group, ["pause"]));
      const left = locked ? ` Its workers still have ${plural(locked, "record")}.` : "";
      return ["Paused ", name(group), ".", left];
    },
  }));
}

/** @param {string} group */
export function openResume(group) {
  openDialog(() => ({
    title: "Resume the queue",
    action: "Resume",
    body: h(
      "p",
      {},
      ["The workers of ", h("b", {}, name(group)), " get records again. "],
      "Those whose delays have ended during the pause are delivered at once.",
    ),
    async submit() {
      await send("POST", groupURL(group, ["resume"]));
      return ["Resumed ", name(group), "."];
    },
  }));
}
