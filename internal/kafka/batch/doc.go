// Package batch parses, validates and updates the header of a v2 record batch in place, without
// decoding its records.
//
// A batch keeps the client's bytes from the socket to the disk to the consumer. The broker sets two
// header fields, baseOffset and partitionLeaderEpoch. The CRC covers neither, so nothing is
// recomputed or copied. There are four exceptions, which also update the CRC: a maxTimestamp that
// disagrees with the records is corrected, a topic's compression.type may change the codec,
// LogAppendTime sets the timestamp type and maxTimestamp, and records with a known idempotency key
// are removed. The layout is Kafka's (KIP-98), big-endian:
//
//	at  size  field
//	 0     8  baseOffset            0 from a client; assigned by the broker
//	 8     4  batchLength           bytes after this field; at least 49, the rest of the header
//	12     4  partitionLeaderEpoch  set by the broker to its Raft term
//	16     1  magic                 2
//	17     4  crc                   CRC-32C of everything from attributes to the end
//	21     2  attributes            bits 0-2 codec, 3 timestamp type, 4 transactional,
//	                                5 control, 6 delete horizon
//	23     4  lastOffsetDelta       last record's offset (and sequence) minus the first's
//	27     8  baseTimestamp
//	35     8  maxTimestamp
//	43     8  producerId            -1: none
//	51     2  producerEpoch         -1: none
//	53     4  baseSequence          ignored without a producer ID
//	57     4  recordCount
//	61        records
//
// Invariants for the header h of a batch that passed CheckProduce or CheckStored:
//
//	(B1) HeaderSize <= h.Size <= len(input), and the CRC matches those h.Size bytes
//	(B2) 1 <= h.Count == h.LastOffsetDelta + 1
//	(B3) producer ID, epoch and base sequence are all >= 0, or ID and epoch are -1; a
//	     transaction marker has no sequence
//	(B4) 0 <= h.BaseOffset <= MaxBaseOffset, so h.NextOffset() does not overflow
//
// CheckCompacted relaxes (B2) to 1 <= h.Count <= h.LastOffsetDelta + 1.
//
// Data flow: the server calls CheckProduce on a produce request, and package record validates the
// records. The partition deduplicates by Header.Identity and calls SetOffsetAndTerm. The log writes
// the bytes unchanged and calls CheckCompacted when it reads them back.
package batch
