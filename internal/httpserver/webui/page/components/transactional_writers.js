// @ts-check
// The warning that idempotency keys stop a topic's transactional producers.

import { apiURL, get } from "../lib/api.js";
import { useSession } from "../lib/cluster.js";
import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { useLoader } from "../lib/resources.js";
import { content, name } from "../lib/text.js";
import { notice } from "./layout.js";
import { errorText } from "./loaded.js";

/** @typedef {{ names: string[], omissions: string[] }} Writers omissions say why names may be incomplete */

const writersShown = 5;
/** The API's largest page. */
const limit = 1000;
const pagesMax = 10;

/**
 * Returns the warning for a topic whose keys are about to be turned on, or null if the cluster has
 * no transactions.
 *
 * @param {string} topic
 */
export function transactionsWarning(topic) {
  const { data, error } = useLoader(`writers ${topic}`, (s) => findWriters(topic, s), Infinity);
  // The session answers until the lookup does, but can be 30 s old.
  const disabled = error?.code === "TRANSACTIONS_DISABLED";
  if (disabled || (!data && useSession()?.transactions === false)) return null;

  return notice(
    "warning",
    h("p", {}, h("b", {}, "With idempotency keys, the topic rejects transactional producers.")),
    data
      ? writerList(data)
      : h("p", {}, error ? ["Cannot look for them: ", errorText(error)] : "Looking for them…"),
  );
}

/** @param {Writers} writers */
function writerList({ names, omissions }) {
  const shown = names.slice(0, writersShown);
  const text =
    names.length === 0
      ? "None of its recent producers has a transactional ID that you may describe."
      : [
          "This stops ",
          shown.map((id, i) => [i > 0 && ", ", h("code", {}, name(id))]),
          names.length > shown.length && ` and ${count(names.length - shown.length)} more`,
          ".",
        ];
  return [
    h("p", {}, text),
    omissions.length > 0 && h("p", {}, "The search for them is incomplete: ", content(omissions[0])),
  ];
}

/**
 * Finds the topic's producers that have a transactional ID or an open transaction.
 *
 * @param {string} topic
 * @param {AbortSignal} signal
 * @returns {Promise<Writers>}
 */
async function findWriters(topic, signal) {
  /** @type {string[]} */
  const omissions = [];
  const readAll = async (/** @type {string[]} */ route, /** @type {string} */ list) => {
    const rows = [];
    for (let offset = 0; offset < pagesMax * limit; offset += limit) {
      const page = await get(apiURL(route, { offset, limit }), signal);
      rows.push(...page[list]);
      omissions.push(...(page.warnings ?? []));
      if (offset + limit >= page.total) return rows;
    }
    omissions.push(`only the first ${count(rows.length)} ${list} were checked.`);
    return rows;
  };

  /** @type {import("../lib/schemas.js").ListedTransaction[]} */
  const transactions = await readAll(["transactions"], "transactions");
  /** @type {import("../lib/schemas.js").Producer[]} */
  const producers = await readAll(["topics", topic, "producers"], "producers");

  const ids = new Map(transactions.map((t) => [t.producer_id, t.transactional_id]));
  const names = producers.flatMap(
    ({ producer_id: id, transaction_start_offset: open }) =>
      ids.get(id) ?? (open === undefined ? [] : `producer ID ${id}`),
  );
  return { names: [...new Set(names)].sort(), omissions };
}
