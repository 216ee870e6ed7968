// @ts-check
// The dialog that resets a group's offsets. It commits the offsets of its preview, and not the
// position that they came from, which may have moved since.

import { button, field, input, select } from "../components/controls.js";
import { openDialog } from "../components/dialog.js";
import { notice } from "../components/layout.js";
import { table } from "../components/table.js";
import { groupURL, send } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { redraw } from "../lib/redraw.js";

/** @typedef {import("../components/dialog.js").Values} Values */
/** @typedef {import("../lib/schemas.js").Reset} Reset */
/** @typedef {{ values: Values, share: boolean, partitions: Reset[], shown: number }} Preview */

/** The preview shows this many more partitions at a time. */
const rowsStep = 100;
/** Without these limits, the field accepts a mistyped year such as 26 or 20266. */
const timeProps = {
  type: "datetime-local",
  step: 1,
  min: "1970-01-02T00:00",
  max: "9999-12-31T00:00",
};

/** @param {import("../views/group.js").Group} group */
export function openResetOffsets({ group, type, partitions, member_count }) {
  const share = type === "share";
  const url = groupURL(group, ["reset"]);
  const topics = [...new Set(partitions.map((p) => p.topic))];
  /** @type {Preview | null} */
  let last = null;
  openDialog(
    (values) => {
      const preview = last?.values === values ? last : null;
      return {
        title: "Reset offsets",
        action: preview ? `Commit ${plural(preview.partitions.length, "offset")}` : "Preview",
        dangerous: preview !== null,
        body: [
          member_count && !preview
            ? notice(
                "warning",
                "Stop the group's consumers first. A running one would overwrite the new offsets.",
              )
            : effectNotice(share),
          fields(values, topics),
        ],
        result: preview && previewTable(preview),
        async submit() {
          if (preview) return commit(url, preview);
          last = {
            values,
            share,
            partitions: (await send("POST", url, { ...request(values), share })).partitions,
            shown: rowsStep,
          };
        },
      };
    },
    { topic: topics[0] ?? "", to: "start" },
  );
}

/** @param {boolean} share */
function effectNotice(share) {
  if (share)
    return notice(
      "warning",
      "The group gets all records from the new offsets, even those that it has accepted. Waiting dead letters are not written.",
    );
  return notice(
    "info",
    "A script that consumes over HTTP is not a member, so it may still use this group. It would continue at the new offsets.",
  );
}

/**
 * @param {Values} values
 * @param {string[]} topics suggestions
 */
function fields(values, topics) {
  /** @type {[string, string][]} */
  const targets = [
    ["start", "The oldest record"],
    ["end", "The end, skipping all"],
    ["time", "A time"],
    ["offset", "An offset"],
  ];
  return h(
    "div.pair",
    {},
    field("Topic", input("topic", { required: true, value: values.topic, list: "group-topics" })),
    h(
      "datalist",
      { id: "group-topics" },
      topics.map((value) => h("option", { value })),
    ),
    field(
      "Partitions",
      input("partitions", {
        placeholder: "All",
        pattern: " *\\d+( *, *\\d+)* *",
        title: "Numbers, separated by commas",
      }),
    ),
    field("Reset to", select("to", targets)),
    values.to === "time" &&
      field(
        "Local time",
        input("time", { ...timeProps, required: true, value: values.time }),
      ),
    values.to === "offset" &&
      field(
        "Offset",
        input("offset", { type: "number", min: 0, required: true, value: values.offset }),
      ),
  );
}

/** @param {Values} values */
function request({ topic, partitions, to, time, offset }) {
  return {
    topic,
    partitions: partitions ? partitions.split(",").map(Number) : undefined,
    to: to === "time" ? `s@${Date.parse(time)}` : to === "offset" ? offset : to,
  };
}

/** @param {Preview} preview */
function previewTable(preview) {
  const { share, partitions, shown } = preview;
  const showMore = () => {
    preview.shown += rowsStep;
    redraw();
  };
  return h(
    "div.preview",
    {},
    table(
      [
        { title: "Partition", cell: (p) => p.partition },
        {
          title: share ? "Start offset" : "Committed",
          class: "number",
          cell: (p) => count(p.committed_offset),
        },
        { title: "New offset", class: "number", cell: (p) => h("b", {}, count(p.new_offset)) },
        { title: "Effect", cell: share ? shareEffect : effect },
      ],
      partitions.slice(0, shown),
      (p) => p.partition,
    ),
    partitions.length > shown &&
      button(null, `Show more (${count(partitions.length - shown)} left)`, showMore, {
        class: "small",
      }),
  );
}

/** @param {Reset} reset */
function effect({ committed_offset: before, new_offset: after }) {
  if (before === null) return "First commit";
  if (after === before) return "No change";
  return after < before ? `Reads ${count(before - after)} again` : `Skips ${count(after - before)}`;
}

/**
 * A share group can have finished records after its start offset, so the offsets give no counts.
 *
 * @param {Reset} reset
 */
function shareEffect({ committed_offset: before, new_offset: after }) {
  if (before === null) return "First start offset";
  if (after === before) return "Starts over here";
  return after < before ? `Goes back ${count(before - after)}` : `Skips ${count(after - before)}`;
}

/**
 * @param {string} url
 * @param {Preview} preview
 */
async function commit(url, { values, share, partitions }) {
  const offsets = partitions.map((p) => ({ partition: p.partition, offset: p.new_offset }));
  await send("POST", url, { topic: values.topic, offsets, share, execute: true });
  return `Committed ${plural(offsets.length, "offset")}.`;
}
