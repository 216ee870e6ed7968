// Package produce stores the records of HTTP requests, as an idempotent Kafka producer.
//
// A call of Produce has a sender for each partition, which hands its records over in parts. A
// gatherer joins the parts of concurrent calls, and a delivery sends them as one batch.
//
// Invariants:
//
//  1. A call of Produce stores each record at most once, and in order within its partition. A record
//     succeeds only on an acknowledgment with acks=all.
//  2. A record with an idempotency key is stored only by a partition that reads this key. The
//     partition checks that as it decides on the batch.
//  3. Calls share a Kafka request only if they have the same Identity. No call fails because of
//     another's record, or because another has ended.
package produce

import (
	"context"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/recordclient"
)

// Writer holds what all calls of Produce share. It is safe for concurrent use, has no connection of
// its own, and has goroutines only during calls.
type Writer struct {
	now       func() time.Time
	producers producerPool
	node      Node
	topics    topicCache
	lookups   gatherer[lookupKey, atomic.Pointer[lookupResult]]
	batches   gatherer[route, part]
	keyHash   kgo.TopicPartitioner // only for records with a key, for which it has no state
	turn      atomic.Uint32        // chooses the partition of a record without any key
}

// Node is what a Writer asks its own node without a Kafka request.
type Node interface {
	// Batching says which records can share a batch.
	Batching(topic string) Batching
	MetadataStamp() Stamp
}

// NewWriter returns a Writer for the API of node.
func NewWriter(node Node, now func() time.Time) *Writer {
	return &Writer{node: node, now: now, keyHash: kgo.StickyKeyPartitioner(nil).ForTopic("")}
}

// Identity is all that a caller's rights and quotas depend on.
type Identity struct {
	// Principal owns the producer IDs that the caller uses.
	Principal string
	// Groups are the principals of the caller's user groups.
	Groups  string
	Address netip.Addr
	// Login differs for a user that was deleted and created again.
	Login [16]byte
}

// ForMetadata is the argument of Caller.Borrow for a connection to the API's own node that carries no
// batches, so that no partition or quota delays it.
const ForMetadata = -1

// Caller is the user on whose behalf records are produced.
type Caller struct {
	Identity
	// Borrow waits for a connection to a node, which nobody else uses until release. Produce may call
	// it for other calls with the same Identity, even after this caller's has returned.
	Borrow func(ctx context.Context, node int32) (_ kmsg.Requestor, release func(), err error)
}

// topic is a topic's metadata and its batching at one time.
type topic struct {
	recordclient.Topic
	batching Batching
}
