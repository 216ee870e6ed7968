// @ts-check
// Requests to the HTTP API of the node that served the page.

import { parseExact } from "./json.js";
import { encodePath } from "./router.js";

/** A read responds within a few seconds, even if other nodes are down. */
export const readTimeoutMs = 10_000;
/** The broker's own limit for a response is 30 s. */
const writeTimeoutMs = 35_000;

/** Counts the responses, to tell one slow request from an unreachable node. */
let responses = 0;
let unauthenticated = () => {};

/** @param {() => void} handle called when the node rejects a request for lack of a valid login */
export function onUnauthenticated(handle) {
  unauthenticated = handle;
}

export class APIError extends Error {
  /**
   * @param {number} status of the HTTP response, or 0 if there was none
   * @param {string} code
   * @param {string} message
   */
  constructor(status, code, message) {
    super(message);
    this.status = status;
    this.code = code;
  }

  /** Whether the same request may succeed later. */
  get retriable() {
    return this.status === 0 || this.status === 429 || this.status >= 500;
  }

  /** Whether a change may have been made in spite of the error. */
  get outcomeUnknown() {
    if (this.code === "OUTCOME_UNKNOWN") return true;
    if (["NOT_STORED", "SCHEMA_REGISTRY_UNAVAILABLE"].includes(this.code)) return false;
    return this.status === 0 || this.status >= 500;
  }
}

/** Returns the page's URL without its query and route, and without credentials, which fetch rejects. */
export function pageURL() {
  return location.origin + location.pathname;
}

/**
 * Returns the URL of a route.
 *
 * @param {(string | number)[]} segments below /v1
 * @param {import("./router.js").Params} [params]
 */
export function apiURL(segments, params) {
  return new URL(`v1/${encodePath(segments, params)}`, pageURL()).href;
}

/**
 * As apiURL, for a route of a group. The name is a parameter, because a browser would resolve a
 * name such as ".." in a path.
 *
 * @param {string} group
 * @param {string[]} segments below the group
 * @param {import("./router.js").Params} [params]
 */
export function groupURL(group, segments, params) {
  const url = new URL(apiURL(["groups", "-", ...segments], params));
  url.searchParams.set("group", group);
  return url.href;
}

/**
 * Reads a route. It throws only APIError.
 *
 * @param {string} url
 * @param {AbortSignal} signal
 */
export function get(url, signal, timeoutMs = readTimeoutMs) {
  return request(url, { signal: AbortSignal.any([signal, AbortSignal.timeout(timeoutMs)]) });
}

/**
 * As get, for a download.
 *
 * @param {string} url
 * @param {AbortSignal} signal
 * @returns {Promise<Uint8Array>}
 */
export function getBytes(url, signal) {
  const limited = AbortSignal.any([signal, AbortSignal.timeout(readTimeoutMs)]);
  return request(url, { signal: limited }, { raw: true });
}

/**
 * Sends a change. It throws only APIError.
 *
 * @param {"POST" | "PATCH" | "DELETE"} method
 * @param {string} url
 * @param {object} [body]
 * @param {Record<string, string>} [headers]
 */
export function send(method, url, body, headers) {
  return request(url, {
    method,
    headers: { ...headers, ...(body && { "Content-Type": "application/json" }) },
    body: body && JSON.stringify(body),
    signal: AbortSignal.timeout(writeTimeoutMs),
  });
}

/**
 * @param {string} url
 * @param {RequestInit} options
 * @param {{ raw?: boolean }} [format] raw returns the bytes of a successful response
 * @returns {Promise<any>}
 */
async function request(url, options, { raw } = {}) {
  const responsesBefore = responses;
  let response, text;
  try {
    response = await fetch(url, { ...options, cache: "no-store" });
    if (raw && response.ok) return new Uint8Array(await response.arrayBuffer());
    text = await response.text();
  } catch {
    if (!options.signal?.aborted) throw new APIError(0, "", "The node cannot be reached.");
    const status = responses > responsesBefore ? 504 : 0;
    throw new APIError(status, "", "The node did not respond in time.");
  }
  responses++;

  let body;
  try {
    body = text === "" && response.ok ? {} : parseExact(text);
  } catch {
    // A proxy has responded in place of the node.
    const status = response.ok || response.status >= 500 ? 0 : response.status;
    throw new APIError(status, "", `The response (status ${response.status}) is not from the API.`);
  }
  if (response.ok) return body;
  if (body?.error?.code === "UNAUTHENTICATED") unauthenticated();
  throw new APIError(
    response.status,
    body?.error?.code ?? "",
    body?.error?.message ?? response.statusText,
  );
}
