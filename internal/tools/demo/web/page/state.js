// @ts-check
// What the page shows, as a pure function of a prefix of the events.

/** @import {Attempt, Cluster, DemoEvent, Result} from "./events.js" */
/** @import {ProduceRequest, ProduceResponse} from "./events.js" */
import { describeChange } from "./words.js";

/**
 * @typedef {object} Exchange A request, with its response once it has ended.
 * @property {ProduceRequest} request
 * @property {ProduceResponse} [response]
 *
 * @typedef {object} Replication Records that a follower has copied from the leader.
 * @property {number} from
 * @property {number} to
 * @property {number} records
 *
 * @typedef {object} Scene
 * @property {string} title
 * @property {Result} [result]
 * @property {State} [end] the state at its result
 *
 * @typedef {object} State
 * @property {Scene[]} scenes the scenes so far; the last is current
 * @property {string} description of the current scene
 * @property {string} narration of the last event
 * @property {DemoEvent["type"]} [last] the type of the last event
 * @property {Cluster} [cluster]
 * @property {Exchange[]} exchanges of the current scene
 * @property {Exchange} [onWire] the latest request or response, until something else happens
 * @property {Replication[]} replications caused by the last event
 * @property {{request: ProduceRequest, attempt: Attempt}[]} attempts of the current scene
 */

/** The first scenes come in pairs: without a mechanism, and with it. */
export const pairedScenes = 4;

/** @type {State} */
const empty = {
  scenes: [],
  description: "",
  narration: "",
  exchanges: [],
  replications: [],
  attempts: [],
};

/**
 * @param {DemoEvent[]} events
 * @returns {State}
 */
export function stateAfter(events) {
  return events.reduce(apply, empty);
}

/**
 * @param {State} before
 * @param {DemoEvent} event
 * @returns {State}
 */
function apply(before, event) {
  const state = { ...before, last: event.type, narration: event.text ?? "", replications: [] };
  switch (event.type) {
    case "scene": {
      const scenes = [...before.scenes, { title: event.title }];
      return { ...empty, scenes, description: state.narration };
    }
    case "cluster":
      return {
        ...state,
        cluster: event.cluster,
        onWire: before.onWire?.response ? undefined : before.onWire,
        narration: describeChange(before.cluster, event.cluster) || before.narration,
        replications: before.cluster ? replications(before.cluster, event.cluster) : [],
      };
    case "note":
      return { ...state, onWire: undefined };
    case "request":
      return { ...state, exchanges: [...before.exchanges, event], onWire: event };
    case "response": {
      const { number } = event.request;
      const exchanges = before.exchanges.map((e) => (e.request.number === number ? event : e));
      return { ...state, exchanges, onWire: event };
    }
    case "attempt":
      return { ...state, attempts: [...before.attempts, event] };
    case "result": {
      const current = before.scenes.length - 1;
      const scenes = before.scenes.map((s, i) =>
        i === current ? { ...s, result: event.result, end: state } : s,
      );
      return { ...state, scenes };
    }
    case "summary": {
      // The page returns to the end of the last scene that the summary is about.
      const scenes = before.scenes.slice(0, pairedScenes);
      const { last, narration } = state;
      return { ...(scenes.at(-1)?.end ?? state), scenes, last, narration };
    }
    default:
      return state;
  }
}

/**
 * @param {Cluster} before
 * @param {Cluster} after
 * @returns {Replication[]}
 */
function replications(before, after) {
  const leader = after.nodes.find((node) => node.role === "leader");
  return after.nodes.flatMap((node, i) => {
    const records = node.log_end - before.nodes[i].log_end;
    return leader && node !== leader && records > 0
      ? [{ from: leader.id, to: node.id, records }]
      : [];
  });
}
