// @ts-check
// The dialog that deletes a consumer group.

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
export function openDeleteGroup({ group, member_count, lag }) {
  openDialog(() => ({
    title: "Delete consumer group",
    action: "Delete",
    dangerous: true,
    body: [
      h(
        "p",
        {},
        "This deletes ",
        h("b", {}, name(group)),
        " and its committed offsets in all topics. It cannot be undone. No record is deleted.",
      ),
      h(
        "p",
        {},
        "A consumer that joins the group later starts where its ",
        h("code", {}, "auto.offset.reset"),
        " says. It either reads all records again, or skips ",
        lag ? `the lag of ${plural(lag, "record")} and ` : "",
        "all that is written until then.",
      ),
      notice(
        "warning",
        member_count
          ? `The group has ${plural(member_count, "member")}. Only an empty group can be deleted, so stop its consumers first.`
          : "A script that consumes over HTTP is not a member, so it may still use this group. By default it would then process all records again.",
      ),
    ],
    async submit() {
      await send("DELETE", groupURL(group, []));
      navigate(link(["groups"]));
      return ["Deleted group ", name(group), "."];
    },
  }));
}
