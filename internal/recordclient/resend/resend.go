// Package resend stores a conflict in its topic under a new idempotency key. The HTTP API and
// `oncemq key resend` share it. It is a Kafka client that needs READ and WRITE on the topic.
//
// Nothing records that a conflict was resent. A repeat has the same idempotency key and goes to the
// partition that holds that key, so the topic drops it as long as it remembers the key.
//
// Invariants:
//
//  1. The record is stored whole, only in the topic with the conflict's topic ID, and only by a
//     partition that reads the new key.
//  2. A success means that the topic has this payload under the new key.
//  3. A conflict that is known to be stored under its own key is not sent.
//  4. Unless the caller forces it, nothing is sent if the topic may have forgotten an earlier
//     resend, or if the conflict was rejected.
package resend

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/keylookup"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/recordclient"
)

const (
	// timeout limits the retries of each step. It covers a failover.
	timeout = 10 * time.Second
	// attemptTimeout limits one request, so that a frozen leader's successor is asked in time.
	attemptTimeout = 4 * time.Second
)

// Errors of Sender.Send, besides those of packages recordclient, keylookup and adminclient.
// Only recordclient.ErrOutcomeUnknown means that the record may be stored.
var (
	ErrInvalidKey    = errors.New("invalid new idempotency key")
	ErrTruncated     = errors.New("the conflict is too large to be read whole")
	ErrAlreadyStored = errors.New("the topic already has this record under its own idempotency key")
	ErrMayBeResent   = errors.New("the conflict may have been sent again already, under a key that has since expired, or ended with a change of dedup.by or dedup.header")
	ErrRejected      = errors.New("the conflict was rejected, so its sender may have sent it again under a new key")
)

// Sender resends conflicts.
type Sender struct {
	Client *adminclient.Client
	// Fetch is as in recordclient.Log.
	Fetch recordclient.FetchFunc
	// Yield ends the retries when it returns true, because others need the client.
	Yield func() bool
	Now   func() time.Time
}

// Request names a conflict.
type Request struct {
	Topic string
	// TopicID, if not empty, must be that of the topic, as adminclient.FormatTopicID writes it.
	TopicID  string
	Position int64
	// Key is the new idempotency key, or nil for DefaultKey.
	Key []byte
	// Force overrides ErrMayBeResent and ErrRejected.
	Force bool
}

// Result says where the record is. Duplicate means that an earlier attempt has stored it.
type Result struct {
	recordclient.Stored
	IdempotencyKey recordjson.Bytes `json:"idempotency_key"`
	Warnings       []string         `json:"warnings,omitempty"`
}

// Send resends one conflict.
func (s *Sender) Send(ctx context.Context, r Request) (Result, error) {
	// The topic's ID is taken first, so the conflict cannot belong to an earlier topic of that
	// name.
	t, err := s.lookUp(ctx, r.Topic)
	if err != nil {
		return Result{}, err
	}
	if r.TopicID != "" && r.TopicID != adminclient.FormatTopicID(t.ID) {
		return Result{}, recordclient.ErrRecreated
	}

	conflict, err := s.Client.Conflict(ctx, r.Topic, r.Position, s.Yield)
	if err != nil {
		return Result{}, err
	}
	rec, err := newRecord(&conflict, r.Key, t)
	if err != nil {
		return Result{}, err
	}

	certain, err := s.checkNotStored(ctx, t, &conflict)
	if err != nil {
		return Result{}, err
	}

	// Force overrides both errors, so the caller must hear of both before it sets that.
	err = s.prepareRepeat(ctx, t, &conflict, rec, r.Force)
	if conflict.Rejected && !r.Force {
		if err != nil {
			return Result{}, fmt.Errorf("%w; also, %w", ErrRejected, err)
		}
		return Result{}, ErrRejected
	}
	if err != nil {
		return Result{}, err
	}
	if err := t.CheckPartition(rec.partition); err != nil {
		return Result{}, err
	}

	result := Result{IdempotencyKey: rec.idempotencyKey}
	result.Stored, err = s.store(ctx, t, rec)
	if !certain && !result.Duplicate {
		result.Warnings = []string{"the record with the old idempotency key could not be compared, because it or its key " +
			"has expired: check that it is not this very record"}
	}
	return result, adminclient.AboutTopic(err, kmsg.ACLOperationWrite, t.Name)
}

func (s *Sender) lookUp(ctx context.Context, name string) (recordclient.Topic, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return recordclient.LookUp(ctx, s.Client.Kafka, name, true)
}

// open returns the log of a topic.
func (s *Sender) open(t recordclient.Topic) *recordclient.Log {
	client := adminclient.New(s.Client.Kafka, adminclient.Timeouts{Request: attemptTimeout, Retry: timeout})
	return &recordclient.Log{Topic: t, Client: client, Now: s.Now, Fetch: s.Fetch, Yield: s.Yield}
}

// checkNotStored returns ErrAlreadyStored if the topic has the conflict's own payload under the old
// key. That happens if the original was in flight and then failed, or if its key has expired and
// the producer has sent the record again. certain is false if the record to compare with is gone.
func (s *Sender) checkNotStored(ctx context.Context, t recordclient.Topic, conflict *adminapi.Conflict) (certain bool, err error) {
	if keylookup.CheckKey(conflict.IdempotencyKey) != nil { // too long for a lookup
		return conflict.Original != nil, nil
	}
	found, err := keylookup.FindOrYield(ctx, s.Client.Kafka, t.Name, conflict.IdempotencyKey, s.Yield)
	if err != nil {
		return false, fmt.Errorf("look up the old idempotency key: %w", err)
	}

	certain = conflict.Original != nil || len(found.Holders) > 0
	for _, holder := range found.Holders {
		at := adminapi.RecordLocation{Partition: holder.Partition, Offset: holder.Offset}
		if conflict.Original != nil && at == *conflict.Original { // the broker has compared these two
			continue
		}

		read, same, err := s.compare(ctx, t, at, conflict)
		if err != nil {
			return false, fmt.Errorf("read the record with the old idempotency key: %w", err)
		}
		if same {
			return true, fmt.Errorf("%w, at offset %d of partition %d", ErrAlreadyStored, at.Offset, at.Partition)
		}
		certain = certain && read
	}
	return certain, nil
}

// compare reports whether the record at a place has the conflict's payload. read is false if that
// record is gone, or cannot be decoded.
func (s *Sender) compare(ctx context.Context, t recordclient.Topic, at adminapi.RecordLocation, conflict *adminapi.Conflict) (read, same bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	span := recordclient.Span{Partition: at.Partition, Next: at.Offset, Until: at.Offset + 1}
	err := s.open(t).Read(ctx, &span, func(r *record.Record) bool {
		read = true
		same = equal(r.Key, conflict.Key) && equal(r.Value, conflict.Value)
		return false
	})

	switch {
	case err == nil, span.Unreadable != nil, errors.Is(err, kerr.OffsetOutOfRange):
		return read, same, nil
	case recordclient.IsFinal(err):
		return false, false, err
	}
	return false, false, adminclient.WithMessage(kerr.LeaderNotAvailable, adminclient.Simplify(err).Error())
}

// equal is bytes.Equal, except that null differs from empty.
func equal(a, b []byte) bool { return bytes.Equal(a, b) && (a == nil) == (b == nil) }
