// @ts-check
// The stream of events, and the fields of event.go that the page uses.

/**
 * @typedef {{invoice: string, amount: string}} Payment
 * @typedef {Payment & {offset: number, duplicate: boolean}} LogRecord
 * @typedef {Payment & {copies: number, guarantees_held: boolean}} Result
 *
 * @typedef {object} Broker
 * @property {number} id
 * @property {"leader" | "follower"} role
 * @property {"up" | "slow" | "down"} state
 * @property {number} log_end
 *
 * @typedef {object} Cluster
 * @property {string} topic
 * @property {Broker[]} nodes
 * @property {number} high_watermark
 * @property {LogRecord[] | null} log
 * @property {{leader: number, records: number}} [added_partition]
 *
 * @typedef {object} ProduceRequest
 * @property {number} number
 * @property {string} producer
 * @property {number} node
 * @property {number} partition
 * @property {boolean} retry
 * @property {number} producer_id -1 without idempotence
 * @property {number} sequence -1 without idempotence
 * @property {Payment[]} payments
 * @property {string} [idempotency_key]
 *
 * @typedef {object} ProduceResponse
 * @property {"acknowledged" | "timed_out" | "disconnected" | "rejected"} outcome
 * @property {number} offset
 *
 * @typedef {object} Attempt
 * @property {"appended" | "deduplicated" | "dropped" | "rejected"} action
 * @property {number[] | null} window
 * @property {Record<
 *   "attempt" | "batch_carries" | "leader_expects" | "leader_does" | "log_after", string>} row
 *
 * @typedef {{text?: string} & (
 *   | {type: "scene", scene: string, title: string}
 *   | {type: "cluster", cluster: Cluster}
 *   | {type: "note"}
 *   | {type: "request", request: ProduceRequest}
 *   | {type: "response", request: ProduceRequest, response: ProduceResponse}
 *   | {type: "attempt", request: ProduceRequest, attempt: Attempt}
 *   | {type: "result", result: Result}
 *   | {type: "summary"}
 * )} DemoEvent
 */

/**
 * Receives the run's events from the start. It does not reconnect: a server that later listens on
 * the same address has another run.
 *
 * @param {(event: DemoEvent) => void} onEvent
 * @param {(status: string, failure: string) => void} onEnd failure is "" if the run succeeded
 */
export function subscribe(onEvent, onEnd) {
  const source = new EventSource("events");
  source.addEventListener("message", (message) => onEvent(JSON.parse(message.data)));
  source.addEventListener("end", (message) => {
    source.close();
    const { error } = JSON.parse(message.data);
    if (error) onEnd("Run failed", `The run failed: ${error}`);
    else onEnd("Run complete", "");
  });
  source.addEventListener("error", () => {
    source.close();
    onEnd("Disconnected", "The server stopped responding before the run ended. See its terminal.");
  });
}
