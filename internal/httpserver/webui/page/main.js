// @ts-check
// Starts the console, and draws the view that the URL names.

import { closeDialog, dialog, syncDialog } from "./components/dialog.js";
import { empty } from "./components/empty.js";
import { card } from "./components/layout.js";
import { pageRange, pageSize } from "./components/table.js";
import { toastRegion } from "./components/toast.js";
import { useShared } from "./lib/cluster.js";
import { update } from "./lib/dom.js";
import { startLogin, state, useLogin } from "./lib/login.js";
import { onRedraw, redraw } from "./lib/redraw.js";
import { dropUnused } from "./lib/resources.js";
import { route } from "./lib/router.js";
import { plainName } from "./lib/text.js";
import { accessView } from "./views/access.js";
import { checklistView } from "./views/checklist.js";
import { frame } from "./views/frame.js";
import { groupView } from "./views/group.js";
import { groupsView } from "./views/groups.js";
import { loginView } from "./views/login.js";
import { nodeSettingsView } from "./views/node_settings.js";
import { overviewView } from "./views/overview.js";
import { replicasView } from "./views/replicas.js";
import { topicView } from "./views/topic.js";
import { topicsView } from "./views/topics.js";
import { transactionsView } from "./views/transactions.js";

/**
 * @param {string[]} segments
 * @param {import("./lib/cluster.js").Shared} shared
 * @returns {import("./components/layout.js").View}
 */
function viewOf([section, name, tab], shared) {
  if (section === "") return overviewView(shared);
  if (section === "topics") return name ? topicView(name, tab) : topicsView();
  // A group's name can be empty.
  if (section === "groups") return name === undefined ? groupsView() : groupView(name);
  if (section === "transactions") return transactionsView();
  if (section === "access") return accessView();
  if (section === "replicas") return replicasView(shared);
  if (section === "checklist") return checklistView();
  if (section === "settings") return nodeSettingsView();
  return {
    title: "Not found",
    body: card({}, empty("search", "No such page", "Check the address.")),
  };
}

/** @type {string | null} The view that was drawn last, without its tab and parameters. */
let shown = null;

const app = /** @type {HTMLElement} */ (document.getElementById("app"));

function draw() {
  if (state.leaving) return drawAlone(null, "OnceMQ");
  const { login, error, admitted } = useLogin();
  if (login && admitted) drawConsole(login);
  else drawAlone(loginView(login, error), login ? "Log in · OnceMQ" : "OnceMQ");
}

/**
 * Draws a view without the frame, which stops the console's requests.
 *
 * @param {import("./lib/dom.js").Child} view
 * @param {string} title
 */
function drawAlone(view, title) {
  update(app, [view]);
  dropUnused();
  document.title = title;
  if (view) shown = "login";

  const first = /** @type {HTMLElement | null} */ (app.querySelector("button, input"));
  if (document.activeElement === document.body) first?.focus();
}

/** @param {import("./lib/login.js").Login} login */
function drawConsole(login) {
  const { segments } = route();
  const [section] = segments;
  const current = JSON.stringify(segments.slice(0, 2));
  const entered = shown !== null && shown !== current;
  shown = current;
  if (entered) closeDialog();

  const range = section === "replicas" ? pageRange() : { offset: 0, limit: pageSize };
  const shared = useShared(section === "" || section === "replicas", range);
  const view = viewOf(segments, shared);
  update(app, [...frame(section, current, view, shared, login), dialog(), toastRegion()]);
  dropUnused();
  syncDialog();

  const title = `${plainName(view.title)} · OnceMQ`;
  if (document.title !== title) document.title = title;
  if (entered) {
    // As after loading a page, keyboards and screen readers continue from the top of the view.
    app.querySelector("h1")?.focus();
    scrollTo(0, 0);
  }
}

startLogin();
onRedraw(draw);
addEventListener("hashchange", redraw);
redraw();
