// @ts-check
// The buttons, the slider and the keys that drive the player.

/** @import {Player} from "./player.js" */
import { byId, element, setText } from "./dom.js";

const slider = /** @type {HTMLInputElement} */ (byId("step"));

/** @param {Player} player */
export function bindControls(player) {
  const toggle = () => player.toggle();
  const back = () => player.seek(player.step - 1, false);
  const forward = () => player.seek(player.step + 1, false);
  const restart = () => player.seek(1);
  byId("play").addEventListener("click", toggle);
  byId("back").addEventListener("click", back);
  byId("forward").addEventListener("click", forward);
  byId("restart").addEventListener("click", restart);
  slider.addEventListener("input", () => player.seek(slider.valueAsNumber, false));

  /** @type {Record<string, (() => void) | undefined>} */
  const keys = {
    " ": toggle,
    ArrowLeft: back,
    ArrowRight: forward,
    Home: restart,
    End: () => player.seek(player.lastStep, false),
  };
  document.addEventListener("keydown", (event) => {
    // Shortcuts with a modifier belong to the browser, and Space to a focused button.
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    if (event.key === " " && event.target instanceof HTMLButtonElement) return;
    const scene = player.scenes[Number(event.key) - 1];
    const action = scene ? () => player.seek(scene.step) : keys[event.key];
    if (!action) return;
    event.preventDefault();
    action();
  });
}

/**
 * Updates the controls in place, so that they keep the focus.
 *
 * @param {Player} player
 */
export function renderControls(player) {
  setText(byId("play"), player.playing ? "Pause" : "Play");
  byId("back").ariaDisabled = String(player.step <= 1);
  byId("forward").ariaDisabled = String(player.step === player.lastStep);
  slider.max = String(player.lastStep);
  slider.value = String(player.step);

  const buttons = byId("scenes");
  player.scenes.forEach(({ title, step }, i) => {
    if (i === buttons.children.length) {
      const button = element("button", "", element("kbd", "", String(i + 1)), " ", title);
      button.addEventListener("click", () => player.seek(step));
      buttons.append(button);
    }
    buttons.children[i].ariaCurrent = String(i === player.state.scenes.length - 1);
  });
}
