// Package recordfmt is records as text: Format prints them, Splitter and Input make records of text again.
//
// Invariants:
//
//  1. Bytes are kept: a key and a value go out and come in as they are. What stands between two records, or between a
//     key and its value, belongs to neither; nothing else is trimmed.
//  2. What JSON prints, Input reads: key, value, headers and time are the same again. Bytes that are no UTF-8 text have a
//     form of their own; null is not the same as empty; text that JSON could not give back unchanged is refused.
//  3. What is not understood is an error that says what would be right, and never a guess.
//  4. A Splitter holds at most one record and one block.
package recordfmt
