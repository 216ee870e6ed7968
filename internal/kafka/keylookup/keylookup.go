// Package keylookup finds the partitions that hold an idempotency key, as a Kafka client. The
// command line, the HTTP API and package producer share it.
//
// It asks the leader of every partition, because a producer can send a key to any of them.
//
// Invariants:
//
//  1. A key is reported as absent only if every partition has said so, and the list of
//     partitions was confirmed after the lookup began. A broker that ignores the key has said
//     nothing.
//  2. A partition that fails does not hide the holders among the others.
package keylookup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

const (
	// Timeout limits a lookup. It covers the failover from a frozen leader.
	Timeout = 15 * time.Second
	// foundTimeout limits the retries once a holder is known, which is all that most callers need.
	foundTimeout = 2 * time.Second
	// requestTimeout exceeds the 3 s after which a node gives up on a partition and responds for the
	// others.
	requestTimeout = 4 * time.Second
	retryPause     = 100 * time.Millisecond
)

// Errors of Find. A retry can help only after ErrUnavailable.
var (
	ErrNoTopic     = errors.New("the topic does not exist")
	ErrNoKeys      = errors.New("the topic has no idempotency keys to look up")
	ErrUnsupported = errors.New("the broker cannot look up idempotency keys")
	ErrUnavailable = errors.New("cannot tell whether the key is stored")
)

var (
	errNoLeader    = errors.New("no leader")
	errNoResult    = errors.New("the response has no result")
	errUnconfirmed = errors.New("the node cannot confirm that its metadata is current")
)

// deniedError is TOPIC_AUTHORIZATION_FAILED with the right that is missing.
type deniedError struct{}

func (deniedError) Error() string {
	return wire.Needs(kmsg.ACLOperationRead, kmsg.ACLResourceTypeTopic)
}
func (deniedError) Unwrap() error { return kerr.TopicAuthorizationFailed }

// Holder is a partition that holds the key.
type Holder struct {
	Partition int32 `json:"partition"`
	Offset    int64 `json:"offset"`
	// Timestamp is the record's, in Unix milliseconds. It is nil if the record is deleted or has none.
	Timestamp *int64 `json:"ts"`
	// RemainingMillis is the time until the key expires, unless it is evicted before.
	RemainingMillis int64 `json:"remaining_window_ms"`
}

// Result is the outcome of a lookup.
type Result struct {
	// Holders is sorted by partition, and not nil.
	Holders []Holder
	// Incomplete, if not nil, says why there may be further holders. Holders is not empty then.
	Incomplete error
}

// CheckKey returns an error for a key that cannot be looked up.
func CheckKey(key []byte) error {
	if len(key) == 0 || len(key) > wire.LookupKeyBytesMax {
		return fmt.Errorf("the idempotency key has %d bytes: must have 1 to %d", len(key), wire.LookupKeyBytesMax)
	}
	return nil
}

// Find looks up a key, and retries until Timeout has passed or ctx ends. It never creates the
// topic. The error is that of CheckKey, or wraps one of this package, kgo.ErrClientClosed or the
// *kerr.Error of a final rejection.
func Find(ctx context.Context, client *kgo.Client, topic string, key []byte) (Result, error) {
	return FindOrYield(ctx, client, topic, key, func() bool { return false })
}

// FindOrYield is like Find for a client that others may need. It does not retry while yield returns
// true.
func FindOrYield(ctx context.Context, client *kgo.Client, topic string, key []byte, yield func() bool) (Result, error) {
	if err := CheckKey(key); err != nil {
		return Result{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	s := search{client: client, topic: topic, key: key, yield: yield}
	err := s.repeat(ctx, nil, func() bool { return len(s.holders()) > 0 })
	if err != nil && !isFinal(err) {
		ctx, cancel := context.WithTimeout(ctx, foundTimeout)
		defer cancel()
		err = s.repeat(ctx, err, func() bool { return false })
	}
	switch holders := s.holders(); {
	case err == nil || len(holders) > 0:
		return Result{holders, err}, nil
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return Result{}, deniedError{}
	case isFinal(err):
		return Result{}, err
	}
	return Result{}, fmt.Errorf("%w: %s", ErrUnavailable, err.Error())
}

// isFinal reports whether another attempt would fail in the same way.
func isFinal(err error) bool {
	code, isKafka := errors.AsType[*kerr.Error](err)
	return isKafka && !code.Retriable ||
		slices.ContainsFunc([]error{ErrNoTopic, ErrNoKeys, ErrUnsupported, kgo.ErrClientClosed}, func(e error) bool { return errors.Is(err, e) })
}

// search is the state of one lookup.
type search struct {
	client *kgo.Client
	topic  string
	key    []byte
	yield  func() bool

	topicID [16]byte
	results []partitionResult // by partition
}

type partitionResult struct {
	holder *Holder
	err    error // nil once the partition has said whether it holds the key
}

func (s *search) holders() []Holder {
	holders := []Holder{}
	for _, r := range s.results {
		if r.holder != nil {
			holders = append(holders, *r.holder)
		}
	}
	return holders
}

// repeat makes attempts until one succeeds or fails for good, enough or s.yield returns true, or ctx
// ends. err is the error of the previous attempt, if there was one.
func (s *search) repeat(ctx context.Context, err error, enough func() bool) error {
	for {
		if err != nil {
			if s.yield() {
				return err
			}
			if !delay.Sleep(ctx, retryPause) {
				return err
			}
		}
		latest := s.attempt(ctx)
		if latest != nil && ctx.Err() != nil {
			return cmp.Or(err, latest) // an attempt that was cut short does not show the cause
		}
		err = latest
		if err == nil || isFinal(err) || enough() {
			return err
		}
	}
}

// attempt asks the partitions that have no result yet, with one request to each leader.
func (s *search) attempt(ctx context.Context) error {
	topic, err := s.describe(ctx)
	if err != nil {
		return err
	}
	if topic.TopicID != s.topicID {
		s.topicID, s.results = topic.TopicID, nil
	}
	byLeader := make(map[int32][]int32)
	for i := range topic.Partitions { // OnceMQ lists them in order
		if i == len(s.results) {
			s.results = append(s.results, partitionResult{err: errNoResult})
		}
		switch r, leader := &s.results[i], topic.Partitions[i].Leader; {
		case r.err == nil:
		case leader < 0:
			r.err = errNoLeader
		default:
			byLeader[leader] = append(byLeader[leader], int32(i))
		}
	}
	var asking panics.Group
	for _, leader := range slices.Sorted(maps.Keys(byLeader)) {
		asking.Go(func() { s.ask(ctx, leader, byLeader[leader]) })
	}
	asking.Wait()
	return s.failure()
}

// failure returns an error if partitions have no result. It is final only if all their errors are,
// or if access is denied.
func (s *search) failure() error {
	named, failed := -1, 0
	for i, r := range s.results {
		if errors.Is(r.err, kerr.TopicAuthorizationFailed) {
			return kerr.TopicAuthorizationFailed
		}
		if r.err == nil {
			continue
		}
		failed++
		if named < 0 || isFinal(s.results[named].err) && !isFinal(r.err) {
			named = i
		}
	}
	switch failed {
	case 0:
		return nil
	case 1:
		return fmt.Errorf("partition %d was not checked: %w", named, s.results[named].err)
	}
	return fmt.Errorf("partition %d and %d more were not checked: %w", named, failed-1, s.results[named].err)
}

// describe returns the confirmed metadata of the topic, if its keys can be looked up.
func (s *search) describe(ctx context.Context) (*kmsg.MetadataResponseTopic, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &s.topic}}
	wire.RequestKeySources(req, true)
	resp, err := req.RequestWith(ctx, s.client)
	if err != nil || len(resp.Topics) != 1 {
		return nil, fmt.Errorf("get metadata: %w", cmp.Or(err, errNoResult))
	}
	topic := &resp.Topics[0]
	switch by := wire.KeySourceOf(topic).By; {
	case topic.ErrorCode == kerr.UnknownTopicOrPartition.Code:
		return nil, ErrNoTopic
	case topic.ErrorCode == kerr.LeaderNotAvailable.Code:
		return nil, errUnconfirmed
	case topic.ErrorCode != 0:
		return nil, kerr.ErrorForCode(topic.ErrorCode)
	case by == "":
		return nil, fmt.Errorf("%w: Apache Kafka has none", ErrUnsupported)
	case by != "header" && by != "key":
		return nil, fmt.Errorf("%w: it has dedup.by=%.20s, and a lookup needs dedup.by=header or key", ErrNoKeys, by)
	}
	return topic, nil
}

// ask sets the results of a leader's partitions.
func (s *search) ask(ctx context.Context, leader int32, partitions []int32) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	const latest = -1 // the cheapest timestamp for a broker that ignores the key
	req := kmsg.NewPtrListOffsetsRequest()
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: s.topic}}
	for _, index := range partitions {
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp = index, latest
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	wire.RequestKeyLookup(req, s.key)
	var rows []kmsg.ListOffsetsResponseTopicPartition
	resp, err := req.RequestWith(ctx, s.client.Broker(int(leader)))
	if err == nil && len(resp.Topics) == 1 {
		rows = resp.Topics[0].Partitions
	}
	for i, index := range partitions {
		r := partitionResult{err: cmp.Or(err, errNoResult)}
		if i < len(rows) && rows[i].Partition == index {
			r.holder, r.err = holderOf(&rows[i])
		}
		if r.err != nil {
			r.err = fmt.Errorf("node %d: %w", leader, r.err)
		}
		s.results[index] = r
	}
}

// holderOf returns nil and no error for a partition that does not hold the key.
func holderOf(row *kmsg.ListOffsetsResponseTopicPartition) (*Holder, error) {
	remaining, lookedUp := wire.KeyWindowOf(row)
	switch {
	case row.ErrorCode != 0:
		return nil, kerr.ErrorForCode(row.ErrorCode)
	case !lookedUp:
		return nil, fmt.Errorf("%w: upgrade it", ErrUnsupported)
	case row.Offset < 0:
		return nil, nil
	}
	h := &Holder{Partition: row.Partition, Offset: row.Offset, RemainingMillis: remaining.Milliseconds()}
	if row.Timestamp != -1 {
		h.Timestamp = new(row.Timestamp)
	}
	return h, nil
}
