package batch

// Offset is the position of a record in a partition, counted from 0. -1 means "none".
type Offset int64

// ProducerID identifies an idempotent producer. -1 means "none".
type ProducerID int64

// Epoch is a producer epoch, 0 to 32767; -1 means "none". For the leader epoch see Term.
type Epoch int16

// Sequence numbers one producer's records on one partition. It wraps from 2147483647 to 0. -1 means
// "none".
type Sequence int32

// Term is a Raft term as stored in partitionLeaderEpoch. Kafka clients read that field as a signed
// 32-bit leader epoch, so a term must not exceed 2147483647.
type Term uint32
