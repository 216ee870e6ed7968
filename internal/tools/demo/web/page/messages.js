// @ts-check
// Draws the latest messages over the stage: a wire between two cards, and a packet that travels
// along it. The narration says the same in words, so screen readers skip this layer.

/** @import {Exchange, State} from "./state.js" */
import { byId, element } from "./dom.js";
import { count, describeIdentity, describeResponse } from "./words.js";

/** @typedef {{x: number, y: number}} Point In pixels from the stage's top left corner. */

/** The distance from a card to the end of a wire, which leaves room for the packet. */
const clearance = 15;

/**
 * @param {State} state
 * @param {boolean} moving whether the messages of the last event travel, or have already arrived
 */
export function drawMessages(state, moving) {
  byId("wires").replaceChildren();
  byId("messages").replaceChildren();
  if (state.onWire) {
    drawExchange(state.onWire, moving && (state.last === "request" || state.last === "response"));
  }
  for (const { from, to, records } of state.replications) {
    const [start, end] = [from, to].map((id) => box(`broker-${id}`));
    const x = start.right + clearance;
    const bend = x + 8 * Math.abs(to - from);
    const curve = [
      { x: start.right, y: start.middle },
      { x: bend + 12, y: start.middle },
      { x: bend, y: end.middle },
      { x, y: end.middle },
    ];
    drawWire(curve, "replication", `+${records}`, moving);
  }
}

/**
 * @param {Exchange} exchange
 * @param {boolean} moving
 */
function drawExchange({ request, response }, moving) {
  const producer = box(`producer-${request.producer}`);
  const broker = box(`broker-${request.node}`);
  const end = { x: broker.left - clearance, y: broker.middle };
  let curve, labelAt;
  if (producer.right < broker.left) {
    const start = { x: producer.right + clearance, y: producer.middle };
    const x = (start.x + end.x) / 2;
    curve = [start, { x, y: start.y }, { x, y: end.y }, end];
    // The label is beside the producer's end of the wire, on the side that the wire leaves free.
    labelAt = { x, y: start.y + (end.y < start.y - clearance ? 40 : -40) };
  } else {
    // On a narrow screen the producers are above the brokers, and the wire runs down the margin.
    const start = { x: producer.left + clearance, y: producer.bottom + clearance };
    const brokers = box("brokers");
    curve = [start, { x: 0, y: brokers.top }, { x: 0, y: start.y }, end];
    labelAt = {
      x: Math.max((brokers.left + brokers.right) / 2, start.x + 85), // clear of the packet
      y: (box("producers").bottom + brokers.top) / 2,
    };
  }

  const kind = response?.outcome ?? "request";
  const [title, detail] = response
    ? [describeResponse(request, response), `attempt ${request.number}`]
    : [
        `${request.retry ? "retry" : "batch"} of ${count(request.payments.length, "record")}`,
        describeIdentity(request),
      ];
  const symbol = !response ? String(request.number) : kind === "acknowledged" ? "✓" : "✕";
  drawWire(response ? curve.toReversed() : curve, kind, symbol, moving);

  const label = element("p", `label ${kind}`, element("b", "", title), detail);
  label.style.left = `${labelAt.x}px`;
  label.style.top = `${labelAt.y}px`;
  byId("messages").append(label);
}

/**
 * @param {Point[]} curve the four points of a cubic Bézier curve, from sender to receiver
 * @param {string} kind the CSS class
 * @param {string} symbol the text on the packet
 * @param {boolean} moving
 */
function drawWire(curve, kind, symbol, moving) {
  const [start, ...rest] = curve.map(({ x, y }) => `${x} ${y}`);
  const path = `M ${start} C ${rest.join(" ")}`;
  const wire = document.createElementNS("http://www.w3.org/2000/svg", "path");
  wire.setAttribute("d", path);
  wire.setAttribute("class", kind);
  byId("wires").append(wire);

  const packet = element("b", `packet number ${kind}`, symbol);
  packet.classList.toggle("moving", moving);
  packet.style.offsetPath = `path("${path}")`;
  byId("messages").append(packet);
}

/**
 * Returns the edges of an element relative to the stage.
 *
 * @param {string} id
 */
function box(id) {
  const stage = byId("stage").getBoundingClientRect();
  const { x, y, width, height } = byId(id).getBoundingClientRect();
  const [left, top] = [x - stage.x, y - stage.y];
  return { left, top, right: left + width, bottom: top + height, middle: top + height / 2 };
}
