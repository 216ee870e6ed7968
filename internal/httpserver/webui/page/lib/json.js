// @ts-check
// JSON by tokens. JSON.parse alone would round integers above 2^53 and reorder numeric keys.

const token = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s"{}[\],:]+/g;
/** Deeper levels are not indented further, so that the output grows linearly with the input. */
const indentMax = 20;
/** Deeper levels are compared as a whole, since each level is another pass over their tokens. */
const comparedDepthMax = 16;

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

/** @param {string | undefined} t */
function opens(t) {
  return t === "{" || t === "[";
}

/** @param {string | undefined} t */
function closes(t) {
  return t === "}" || t === "]";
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

/** @typedef {{ path: string, values: (string | undefined)[] }} Field A value is JSON, or absent. */

/**
 * Yields the fields in which two valid JSON texts differ. Values are compared as they are written,
 * so 1.0 differs from 1.00. White space and the order of an object's fields do not count.
 *
 * @param {string[]} texts
 */
export function differingFields(texts) {
  const [a, b] = texts.map((text) => text.match(token) ?? []);
  return differing(a, b, "", 0);
}

/**
 * @param {string[] | undefined} a the tokens of a value
 * @param {string[] | undefined} b
 * @param {string} path
 * @param {number} depth
 * @returns {Generator<Field>}
 */
function* differing(a, b, path, depth) {
  const values = [a?.join(""), b?.join("")];
  if (values[0] === values[1]) return;
  if (!a || !b || a[0] !== b[0] || depth === comparedDepthMax) {
    yield { path: path.replace(/^\./, ""), values };
    return;
  }

  const [inA, inB] = [members(a), members(b)];
  for (const step of new Set([...inA.keys(), ...inB.keys()]))
    yield* differing(inA.get(step), inB.get(step), path + step, depth + 1);
}

/**
 * Returns the tokens of each member of an object or array, by its step in a path.
 *
 * @param {string[]} tokens
 */
function members(tokens) {
  /** @type {Map<string, string[]>} */
  const found = new Map();
  let depth = 0;
  let start = 1;
  tokens.forEach((t, i) => {
    if (opens(t)) depth++;
    if (closes(t)) depth--;
    const endsMember = i > start && (depth === 0 || (depth === 1 && t === ","));
    if (!endsMember) return;

    if (tokens[0] === "[") {
      found.set(`[${found.size}]`, tokens.slice(start, i));
    } else {
      const name = JSON.parse(tokens[start]);
      const step = /^[\p{L}\d_-]+$/u.test(name) ? `.${name}` : `[${JSON.stringify(name)}]`;
      found.set(step, tokens.slice(start + 2, i));
    }
    start = i + 1;
  });
  return found;
}
