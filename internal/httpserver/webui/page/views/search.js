// @ts-check
// A topic's tab that searches its records: the form, the progress and the matches.

import { button } from "../components/controls.js";
import { empty } from "../components/empty.js";
import { icon } from "../components/icon.js";
import { card } from "../components/layout.js";
import { errorText, notAllowed } from "../components/loaded.js";
import { h } from "../lib/dom.js";
import { bytes, count, plural } from "../lib/format.js";
import { param } from "../lib/router.js";
import { matchesMax, useSearch } from "../lib/search.js";
import { content } from "../lib/text.js";
import { recordTable, rowID } from "./records.js";
import { searchForm } from "./search_form.js";

/** @typedef {import("../lib/search.js").Search} Search */
/** @typedef {import("../lib/dom.js").Content} Content */

/**
 * @param {string} name
 * @param {import("./topic.js").TopicResource} topic
 */
export function searchTab(name, topic) {
  const search = useSearch(name);
  const denied = search?.error?.code.endsWith("AUTHORIZATION_FAILED") && search.error;
  return [
    card(
      {
        id: "search",
        title: "Search records",
        note: "A match meets every condition that you give.",
      },
      searchForm(name, topic.data?.partition_count),
    ),
    // The live region is always present, because screen readers announce only changes to it.
    h(
      "section",
      { id: "records", class: search && "card" },
      h(
        "div.outcome",
        {},
        h("div", { role: "status" }, search && (denied ? notAllowed(denied) : verdict(search))),
        search && !denied && [actions(search), progress(search)],
      ),
      search && search.matches.length > 0 && matchTable(name, search),
    ),
  ];
}

/**
 * New matches are inserted between the rows, which keeps the focus. They would push an open record
 * away, so they wait until it is closed.
 *
 * @param {string} topic
 * @param {Search} search
 */
function matchTable(topic, search) {
  if (!search.listed.some((r) => rowID(r) === param("open")))
    search.listed = search.matches.toSorted((a, b) => a.ts - b.ts);
  const waiting = search.matches.length - search.listed.length;
  return [
    recordTable(topic, search.listed),
    h(
      "p.table-note",
      {},
      "Oldest first.",
      waiting > 0 && ` Close the record to list ${plural(waiting, "more match", "more matches")}.`,
    ),
  ];
}

/**
 * Says how the search has ended. The text has no running counts, since each change is announced.
 *
 * @param {Search} search
 */
function verdict(search) {
  const { state, matches, dropped, error } = search;
  const found = dropped + matches.length;
  const number = found === 0 ? "no match" : plural(found, "match", "matches");
  const omissions = omissionsOf(search);
  /** @type {(tone: import("../components/layout.js").Tone, title: string, ...lines: Content[]) => Content} */
  const say = (tone, title, ...lines) =>
    h(
      "div.verdict",
      { class: tone },
      icon(tone === "info" ? "search" : tone),
      h(
        "div",
        {},
        h("h2", {}, title),
        [...lines, ...(state === "running" ? [] : omissions)].map((l) => l && h("p", {}, l)),
      ),
    );
  const soFar = `Incomplete: ${number} so far`;
  const shown =
    dropped > 0 &&
    matches.length > 0 &&
    `The list has matches ${count(dropped + 1)} to ${count(found)}.`;

  if (state === "running") return say("info", "Searching…", ...search.delays.map(content));
  if (state === "cancelled") return say("warning", soFar, "You cancelled the search.", shown);
  if (state === "full") {
    const limit = `The page holds ${count(matchesMax)} matches at a time.`;
    return say("warning", soFar, `${limit} Go on to the next ones, or download all.`, shown);
  }
  if (error) return say("bad", search.progress ? soFar : "Cannot search", errorText(error), shown);
  const spaces = ["text", "key"]
    .filter((name) => found === 0 && /^\s|\s$/.test(param(name)))
    .map((name) => `The ${name} begins or ends with a space, which must match too.`);
  if (omissions.length > 0) return say("warning", `Incomplete: ${number}`, shown, ...spaces);
  // Offsets can far outnumber records, as in a compacted topic.
  const total = search.progress?.total_offsets;
  if (!total) return say("info", "No records in this range", "Choose a wider range.");
  const complete = `The search is complete, and has covered ${plural(total, "offset")}.`;
  if (found > 0) return say("good", number, complete, shown);
  return say("info", "No match", complete, ...spaces);
}

/**
 * Returns the reasons why a match may be missing from the part that was searched.
 *
 * @param {Search} search
 * @returns {Content[]}
 */
function omissionsOf({ unexamined, warnings }) {
  const undecoded = `${plural(unexamined, "record")} could not be examined, and may match.`;
  return [...(unexamined > 0 ? [undecoded] : []), ...warnings.map(content)];
}

/** @param {Search} search */
function actions(search) {
  const { state, matches, dropped, error } = search;
  const resumable = state !== "finished" && (!error || error.retriable);
  // One button takes each role in turn, so that it keeps the focus.
  const step =
    state === "running"
      ? button("close", "Cancel", () => search.cancel())
      : resumable &&
        button("play", state === "full" ? "Next matches" : "Continue", () => search.resume());
  const download = { href: search.downloadURL, download: true, title: "As JSON Lines" };
  return h(
    "div.actions",
    {},
    step,
    dropped + matches.length > 0 &&
      h("a.button", download, icon("download"), "Download all matches"),
  );
}

/** @param {Search} search */
function progress({ state, progress, scannedBytes, matches, dropped }) {
  if (!progress && state !== "running") return null;
  const { searched_offsets: searched = 0, total_offsets: total = 0 } = progress ?? {};
  const value = state === "finished" && total === 0 ? 1 : searched / Math.max(total, 1);
  return h(
    "div.progress",
    {},
    h("progress", { value, "aria-label": "Progress of the search" }),
    h(
      "small",
      {},
      progress
        ? `${count(searched)} of ${plural(total, "offset")} · ${bytes(scannedBytes)} read · ` +
            plural(dropped + matches.length, "match", "matches")
        : "Starting",
    ),
  );
}
