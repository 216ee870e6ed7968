package keyround

import (
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
)

// A Query has at most QueryKeysMax keys, which have at most QueryBytesMax bytes together.
const (
	QueryKeysMax  = 8192
	QueryBytesMax = 256 << 10
)

// Timeout is how long a leader tries to get a reply from a partition, and to decide a batch.
const Timeout = 3 * time.Second

// Query asks a partition about keys that another one is about to store. It must not be modified.
type Query struct {
	// From is the index of the partition that asks.
	From      int32
	Agreement keyrules.Agreement
	// Keys are not fingerprints, because each partition has its own secret. A query without keys
	// tests whether a partition replies again.
	Keys [][]byte
}

// Reply is one partition's response to a Query. The zero value stands for no reply.
type Reply struct {
	// OK means that a confirmed leader with the query's Agreement has checked all keys.
	OK bool
	// Findings lists the keys that are not Free, in the order of the query.
	Findings []Finding
	// ChecksumSecret is what the partition's keyed checksums are computed with. It is zero unless
	// the partition may have such checksums and a key is Stored.
	ChecksumSecret keyrules.Secret
}

// Finding is what a partition knows about one key.
type Finding struct {
	// Key is an index into Query.Keys.
	Key   int32
	State State
	// Offset and Checksum describe the record of a Stored key.
	Offset   batch.Offset
	Checksum uint32
}

// State says whether a key may be stored. Of the replies for one key, the highest State counts. The
// numbers are sent between nodes.
type State uint8

// The states of a key.
const (
	// Free means that the partition neither holds the key nor will store it without asking.
	Free State = iota
	// Busy means that the partition cannot tell yet.
	Busy
	// Unavailable means that the partition may hold the key, and will not be able to tell soon.
	Unavailable
	// Stored means that the key's record is committed, and on min.insync.replicas replicas.
	Stored
)
