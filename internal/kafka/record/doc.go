// Package record validates and iterates over the records of a v2 record batch, compressed or not.
//
// Records are validated before they are stored, so that a malformed one cannot block consumers, and
// are read again to look one up. A client's records are never modified, though a Compressor may
// change their codec and a Filter may remove some; Append is for the broker's own records. The
// layout is Kafka's (KIP-98), with zigzag varints:
//
//	length            of the rest of the record
//	attributes        1 byte, unused
//	timestamp delta   from the batch's base timestamp
//	offset delta      0, 1, 2, ...; a Filter leaves gaps
//	key, value        each a length (-1 for null) and that many bytes
//	headers           a count, then a key and a value each; the key is never null
//
// Invariants:
//
//  1. Check and All accept the same input: well-formed varints, ascending offset deltas between 0
//     and the header's last, timestamps that do not overflow, correct record lengths, the header's
//     record count, and no trailing bytes.
//  2. Neither allocates for a valid batch, and both make a single pass over any input.
//  3. A Decompressor never produces more than its limit, so a decompression bomb is rejected.
//  4. The Java client and librdkafka both decode whatever passes CheckFormat and
//     DecompressProduced. The output of a Compressor passes both.
//
// Data flow: a produced batch passes batch.CheckProduce, CheckFormat, DecompressProduced and Check.
// A stored one is read with Decompress and All.
package record
