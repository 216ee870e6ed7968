// Package rawclient is a minimal Kafka client for checking brokers: one connection, with requests
// and responses passed through unchanged.
//
// It allows what client libraries hide or forbid: a byte-identical retry, five requests in flight,
// a batch with one invalid field, half a frame. Client sends raw bytes, or kmsg types at exactly
// the version that the caller set, optionally pipelined. Batch builds valid uncompressed v2 record
// batches; a test can corrupt a field of the result and call Seal to fix the checksum.
//
//  1. Nothing is retried, reconnected, split, reordered or decompressed.
//  2. Every read and write has the deadline Options.Timeout.
//  3. Every response is checked against Options.MaxFrameBytes before it is allocated.
//  4. Batches are decoded by this package's own code, so that a bug in the broker's parser cannot
//     mask itself.
//
// Data flow: Batch.Bytes -> ProduceRequest.Records -> Send -> connection -> Receive ->
// FetchResponse -> ReadBatches.
package rawclient
