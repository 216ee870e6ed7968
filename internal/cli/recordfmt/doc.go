// Package recordfmt converts between records and text. Format prints records; Splitter and Input
// parse them.
//
// Invariants:
//
//  1. Keys and values pass through byte for byte. Line ends, delimiters and separators are removed;
//     nothing else is trimmed.
//  2. JSON output round-trips through Input with the same key, value, headers and timestamp.
//     Invalid UTF-8 is base64-encoded, null differs from empty, and input that JSON decoding would
//     alter is rejected.
//  3. Unrecognized input is an error that states the valid form, never a guess.
//  4. A Splitter holds at most one record and one block. A JSONSplitter holds all of a batch.
package recordfmt
