// @ts-check
// Renders a state: the producers, the brokers, the table of attempts and the results.

/** @import {Broker, Cluster, LogRecord, Result} from "./events.js" */
/** @import {Scene, State} from "./state.js" */
import { byId, element, setText } from "./dom.js";
import { pairedScenes } from "./state.js";
import { count, describeResponse } from "./words.js";

/** @param {State} state */
export function render(state) {
  const { cluster } = state;
  const scene = state.scenes.at(-1);
  if (!scene || !cluster) return;
  setText(byId("title"), scene.title);
  setText(byId("description"), state.description);
  setText(byId("narration"), state.narration);
  byId("producers").replaceChildren(...producers(state));
  byId("brokers").replaceChildren(...cluster.nodes.map((node) => broker(node, cluster, state)));
  byId("attempts").replaceChildren(...rows(state));

  // The second scene of a pair is compared with the first, log against log. The summary has all.
  const comparing = state.scenes.length % 2 === 0 && state.scenes.length <= pairedScenes;
  const compared = state.last === "summary" ? state.scenes : state.scenes.slice(-2);
  const results = comparing ? compared.map(resultWithLog) : [result(scene)];
  byId("results").replaceChildren(...results);
  byId("outcome").classList.toggle("comparing", comparing);
}

/** @param {State} state */
function producers({ exchanges }) {
  if (exchanges.length === 0) {
    const waiting = element("p", "muted", "nothing sent yet");
    return [element("li", "producer", element("h3", "", "Producer"), waiting)];
  }
  return [...Map.groupBy(exchanges, (e) => e.request.producer)].map(([name, sent]) => {
    const id = sent[sent.length - 1].request.producer_id;
    const requests = sent.map(({ request, response }) =>
      element(
        "li",
        response?.outcome ?? "request",
        element("b", "number", String(request.number)),
        " ",
        describeResponse(request, response),
      ),
    );
    const card = element(
      "li",
      "producer",
      element("h3", "", `Producer ${name}`),
      element("p", "muted", id < 0 ? "no producer ID" : `ID ${id}`),
      element("ol", "requests", ...requests),
    );
    card.id = `producer-${name}`;
    return card;
  });
}

/**
 * @param {Broker} node
 * @param {Cluster} cluster
 * @param {State} state
 */
function broker(node, cluster, state) {
  const labels = element("p", "");
  if (node.state !== "down") labels.append(element("span", `badge ${node.role}`, node.role), " ");
  if (node.state !== "up") labels.append(element("span", `badge ${node.state}`, node.state));

  const heading = element("div", "name", element("h3", "", `Node ${node.id}`), labels);
  const latest = state.attempts.findLast((a) => a.request.node === node.id && !a.request.partition);
  if (node.role === "leader" && latest?.attempt.window?.length) {
    const text = `${latest.request.producer}'s window: seq ${latest.attempt.window.join(", ")}`;
    heading.append(element("p", "window muted", text));
  }

  const records = (cluster.log ?? []).map((r) => record(r, r.offset < node.log_end));
  const log = element("ol", "log", ...records);
  log.ariaLabel = `Log of ${cluster.topic} on node ${node.id}`;
  if (node.role === "leader") {
    log.append(element("li", "watermark", `high watermark ${cluster.high_watermark}`));
  }
  const added = cluster.added_partition;
  if (added?.leader === node.id) {
    log.append(
      element("li", "added muted", `leads partition 1: ${count(added.records, "record")}`),
    );
  }
  const card = element("li", `broker ${node.role} ${node.state}`, heading, log);
  card.id = `broker-${node.id}`;
  return card;
}

/**
 * @param {LogRecord} r
 * @param {boolean} stored whether this replica has the record on disk
 */
function record(r, stored) {
  const offset = element("span", "offset", String(r.offset));
  if (!stored) return element("li", "record missing", offset, element("span", "", "not on disk"));
  return element(
    "li",
    r.duplicate ? "record stored duplicate" : "record stored",
    offset,
    element("span", "mark", r.duplicate ? "duplicate" : ""),
    element("span", "invoice", r.invoice),
    element("b", "amount", r.amount),
  );
}

/** @param {State} state */
function rows(state) {
  const headings = [...document.querySelectorAll("thead th")].map((th) => th.textContent ?? "");
  return state.attempts.map(({ request, attempt: { row, action } }) => {
    const texts = [
      row.attempt,
      row.batch_carries,
      row.leader_expects,
      row.leader_does,
      row.log_after,
    ];
    const cells = texts.map((text, i) => {
      const cell = element("td", "", text);
      cell.dataset.heading = headings[i]; // shown in the cell on narrow screens
      return cell;
    });
    return element("tr", request.retry ? `${action} retry` : action, ...cells);
  });
}

/** @param {Scene} scene */
function result(scene) {
  const counted = element("div", "", element("h3", "", scene.title), ...charges(scene.result));
  return element("div", "result", counted);
}

/** @param {Scene} scene */
function resultWithLog(scene) {
  const records = (scene.end?.cluster?.log ?? []).map((r) => {
    const item = record(r, true);
    item.classList.toggle("counted", r.invoice === scene.result?.invoice);
    return item;
  });
  const log = element("ol", "log", ...records);
  log.ariaLabel = `Log at the end of the scene ${scene.title}`;
  const row = result(scene);
  row.append(log);
  return row;
}

/** @param {Result} [result] */
function charges(result) {
  if (!result) return [element("p", "muted", "counted when the scene ends")];
  const { copies, amount, invoice } = result;
  const lines = [
    element(
      "p",
      copies === 1 ? "charges once" : "charges",
      `${count(copies, "charge")} of ${amount}`,
    ),
    element("p", "muted", `for ${invoice}`),
  ];
  if (!result.guarantees_held) lines.push(element("p", "broken", "The brokers broke a guarantee."));
  return lines;
}
