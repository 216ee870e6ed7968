// Package record looks inside record batches of format v2: at each record, compressed or not.
//
// What a client sends is checked before it is stored, so that no consumer chokes on it, and read again where a record is
// looked for. The bytes of a client's batch are never written; Append is for records of the broker's own. The layout of a record is Kafka's (KIP-98); numbers
// are varints in zigzag encoding:
//
//	length            of what follows
//	attributes        1 byte, without a meaning yet
//	timestamp delta   to the batch's base timestamp
//	offset delta      0, 1, 2, ...
//	key, value        each a length, -1 for null, and as many bytes
//	headers           their number, and for each a key and a value; the key is never null
//
// Invariants:
//
//  1. Check and All accept the same records: all numbers well-formed, offset deltas from 0 up without a gap, no timestamp out
//     of range, each record as long as it says, as many records as the header says, and not a byte more.
//  2. Neither allocates anything for a right batch, and no input makes them read twice.
//  3. An Inflater writes no more than it was given room for: a bomb is refused and not inflated.
//
// Path of the data: batch.CheckProduce has passed a batch -> Inflater.Inflate when it is compressed -> Check; or, for one that is
// stored, -> All.
package record
