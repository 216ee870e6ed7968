package keyround

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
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
	// Keys is empty in a query that only tests whether a partition replies again.
	Keys [][]byte

	// The remaining fields are zero below cluster version 4.

	// Term is that of the leader that asks, and Revision that of its settings.
	Term     batch.Term
	Revision uint64
	// Met means that the leader has met the leaders of all partitions that it asks; see Meetings.
	Met bool
	// Fingerprints has the fingerprint of each key under the secret with the ID Secret. A partition
	// with that secret need not hash the keys.
	Fingerprints []keyindex.Fingerprint
	Secret       keyrules.SecretID
}

// NeedsConfirmation reports whether a leader must confirm its leadership before it replies to q.
// revision is that of its committed settings, and sendsTerms says whether they have cluster version 4.
//
// Meetings rely on the leader's successors to ask, and to send their terms. Its committed settings
// bind them to both, until they learn of a change that is newer than what the query's sender knows.
// An older revision would not: the topic may have had partition scope in between.
func (q *Query) NeedsConfirmation(revision uint64, sendsTerms bool) bool {
	return !q.Met || !sendsTerms || revision < q.Revision
}

// Reply is one partition's response to a Query. The zero value stands for no reply.
type Reply struct {
	// OK means that a leader with the query's Agreement has checked all keys.
	OK bool
	// Term is that leader's, or 0 below cluster version 4. Unconfirmed means that no majority has
	// confirmed it since the query arrived. No key is Stored in such a reply.
	Term        batch.Term
	Unconfirmed bool
	// Findings lists the keys that are not Free, in the order of the query.
	Findings []Finding
	// ChecksumSecret is what the partition's keyed checksums are computed with. It is zero unless
	// the partition may have such checksums and a key is Stored.
	ChecksumSecret keyrules.Secret
}

// HasStored reports whether any key is Stored.
func (r *Reply) HasStored() bool {
	return slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.State == Stored })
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
