// @ts-check
// JSON by tokens. JSON.parse alone would round integers above 2^53 and reorder numeric keys.

const token = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s"{}[\],:]+/g;
/** Deeper levels are not indented further, so that the output grows linearly with the input. */
const indentMax = 20;

/**
 * Parses JSON. An integer that a number cannot hold exactly becomes a string of its digits.
 *
 * @param {string} text
 */
export function parseExact(text) {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  const inexact = (/** @type {string} */ t) => /^-?\d+$/.test(t) && !Number.isSafeInteger(+t);
  return JSON.parse(text.replace(token, (t) => (inexact(t) ? `"${t}"` : t)));
}

/** @param {string} text */
export function isJSON(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** @typedef {{ text: string, kind: "key" | "string" | "literal" | "punctuation" }} Piece */

/**
 * Indents JSON, or the start of it, and changes nothing but the white space between tokens.
 *
 * @param {string} text
 * @returns {Piece[]}
 */
export function indentJSON(text) {
  // The last alternative is a string that a truncation has left open.
  const tokens = text.match(new RegExp(`${token.source}|".*`, "gs")) ?? [];
  const opens = (/** @type {string | undefined} */ t) => t === "{" || t === "[";
  const closes = (/** @type {string | undefined} */ t) => t === "}" || t === "]";
  let depth = 0;
  const newLine = () => "\n" + "  ".repeat(Math.min(Math.max(depth, 0), indentMax));

  return tokens.map((t, i) => {
    if (t.startsWith('"')) return { text: t, kind: tokens[i + 1] === ":" ? "key" : "string" };
    if (opens(t)) {
      depth++;
      return { text: closes(tokens[i + 1]) ? t : t + newLine(), kind: "punctuation" };
    }
    if (closes(t)) {
      depth--;
      return { text: opens(tokens[i - 1]) ? t : newLine() + t, kind: "punctuation" };
    }
    if (t === ",") return { text: t + newLine(), kind: "punctuation" };
    if (t === ":") return { text: ": ", kind: "punctuation" };
    return { text: t, kind: "literal" };
  });
}
