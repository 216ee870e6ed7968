// Package history is the exactly-once checker of `oncemq verify` and the chaos tests. It records
// the batches sent to one partition and their acknowledgments, and compares them with what was read
// back.
//
// Every record carries a unique value: a producer and an increasing number (Value, AppendPayload,
// ParsePayload). With unique values and acknowledged offsets the check needs only sorting, and
// takes O(n log n) for n records.
//
// Use one History per partition. Call Invoke before sending a batch; Stored, Acknowledged or
// Rejected after its response (none if the outcome stays unknown); Read for each pass over the log;
// and Check at the end. A retry of the same bytes is the same send and is not invoked again. Trim
// and MayRepeat allow for record deletion and producer expiry during the test.
//
// A correct partition satisfies the following. Result counts the violations of each.
//
//  1. Every acknowledged value that was not trimmed is present (Lost), at the acknowledged offset
//     (WrongOffset).
//  2. No value appears at two offsets (Duplicate), unless it may repeat.
//  3. No value appears that was definitely rejected or never sent (Phantom).
//  4. A batch is stored whole, at consecutive offsets, or not at all (Torn). Its start may be
//     trimmed.
//  5. The values of one producer appear in the order of their numbers (Reordered).
//  6. All reads agree on the value at each offset (Divergent), and each read gets every offset of
//     its range once, in ascending order (Gap).
//  7. All responses to a batch and its retries agree (Contradicted).
//  8. CheckRealTime only: a batch acknowledged before another send began precedes it in the log
//     (Stale).
//
// A partition with idempotency keys has a KeyHistory instead, in which a value is a key that is sent
// many times. Rules 2, 3 and 5 stay, and these replace the others:
//
//  1. Every acknowledged key is present (Lost).
//  2. An acknowledgment names the key's record, a gap of its own behind that record, or no offset.
//     The send that stored the record names no other offset (WrongOffset).
//  3. All reads agree (Divergent) and ascend, and each missing offset is a duplicate's (Gap, which
//     here counts stretches of offsets).
package history
