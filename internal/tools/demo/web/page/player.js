// @ts-check
// Plays the events at a pace that people can follow. A run itself takes about a second per scene.

/** @import {DemoEvent} from "./events.js" */
import { stateAfter } from "./state.js";

// A step stays for a base time plus the time to read its narration, in milliseconds.
const baseDelay = 900;
const delayPerCharacter = 22;

export class Player {
  /** @type {DemoEvent[]} */
  #events = [];
  /** @type {number[]} The number of events that each step shows. */
  #steps = [];
  /** @type {number | undefined} */
  #timer;
  #onChange;

  /** @type {{title: string, step: number}[]} All scenes received, with their first steps. */
  scenes = [];
  /** The current step, from 1; 0 until the first one arrives. */
  step = 0;
  state = stateAfter([]);
  /** No more events will arrive. */
  ended = false;

  /**
   * @param {boolean} playing
   * @param {() => void} onChange
   */
  constructor(playing, onChange) {
    this.playing = playing;
    this.#onChange = onChange;
  }

  get lastStep() {
    return this.#steps.length;
  }

  /** @param {DemoEvent} event */
  add(event) {
    this.#events.push(event);
    // A scene shares its first step with the next event, which brings the brokers.
    if (event.type === "scene") this.scenes.push({ title: event.title, step: this.lastStep + 1 });
    else this.#steps.push(this.#events.length);
    if (this.step === 0) this.seek(1);
    else this.#update();
  }

  end() {
    this.ended = true;
    this.#update();
  }

  /**
   * Goes to the nearest step that has arrived.
   *
   * @param {number} step
   */
  seek(step, playing = this.playing) {
    this.step = Math.min(Math.max(step, 1), this.lastStep);
    this.state = stateAfter(this.#events.slice(0, this.#steps[this.step - 1] ?? 0));
    this.playing = playing;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#update();
  }

  /** Plays or pauses. After the last step it plays from the start. */
  toggle() {
    this.seek(this.#finished() ? 1 : this.step, !this.playing);
  }

  #finished() {
    return this.ended && this.step === this.lastStep;
  }

  #update() {
    if (this.#finished()) this.playing = false;
    if (this.playing && this.step < this.lastStep) {
      const delay = baseDelay + delayPerCharacter * this.state.narration.length;
      this.#timer ??= setTimeout(() => this.seek(this.step + 1), delay);
    }
    this.#onChange();
  }
}
