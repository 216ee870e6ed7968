// Package recordio reads and writes records for the HTTP API, as a Kafka client of the cluster.
//
// It uses neither franz-go's consumer nor its producer. The consumer allocates whatever a broker
// sends and hides offset gaps. The producer fails a batch as a whole, and cannot tell a duplicate.
//
// Invariants:
//
//  1. Following the cursors of successive pages yields each record of the selected partitions once,
//     and in offset order within its partition.
//  2. Fetched and decompressed batches stay within the budgets of their Store, and no HTTP client
//     can keep them from being released.
//  3. A call of Produce stores each record at most once, and in order within its partition. A record
//     succeeds only on an acknowledgment with acks=all.
//  4. A record with an idempotency key is stored only by a partition that reads this key. The
//     partition checks that as it decides on the batch.
//  5. Calls share a Kafka request only if they have the same Identity. No call fails because of
//     another's record, or because another has ended.
//  6. Following the cursors of a search yields each match in its range once. A search that has
//     finished has reported every part of the range that it did not examine.
//  7. The offsets of Consume pass only records that it has returned, unless it reports the others.
package recordio

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/httpserver/turns"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/request"
)

// retryPause is the time between two attempts at a partition without a working leader.
const retryPause = 100 * time.Millisecond

// Store holds what all requests share. It is safe for concurrent use, has no connection of its
// own, and has goroutines only during calls.
type Store struct {
	node      int32
	now       func() time.Time
	memory    memory
	producers producerPool
	batching  func(topic string) Batching
	lookups   gatherer[lookupKey, atomic.Pointer[lookupResult]]
	batches   gatherer[route, part]
	keyHash   kgo.TopicPartitioner // only for records with a key, for which it has no state
	turn      atomic.Uint32        // chooses the partition of a record without any key
	// steps admits the steps of searches. They examine records on at most half of the CPUs.
	steps, cpus *turns.Queue[any]
	// Each call of CopyMatches may hold matchesBytes. largeMatches counts the bytes of larger records.
	matchesBytes int
	largeMatches *turns.Queue[any]
}

// New returns a Store that gets its metadata from the given node, and reads within memoryBytes.
// Large batches are decompressed by shared, unless that is nil.
func New(node int32, memoryBytes int64, shared *request.Decompressors, batching func(topic string) Batching, now func() time.Time) *Store {
	s := &Store{node: node, batching: batching, now: now, keyHash: kgo.StickyKeyPartitioner(nil).ForTopic("")}
	s.steps, s.cpus = turns.New[any](stepsMax), turns.New[any](int64(runtime.GOMAXPROCS(0)/2))
	ninth := memoryBytes / 9
	s.matchesBytes, s.largeMatches = int(2*ninth/MatchDownloadsMax), turns.New[any](ninth)
	s.memory.setLimits(memoryBytes - ninth)
	s.memory.shared = cmp.Or(shared, request.NewDecompressors(memlimit.Plan{}))
	return s
}

// Identity is all that a caller's rights and quotas depend on.
type Identity struct {
	// Principal owns the producer IDs that the caller uses.
	Principal string
	Address   netip.Addr
	// Login differs for a user that was deleted and created again.
	Login [16]byte
}

// ForMetadata is the argument of Caller.Borrow for a connection to the Store's node that carries no
// batches, so that no partition or quota delays it.
const ForMetadata = -1

// Caller is the user on whose behalf an operation runs.
type Caller struct {
	Identity
	// Client has the Store's node as its seed. It must not serve another operation meanwhile: a node
	// responds in order on each connection, so a stalled partition would delay both. Only Read
	// needs it.
	Client *adminclient.Client
	// Dial opens a Kafka connection to a node.
	Dial func(ctx context.Context, node int32) (net.Conn, error)
	// Borrow waits for a connection to a node, which nobody else uses until release. Produce may call
	// it for other calls with the same Identity, even after this caller's has returned.
	Borrow func(ctx context.Context, node int32) (_ kmsg.Requestor, release func(), err error)
}

// topic is a topic's metadata at one time.
type topic struct {
	name     string
	id       [16]byte
	leaders  []int32 // by partition; -1 without a leader
	keys     wire.KeySource
	batching Batching // set only by sharedLookUp
}

// lookUp asks a node for a topic's metadata, and never creates the topic. With confirmed, the
// result reflects every change that has completed.
func lookUp(ctx context.Context, node kmsg.Requestor, name string, confirmed bool) (*topic, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	wire.RequestKeySources(req, confirmed)
	resp, err := req.RequestWith(ctx, node)
	switch {
	case err != nil:
	case len(resp.Topics) != 1:
		err = adminclient.ErrMissingResult
	case resp.Topics[0].ErrorCode == kerr.UnknownTopicOrPartition.Code:
		err = ErrNoTopic
	case resp.Topics[0].ErrorCode == kerr.LeaderNotAvailable.Code:
		err = &rejection{kerr.BrokerNotAvailable, "this node cannot confirm that its metadata is current"}
	default:
		err = kerr.ErrorForCode(resp.Topics[0].ErrorCode)
	}
	if err != nil {
		return nil, fmt.Errorf("topic %.249q: %w", name, adminclient.Simplify(err))
	}
	found := &resp.Topics[0]
	t := &topic{name: name, id: found.TopicID, leaders: make([]int32, len(found.Partitions)), keys: wire.KeySourceOf(found)}
	for i := range found.Partitions { // OnceMQ lists them in order
		t.leaders[i] = found.Partitions[i].Leader
	}
	return t, nil
}

// Errors of all operations.
var (
	ErrNoTopic     = errors.New("the topic does not exist")
	ErrNoPartition = errors.New("the partition does not exist")
	// ErrRecreated means that a topic is not the one with which an operation or a cursor began.
	ErrRecreated = errors.New("the topic was deleted and created again")
)

// rejection is a Kafka error with a more specific message.
type rejection struct {
	code    error
	message string
}

func (r *rejection) Error() string { return r.message }
func (r *rejection) Unwrap() error { return r.code }

func (t *topic) checkPartition(partition int32) error {
	if int(partition) >= len(t.leaders) {
		return fmt.Errorf("%w: topic %s has partitions 0 to %d", ErrNoPartition, t.name, len(t.leaders)-1)
	}
	return nil
}

// pause waits for retryPause, and returns false if ctx ends first.
func pause(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(retryPause):
		return true
	}
}

// clientID names the API in the brokers' logs.
const clientID = "oncemq-http"
