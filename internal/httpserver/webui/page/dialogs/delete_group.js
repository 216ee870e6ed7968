// @ts-check
// The dialog that deletes a consumer group or share group.

import { openDialog } from "../components/dialog.js";
import { notice } from "../components/layout.js";
import { groupURL, send } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { link, navigate } from "../lib/router.js";
import { name } from "../lib/text.js";

/**
 * The name need not be typed, as a topic's must, because it can have characters that no keyboard
 * has. The coordinator decides whether the group is empty, since members may leave meanwhile.
 *
 * @param {import("../views/group.js").Group} group
 */
export function openDeleteGroup({ group, type, member_count, lag, hidden_topics }) {
  const share = type === "share";
  openDialog(() => ({
    title: share ? "Delete share group" : "Delete consumer group",
    action: "Delete",
    dangerous: true,
    body: [
      h(
        "p",
        {},
        "This deletes ",
        h("b", {}, name(group)),
        share ? " and its delivery state" : " and its committed offsets",
        " in all topics. It cannot be undone. No record is deleted.",
      ),
      h(
        "p",
        {},
        "A consumer that joins the group later starts where its ",
        h("code", {}, share ? "share.auto.offset.reset" : "auto.offset.reset"),
        " says. It either reads all records again, or skips ",
        lag ? `the lag of ${plural(lag, "record")} and ` : "",
        "all that is written until then.",
        hidden_topics && " The group may also have a lag in topics that you may not describe.",
      ),
      member_count
        ? notice(
            "warning",
            `The group has ${plural(member_count, "member")}. Only an empty group can be deleted, so stop its consumers first.`,
          )
        : !share &&
          notice(
            "warning",
            "A script that consumes over HTTP is not a member, so it may still use this group. By default it would then process all records again.",
          ),
    ],
    async submit() {
      await send("DELETE", groupURL(group, []));
      navigate(link(["groups"]));
      return ["Deleted group ", name(group), "."];
    },
  }));
}
