// @ts-check
// Routes in the URL's fragment, such as #/topics/payments/records?partition=0&from=12.

import { redraw } from "./redraw.js";

/** @typedef {Record<string, string | number | boolean | null | undefined>} Params */

/** Returns the current route. A segment with an invalid escape is taken as it is. */
export function route() {
  const [, path, query] = /^#?\/?([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  const segments = path.split("/").map((segment) => {
    try {
      return decodeURIComponent(segment);
    } catch {
      return segment;
    }
  });
  return { segments, params: Object.fromEntries(new URLSearchParams(query)) };
}

/**
 * Returns a parameter of the current route, or "".
 *
 * @param {string} name
 */
export function param(name) {
  return route().params[name] ?? "";
}

/**
 * Encodes a path and a query, without the parameters that are empty, false or null.
 *
 * @param {(string | number)[]} segments
 * @param {Params} [params]
 */
export function encodePath(segments, params = {}) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(params)) {
    if (value || value === 0) query.set(name, String(value));
  }
  return segments.map(encodeURIComponent).join("/") + (query.size > 0 ? `?${query}` : "");
}

/**
 * @param {string[]} segments
 * @param {Params} [params]
 */
export function link(segments, params) {
  return `#/${encodePath(segments, params)}`;
}

/**
 * Returns a link that opens a record.
 *
 * @param {string} topic
 * @param {import("./schemas.js").Place} place
 */
export function linkToRecord(topic, { partition, offset }) {
  return link(["topics", topic, "records"], {
    partition,
    from: offset,
    open: `${partition}-${offset}`,
  });
}

/**
 * Returns a link to the current route with some parameters changed.
 *
 * @param {Params} changes
 */
export function linkWith(changes) {
  const { segments, params } = route();
  return link(segments, { ...params, ...changes });
}

/**
 * Goes to a link.
 *
 * @param {string} target
 * @param {{ replace?: boolean }} [options] replace adds no entry to the browser's history
 */
export function navigate(target, { replace = false } = {}) {
  if (replace) history.replaceState(null, "", target);
  else if (target !== location.hash) history.pushState(null, "", target);
  redraw();
}
