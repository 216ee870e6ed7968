package deadletter

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// readsPerWrite limits the time of a write whose records are in many batches.
const readsPerWrite = 64

// causeMessages are Kafka's values of the header __dlq.errors.message.
var causeMessages = map[share.Outcome]string{
	share.Rejected:  "Offset rejected by client.",
	share.Exhausted: "Offset delivery count exceeded the threshold.",
}

// Omission is why a dead letter lacks a copy of its record.
type Omission string

// The reasons for an omission.
const (
	Deleted    Omission = "deleted"
	Disabled   Omission = "disabled" // the group wants no copies
	TooLarge   Omission = "too-large"
	Unreadable Omission = "unreadable"
)

// Stored is a batch that has been read from a partition.
type Stored struct {
	batch.Header
	// Each visits the records, each of which is valid only during its visit. It fails if the batch
	// cannot be decoded, which is permanent.
	Each func(visit func(*record.Record)) error
}

// ReadFunc calls use with the first batch that ends at or above an offset, if there is one. The batch
// is valid only during that call. The read covers the offsets before next, which is above from, and
// proves that those that the batch lacks have no record.
type ReadFunc func(ctx context.Context, from batch.Offset, use func(Stored)) (next batch.Offset, err error)

// Failures are the records of one partition that a share group has rejected or exhausted.
type Failures struct {
	share.DeadLetters
	Source metadata.PartitionID
	Read   ReadFunc
	// Copy is errors.deadletterqueue.copy.record.enable.
	Copy bool
}

// Written describes the dead letters that a write has committed.
type Written struct {
	// Next is the offset after the last of their records.
	Next batch.Offset
	// Omitted has the records that should have been copied and were not, in ascending order.
	Omitted []Omitted
	// Pause accompanies an error. It is how much later than usual the write should be repeated, because
	// it has read a large batch.
	Pause time.Duration
}

// Omitted is a record whose dead letter has only the added headers.
type Omitted struct {
	Offset batch.Offset
	Reason Omission
}

// WriteFailures commits the dead letters of as many of the first failures as fit in one batch, and
// may be repeated. An error that only an operator can end says how.
func (s *Service) WriteFailures(ctx context.Context, f Failures) (Written, error) {
	view := s.cfg.Node.Topics()
	source, exists := view.ByID(f.Source.Topic)
	if !exists {
		return Written{}, metadata.ErrUnknownTopic
	}
	target, err := findTarget(view, s.cfg.Node.EffectiveSettings(), f.Topic, source)
	if err != nil {
		return Written{}, err
	}

	empty := failureBatch{
		failures:   f,
		sourceName: source.Name,
		target:     new(s.cfg.Node.EffectiveSettings().ForTopic(target.Settings)),
		idHeader:   settings.TopicKeys(target.Settings).Header,
		room:       batchBytes,
		roomMax:    metadata.ConflictBytesMax,
	}

	// As in Kafka, the dead letters of one partition all go to one partition.
	to := destination{topic: target.ID, index: f.Source.Partition % int32(len(target.Partitions))}

	// Only the stored batch tells how much memory a large dead letter needs, and a wait for memory must
	// hold neither that batch nor a decompressor. So the batch starts over with more room.
	for {
		b := empty
		switch err := s.writeBatch(ctx, to, &b); {
		case errors.Is(err, errNeedsRoom):
			empty.room = b.room
			empty.plainBytes = b.plainBytes
		case err != nil:
			return Written{Pause: b.pause()}, fmt.Errorf("write to partition %d: %w", to.index, err)
		default:
			return b.written, nil
		}
	}
}

// writeBatch builds and commits a batch.
func (s *Service) writeBatch(ctx context.Context, to destination, b *failureBatch) error {
	partition := metadata.PartitionID{Topic: to.topic, Partition: to.index}
	return s.cfg.Hub.WithLeader(ctx, partition, func(ctx context.Context, leader int32) error {
		claim, err := to.claim(ctx, &s.sending, int64(b.room))
		if err != nil {
			return err
		}
		defer claim.Release()

		if err := b.build(ctx); err != nil {
			return err
		}
		claim.Shrink(int64(cap(b.data)))

		return s.send(ctx, leader, to, b.data)
	})
}

// failure is one record that awaits its dead letter.
type failure struct {
	offset batch.Offset
	count  share.DeliveryCount
	cause  share.Outcome
	// holds and retries are as in share.Failed.
	holds   bool
	retries uint32
}

// hold returns the value of letterlog.HeaderHold, or "".
func (f failure) hold() string {
	if !f.holds {
		return ""
	}
	return strconv.FormatUint(uint64(f.retries), 10)
}

// key returns the dead letter's idempotency key. A reopened head that fails again needs a new dead letter.
func (f failure) key(id share.StateID, origin string) string {
	key := fmt.Sprintf("%x-%d%s", id, f.offset, origin)
	if f.retries > 0 {
		key += fmt.Sprintf("-r%d", f.retries)
	}
	return key
}

// failureBatch builds a batch with the dead letters of the first failures.
type failureBatch struct {
	failures   Failures
	sourceName string
	// target has the settings of the dead-letter topic, and idHeader is its dedup.header.
	target   *settings.Values
	idHeader string
	// room is the memory for data, which a large dead letter can have raised up to roomMax.
	room, roomMax int

	// waiting has the failures that may still be added. It is emptied when the batch is full.
	waiting []failure
	// origin ends the idempotency keys of the stored batch that is being added, which has sourceCodec.
	origin      string
	sourceCodec int8
	// largeErr is why a large dead letter could not be added.
	largeErr error
	// plainBytes is the uncompressed size of the largest stored batch so far.
	plainBytes int

	data    []byte
	codec   int8
	count   int32
	written Written
}

// build sets data to a batch with at least one dead letter, or fails.
func (b *failureBatch) build(ctx context.Context) (err error) {
	for _, f := range b.failures.Records {
		for offset := f.First; offset < f.Next; offset++ {
			b.waiting = append(b.waiting, failure{offset: offset, count: f.Count, cause: f.Cause, holds: f.Holds, retries: f.Retries})
		}
	}
	b.data = make([]byte, batch.HeaderSize)

	for reads := 0; len(b.waiting) > 0 && reads < readsPerWrite && err == nil; reads++ {
		err = b.addRead(ctx)
	}

	// The records before a failed read need not wait for it. The next write meets the error again.
	switch {
	case b.count > 0:
		batch.PutHeader(b.data, b.count, 0) // the leader sets the time
		batch.SetCodec(b.data, b.codec)
		return nil
	case b.largeErr != nil:
		return b.largeErr
	default:
		return fmt.Errorf("read the failed record: %w", err)
	}
}

// limit returns the size up to which dead letters share a batch.
func (b *failureBatch) limit() int { return min(b.target.MessageBytes, batchBytes) }

// addRead adds the failures that one read covers.
func (b *failureBatch) addRead(ctx context.Context) error {
	next, err := b.failures.Read(ctx, b.waiting[0].offset, b.addStored)
	if err == nil {
		b.addWithoutRecords(next, Deleted)
	}
	return err
}

// addStored adds the failures up to the end of a batch.
func (b *failureBatch) addStored(stored Stored) {
	b.addWithoutRecords(stored.BaseOffset, Deleted)

	// After an operator has accepted a loss, another record can get an offset that has a dead letter
	// under the same state ID. Its batch tells the two apart, and compaction changes neither field.
	b.origin = fmt.Sprintf("-%d-%d", stored.Term, stored.BaseTimestamp)
	defer func() { b.origin = "" }()
	b.sourceCodec = stored.Codec()

	reason := Deleted
	if b.failures.Copy && b.addRecords(stored) != nil {
		reason = Unreadable
	}
	b.addWithoutRecords(stored.NextOffset(), reason)
}

// addRecords adds the failures whose records a batch has. It fails as Stored.Each does.
func (b *failureBatch) addRecords(stored Stored) error {
	// A large record is usually most of its batch. The margin covers the added headers and a weaker
	// compression than the producer's, so that one pass over the record is enough.
	if b.count == 0 && b.raiseRoom(stored.Size+stored.Size/4) {
		b.largeErr = errNeedsRoom
		b.waiting = nil
		return nil
	}

	plainBytes := 0
	err := stored.Each(func(r *record.Record) {
		plainBytes += len(r.Encoded)
		b.addRecord(r)
	})
	b.plainBytes = max(b.plainBytes, plainBytes)
	return err
}

// addRecord adds the failures up to a record, which need not have failed itself.
func (b *failureBatch) addRecord(r *record.Record) {
	b.addWithoutRecords(r.Offset, Deleted)
	if len(b.waiting) == 0 || b.waiting[0].offset != r.Offset {
		return
	}

	size := record.Size(0, r.Key, r.Value, b.headers(r, ""))
	if b.count > 0 || batch.HeaderSize+size <= b.limit() {
		b.add(r, "")
		return
	}

	b.largeErr = b.addLarge(r, size)
	if b.largeErr != nil {
		b.waiting = nil
	}
}

func (b *failureBatch) addWithoutRecords(below batch.Offset, reason Omission) {
	if !b.failures.Copy {
		reason = Disabled
	}
	for len(b.waiting) > 0 && b.waiting[0].offset < below {
		b.add(&record.Record{}, reason)
	}
}

// add adds the dead letter of the first waiting failure with a copy of r, or ends the batch.
func (b *failureBatch) add(r *record.Record, reason Omission) {
	headers := b.headers(r, reason)
	size := len(b.data) + record.Size(b.count, r.Key, r.Value, headers)
	if size > b.limit() && b.count > 0 {
		b.waiting = nil
		return
	}

	offset := b.waiting[0].offset
	b.waiting = b.waiting[1:]
	b.data = slices.Grow(b.data, size-len(b.data))
	b.data = record.AppendWithHeaders(b.data, b.count, r.Key, r.Value, headers)
	b.count++

	b.written.Next = offset + 1
	if reason != "" && reason != Disabled {
		b.written.Omitted = append(b.written.Omitted, Omitted{Offset: offset, Reason: reason})
	}
}

// headers returns those of r, and then the added ones of the first waiting failure.
func (b *failureBatch) headers(r *record.Record, reason Omission) iter.Seq2[[]byte, []byte] {
	type header struct{ name, value string }
	f := b.waiting[0]
	added := []header{
		{letterlog.KafkaPrefix + "topic", b.sourceName},
		{letterlog.KafkaPrefix + "partition", strconv.Itoa(int(b.failures.Source.Partition))},
		{letterlog.KafkaPrefix + "offset", strconv.FormatInt(int64(f.offset), 10)},
		{letterlog.KafkaPrefix + "group", b.failures.Group},
		{letterlog.KafkaPrefix + "delivery.count", strconv.Itoa(int(f.count))},
		{letterlog.KafkaPrefix + "message", causeMessages[f.cause]},
		{letterlog.HeaderOmitted, string(reason)},
		{b.idHeader, f.key(b.failures.ID, b.origin)},
		{letterlog.HeaderHold, f.hold()},
	}

	return func(yield func(name, value []byte) bool) {
		// The record's own idempotency key must survive, because whoever resends the record needs it.
		for name, value := range r.Headers() {
			if slices.ContainsFunc(added, func(h header) bool { return h.name == string(name) }) {
				name = append([]byte(letterlog.OriginalPrefix), name...)
			}
			if !yield(name, value) {
				return
			}
		}

		for _, h := range added {
			if h.value != "" && !yield([]byte(h.name), []byte(h.value)) {
				return
			}
		}
	}
}
