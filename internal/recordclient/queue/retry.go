package queue

import (
	"context"
	"errors"
	"iter"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// This file copies dead letters to the retry topic.

const (
	// batchBytes limits a batch of several retries. A larger record goes alone, and is compressed.
	batchBytes = 512 << 10
	codecZstd  = 4
)

// openRetries fails unless a retry would be stored once, kept, and delivered to the group.
func (r *run) openRetries(ctx context.Context) error {
	retries, err := r.ledger.retryLog(ctx)
	if err != nil {
		return err
	}
	if retries == nil {
		return r.errNoRetryTopic()
	}

	v, err := r.checkRetryTopic(ctx)
	if err != nil {
		return err
	}
	retries.Keys = wire.KeySource{By: v.Keys.Source(), Header: v.Keys.Header, IgnoreCase: v.Keys.IgnoreCase}
	r.limit = min(batchBytes, v.MessageBytes/2)

	g := r.group
	if g.effective[resetSetting] != "earliest" {
		has, err := r.positions(ctx)
		if err != nil {
			return err
		}
		if !has[adminclient.TopicPartition{Topic: retries.Name, Partition: letterlog.RetryPartition}] {
			return errorOf(ErrUnsuitable, "the group has no start offset in %s, and would skip its records; `oncemq group create` stores one", retries.Name)
		}
	}

	if len(g.members) == 0 && !g.hidden {
		r.warnf("the group has no workers; retried records wait until one subscribes to %s", retries.Name)
	}
	r.warnUnlessSubscribed(g)
	r.retriesOpen = true
	return nil
}

// newRecord returns a record that shares no memory with the arguments.
func newRecord(key, value []byte, headers iter.Seq2[[]byte, []byte]) (copied record.Record) {
	for r := range record.All(record.AppendWithHeaders(nil, 0, key, value, headers), batch.Header{Count: 1}) {
		copied = r
	}
	return copied
}

// send stores records in the retry topic, in as few batches as fit it, and updates their status.
func (r *run) send(ctx context.Context, partition int32, due []*outgoing) error {
	if len(due) > 0 && !r.retriesOpen {
		if err := r.openRetries(ctx); err != nil {
			return err
		}
	}

	for len(due) > 0 {
		n := 1
		for size := len(due[0].retry.Encoded); n < len(due); n++ {
			if size += len(due[n].retry.Encoded); size > r.limit {
				break
			}
		}

		if err := r.sendBatch(ctx, partition, due[:n]); err != nil {
			return err
		}
		due = due[n:]
	}
	return nil
}

func (r *run) sendBatch(ctx context.Context, partition int32, due []*outgoing) error {
	encoded := r.encode(due)
	retries := r.ledger.retries

	ack, attempts, err := retries.Store(ctx, letterlog.RetryPartition, encoded)
	if errors.Is(err, kerr.MessageTooLarge) && len(due) == 1 {
		due[0].setStatus(TooLarge, "its %d bytes exceed the max.message.bytes of %s", len(encoded), retries.Name)
		return nil
	}
	if err != nil {
		return topicError(err, kmsg.ACLOperationWrite, retries.Name, "write to")
	}

	// The topic drops a record for its key alone, so only the ledger shows that a retry is there.
	outcomes := wire.OutcomesOf(ack)
	if len(outcomes) > 0 {
		if err := r.ledger.judge(ctx, partition, lettersOf(due)); err != nil {
			return err
		}
	}

	for i, o := range due {
		switch outcome := outcomes.Of(i); {
		case outcome == wire.OutcomeConflict:
			o.setStatus(Uncertain, "%s has another record under the ID of this dead letter", retries.Name)
		case outcome != wire.OutcomeStored && o.Status != Retried:
			o.setStatus(Uncertain, "%s has dropped it as a duplicate of a deleted record", retries.Name)
		default:
			// A duplicate of a repeated request is from the attempt whose response was lost.
			o.Sent = outcome == wire.OutcomeStored || attempts > 1
			o.close(Retried)
		}
	}
	return nil
}

func (r *run) encode(due []*outgoing) []byte {
	plain := make([]byte, batch.HeaderSize)
	for i, o := range due {
		headers := o.retry.Headers()
		if r.ledger.mayBeTrimmed(&o.Letter) {
			headers = withHeaders(headers, newHeader(headerID, r.ledger.forcedKey(o.retry.LastHeader(headerID))))
		}
		plain = record.AppendWithHeaders(plain, int32(i), o.retry.Key, o.retry.Value, headers)
	}
	batch.PutHeader(plain, int32(len(due)), r.Now().UnixMilli())
	if len(plain) <= r.limit {
		return plain
	}

	// Compression fails only if it would not make the batch smaller.
	compressor, _ := record.NewCompressor(record.Encoding{Codec: codecZstd, Level: 3}) // a valid encoding
	packed := make([]byte, min(len(plain), messageBytesMax))
	n, err := compressor.Compress(packed[batch.HeaderSize:], plain[batch.HeaderSize:])
	if err != nil {
		return plain
	}
	packed = packed[:batch.HeaderSize+n]
	copy(packed, plain[:batch.HeaderSize])
	batch.SetCodec(packed, codecZstd)
	return packed
}
