// @ts-check
// Shows text from users so that it cannot hide or reorder anything.

import { h } from "./dom.js";

/** In a name: whatever is invisible or looks like a space, except the space itself. */
const hiddenInNames = /((?:(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}])+)/u;
/** In a record: control and bidirectional characters, except line feeds and tabs. */
const hiddenInContent = /((?:(?![\n\t])[\p{Cc}\p{Bidi_Control}])+)/u;
/** @type {Record<string, string>} */
const shortEscapes = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };

/** @param {string} characters */
function escaped(characters) {
  return characters.replace(
    /[^]/g,
    (c) => shortEscapes[c] ?? "\\u" + c.charCodeAt(0).toString(16).padStart(4, "0"),
  );
}

/**
 * @param {string} text
 * @param {RegExp} hidden
 */
function marked(text, hidden) {
  return text.split(hidden).map((part, i) => (i % 2 ? h("span.escape", {}, escaped(part)) : part));
}

/**
 * A name or another single line, with its hidden characters as marked escapes.
 *
 * @param {string} text
 */
export function name(text) {
  return h(
    "bdi.name",
    {},
    text === "" ? h("span.escape", {}, "empty") : marked(text, hiddenInNames),
  );
}

/**
 * As name, for places that take only a string.
 *
 * @param {string} text
 */
export function plainName(text) {
  return text.replace(new RegExp(hiddenInNames, "gu"), escaped);
}

/**
 * Several lines, with their hidden characters as marked escapes.
 *
 * @param {string} text
 */
export function content(text) {
  return marked(text, hiddenInContent);
}

/**
 * Quotes a word for a POSIX shell, if it needs that.
 *
 * @param {string} word
 */
export function shellWord(word) {
  return /^[\w.:/@=-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`;
}

/**
 * Makes a sentence of a message. It leaves a first word such as a flag or a URL as it is.
 *
 * @param {string} message
 */
export function sentence(message) {
  return message.replace(/^[a-z](?=[a-z']*,? )/, (c) => c.toUpperCase()).replace(/\.?$/, ".");
}
