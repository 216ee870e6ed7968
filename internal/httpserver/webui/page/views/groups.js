// @ts-check
// The list of consumer groups.

import { searchBox } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { badge, card } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { pageRange, pager, table } from "../components/table.js";
import { apiURL } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { use } from "../lib/resources.js";
import { link, param } from "../lib/router.js";
import { name } from "../lib/text.js";

/** @returns {import("../components/layout.js").View} */
export function groupsView() {
  const groups = use(apiURL(["groups"], { search: param("search"), ...pageRange() }));
  return {
    title: "Consumer groups",
    body: card(
      { id: "groups", actions: searchBox("Search groups") },
      loaded(groups, "DESCRIBE on groups", list),
    ),
  };
}

/** @param {{ groups: import("../lib/schemas.js").ListedGroup[], total: number }} data */
function list({ groups, total }) {
  if (total === 0 && param("search"))
    return empty("search", "No matching group", ["No name contains ", name(param("search")), "."]);
  if (total === 0) {
    const text =
      "A group appears when a consumer joins it or commits an offset. Groups that your user may not describe are not listed.";
    return empty(
      "groups",
      "No consumer groups yet",
      text,
      "oncemq consume payments --group billing",
    );
  }
  return [
    table(
      [
        {
          title: "Group",
          class: "wide",
          cell: (g) => h("a", { href: link(["groups", g.group]) }, name(g.group)),
        },
        { title: "State", cell: (g) => groupState(g.state) },
        { title: "Protocol", class: "optional", cell: (g) => g.type },
        { title: "Members", class: "number", cell: (g) => count(g.member_count) },
        {
          title: "Lag",
          class: "number",
          hint: "Offsets that the group has yet to read",
          cell: groupLag,
        },
      ],
      groups,
      (g) => g.group,
    ),
    pager(total),
  ];
}

/** @param {string} state */
export function groupState(state) {
  return badge(state === "Stable" ? "good" : state === "Empty" ? "neutral" : "warning", state);
}

/** @param {{ lag: number | null, missed: number | null }} position of a group or in one partition */
export function groupLag({ lag, missed }) {
  if (!missed) return count(lag);
  const title = "Offsets that were deleted before the group committed them";
  return [count(lag), " ", h("span", { title }, badge("warning", [count(missed), " missed"]))];
}
