// @ts-check
// Connects the stream of events to the player, and the player to the page.

import { bindControls, renderControls } from "./controls.js";
import { byId, setText } from "./dom.js";
import { subscribe } from "./events.js";
import { drawMessages } from "./messages.js";
import { Player } from "./player.js";
import { render } from "./view.js";

let shownStep = 0;
const autoplay = !matchMedia("(prefers-reduced-motion: reduce)").matches;
const player = new Player(autoplay, () => {
  renderControls(player);
  // An event that arrives for a later step must not interrupt a moving message.
  if (player.step === shownStep) return;
  render(player.state);
  drawMessages(player.state, player.step === shownStep + 1);
  shownStep = player.step;
});

bindControls(player);
renderControls(player);
addEventListener("resize", () => drawMessages(player.state, false));

subscribe(
  (event) => {
    setText(byId("run"), "Run in progress");
    player.add(event);
  },
  (status, failure) => {
    setText(byId("run"), status);
    setText(byId("failure"), failure);
    if (player.lastStep === 0) setText(byId("title"), "No scene has run");
    player.end();
  },
);
