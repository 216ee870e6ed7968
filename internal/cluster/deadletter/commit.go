package deadletter

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// commit stores a complete upload in the local leader, and releases its claim.
func (s *Service) commit(ctx context.Context, replica *partition.Replica, to destination, u *upload) error {
	// A probe submits a batch that is marked as invalid. The partition says so only if it has no
	// retriable reason to reject a batch, and a majority has confirmed its leader.
	probe := len(u.data) == 0
	if probe {
		u.data = record.Append(make([]byte, batch.HeaderSize), 0, nil, nil)
		batch.PutHeader(u.data, 1, 0)
	}

	submission, err := s.newSubmission(replica, to, u.data)
	if err == nil {
		err = ctx.Err() // the sender repeats a write that it has given up
	}
	if err != nil {
		u.drop()
		return err
	}
	submission.Invalid = probe

	if to.takesConflicts() {
		err = submit(ctx, replica, submission, u.claim)
	} else {
		err = s.commitFailures(ctx, replica, to, submission, u.claim)
	}
	if probe && errors.Is(err, partition.ErrInvalid) {
		return nil
	}
	return err
}

// commitFailures is submit for a user's topic, which can have any settings.
//
// A repeated dead letter differs from the stored one if copying has been turned on or off in between,
// and dedup.conflict=reject would then fail its batch forever. So the partition is asked to name the
// records whose keys it knows, which it does once they are committed, and the rest is submitted again.
func (s *Service) commitFailures(
	ctx context.Context, replica *partition.Replica, to destination, submission *partition.Submission, claim memlimit.Claim,
) error {
	for {
		received := submission.Batch
		batch.PutHeader(received, submission.Header.Count, s.cfg.Node.ClusterTime().UnixMilli())
		header := batch.SetCodec(received, submission.Header.Codec())

		submission.Header = header
		submission.AnySize = true // the sender exceeds max.message.bytes only for a single dead letter
		submission.KeySource = &wire.KeySource{Unmixed: true}
		s.compress(submission, replica.Status().Compression)

		err := submit(ctx, replica, submission, claim)
		known, named := errors.AsType[*keydedup.RecordsError](err)
		switch {
		case errors.Is(err, partition.ErrKeyless):
			return fmt.Errorf("%w: set the topic's cleanup.policy to delete", err)
		case !named:
			return err
		case header.Count == 1: // as in every compressed batch
			return nil
		}

		rest := withoutRecords(received, header, known.Deltas)
		if rest == nil {
			return nil
		}
		if submission, err = s.newSubmission(replica, to, rest); err != nil {
			return err
		}
		if claim, err = to.claim(ctx, &s.receiving, partition.ClaimBytes(len(rest))); err != nil {
			return err
		}
	}
}

// withoutRecords returns a copy of an uncompressed batch without the records at the ascending deltas,
// or nil if none is left.
func withoutRecords(b []byte, h batch.Header, deltas []int32) []byte {
	rest := make([]byte, batch.HeaderSize, len(b))
	var count int32
	for r := range record.All(b[batch.HeaderSize:], h) { // newSubmission has checked them
		if _, found := slices.BinarySearch(deltas, int32(r.Offset-h.BaseOffset)); !found {
			rest = record.AppendWithHeaders(rest, count, r.Key, r.Value, r.Headers())
			count++
		}
	}

	if count == 0 {
		return nil
	}
	batch.PutHeader(rest, count, 0)
	return rest
}

// compress applies a topic's compression.type to an uncompressed batch, unless that would enlarge it.
func (s *Service) compress(submission *partition.Submission, c partition.Compression) {
	if !c.Enforced || c.Codec == 0 || submission.Header.Codec() != 0 {
		return
	}

	s.runCodec(func() {
		compressor, err := record.NewCompressor(record.Encoding{Codec: c.Codec, Level: c.Level})
		if err != nil {
			return
		}

		plain := submission.Batch
		packed := make([]byte, len(plain))
		if n, err := compressor.Compress(packed[batch.HeaderSize:], plain[batch.HeaderSize:]); err == nil {
			copy(packed, plain[:batch.HeaderSize])
			submission.Batch = packed[:batch.HeaderSize+n]
			submission.Header = batch.SetCodec(submission.Batch, int8(c.Codec))
		}
	})
}

// runCodec runs a job that uses a decoder, or an encoder, which takes as much memory.
func (s *Service) runCodec(job func()) {
	done := make(chan struct{})
	s.cfg.Decompression.Add(func() {
		defer close(done)
		job()
	})
	<-done
}

// newSubmission validates a batch that a node has built. Only a single dead letter may be compressed.
func (s *Service) newSubmission(replica *partition.Replica, to destination, data []byte) (*partition.Submission, error) {
	header, fault := batch.CheckProduce(data)
	if fault != batch.FaultNone || header.Codec() != 0 && (to.takesConflicts() || header.Count != 1) {
		return nil, peercall.ErrMalformed
	}

	// The time is the broker's own, so message.timestamp.before.max.ms does not apply.
	submission := &partition.Submission{Batch: data, Header: header, MinTimestamp: math.MaxInt64, Acks: -1}

	if header.Codec() != 0 { // the partition extracts its idempotency key
		var err error
		s.runCodec(func() {
			err = s.cfg.Codecs.Select(data, header, []int32{0}, func(_ int, r record.Record) { submission.Keyless = r.Key == nil })
		})
		if err != nil {
			return nil, peercall.ErrMalformed
		}
		return submission, nil
	}

	summary, err := record.Check(data[batch.HeaderSize:], header)
	if err != nil {
		return nil, peercall.ErrMalformed
	}
	submission.Keyless = summary.Keyless

	if scheme := replica.Status().KeyScheme; scheme != nil { // spares the partition a copy of the batch
		if keys, err := scheme.Extract(data[batch.HeaderSize:], header); err == nil {
			submission.Keys = &keys
		}
	}
	return submission, nil
}

// submit waits for the result of a submission, and releases the claim.
func submit(ctx context.Context, replica *partition.Replica, s *partition.Submission, claim memlimit.Claim) error {
	result := make(completion, 1)
	s.Done = result
	s.Claim = claim

	// Once the partition has taken the submission, it releases the claim.
	if err := replica.Submit(s); err != nil {
		claim.Release()
		return err
	}

	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		replica.Cancel(s)
		return ctx.Err()
	}
}

// completion is a partition.Completion for a batch whose buffer is not reused.
type completion chan error

func (completion) ReleaseBuffer() {}

func (c completion) Done(ack partition.Ack) { c <- ack.Err }
