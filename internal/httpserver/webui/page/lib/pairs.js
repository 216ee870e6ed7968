// @ts-check
// Names and values that the user types into one field.

/**
 * Parses lines of NAME=VALUE, and skips blank ones. The value is taken exactly.
 *
 * @param {string | undefined} text
 * @param {string} what the field's name, for the error that an invalid line throws
 * @returns {[name: string, value: string][]}
 */
export function parsePairs(text = "", what) {
  return text.split("\n").flatMap((line, i) => {
    if (line.trim() === "") return [];
    const at = line.indexOf("=");
    if (at < 1) throw new Error(`${what}, line ${i + 1}: must be NAME=VALUE.`);
    return [[line.slice(0, at).trim(), line.slice(at + 1)]];
  });
}
