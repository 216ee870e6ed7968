// @ts-check
// A record's key, value or header, which the API sends as a string or as base64.

/** @typedef {NonNullable<import("./schemas.js").Bytes>} Present */

/** @param {Present} data */
export function toBytes(data) {
  if (typeof data === "string") return new TextEncoder().encode(data);
  return Uint8Array.from(atob(data.base64), (c) => c.charCodeAt(0));
}

/**
 * Each invalid byte becomes U+FFFD.
 *
 * @param {Present} data
 */
export function toText(data) {
  return typeof data === "string" ? data : new TextDecoder().decode(toBytes(data));
}

/**
 * Returns the schema ID of data that looks like the wire format of a schema registry, or else 0.
 * That format is a zero byte, the ID in four bytes, and the encoded data.
 *
 * @param {Present} data
 */
export function schemaID(data) {
  const bytes = toBytes(data);
  return bytes.length > 5 && bytes[0] === 0
    ? Math.max(new DataView(bytes.buffer).getInt32(1), 0)
    : 0;
}

/** @param {Uint8Array} bytes */
export function toHex(bytes) {
  return Array.from(bytes, (b) => b.toString(16).padStart(2, "0")).join(" ");
}

/**
 * Returns lines of 16 bytes: their position, the bytes in hex, and those that are printable ASCII.
 *
 * @param {Uint8Array} bytes
 */
export function hexDump(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const line = bytes.subarray(at, at + 16);
    const ascii = String.fromCharCode(...line).replace(/[^ -~]/g, ".");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${toHex(line).padEnd(47)}  ${ascii}`);
  }
  return lines.join("\n");
}
