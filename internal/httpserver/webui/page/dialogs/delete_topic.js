// @ts-check
// The dialog that deletes a topic.

import { field, input } from "../components/controls.js";
import { openDialog } from "../components/dialog.js";
import { notice } from "../components/layout.js";
import { apiURL, send } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { link, navigate } from "../lib/router.js";
import { name } from "../lib/text.js";

const offsetsTopic = "__consumer_offsets";
const conflictTopic = "__dedup_conflicts";

/**
 * The request has the topic's ID, so it spares a topic that was recreated while the dialog was open.
 *
 * @param {import("../lib/schemas.js").Topic} topic
 */
export function openDeleteTopic({ topic, topic_id, partition_count }) {
  openDialog((values) => ({
    title: "Delete topic",
    action: "Delete",
    dangerous: true,
    disabled: values.topic !== topic,
    body: [
      h(
        "p",
        {},
        "This deletes ",
        h("b", {}, name(topic)),
        ` and all records in its ${plural(partition_count, "partition")}. It cannot be undone.`,
      ),
      topic === offsetsTopic &&
        notice("warning", "This also deletes all consumer groups and share groups, with their offsets."),
      topic === conflictTopic &&
        notice("warning", "This deletes the conflicts of all topics."),
      field("Type the topic's name to confirm", input("topic")),
    ],
    async submit() {
      await send("DELETE", apiURL(["topics", topic], { topic_id }));
      navigate(link(["topics"]));
      return ["Deleted topic ", name(topic), "."];
    },
  }));
}
