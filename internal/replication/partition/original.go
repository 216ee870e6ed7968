package partition

import (
	"errors"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file is the job that compares a batch with the original whose sequences it has. It finds a
// difference only where it can prove one: a true retry must never fail, nor be stored twice. So an
// original that is deleted, or cannot be read for any reason, counts as unknown.

// maxSearchedFrames limits the search for an original's frame. Batches that have only duplicates
// take no offsets, so any number of frames can lie at one offset.
const maxSearchedFrames = 1 << 14

// likeness is the result of a comparison.
type likeness uint8

const (
	unknownRecords likeness = iota // what is left of the original shows no difference
	sameRecords
	otherRecords
)

// retry is a copy of a batch that the sequence rules call a duplicate.
type retry struct {
	data     []byte
	header   batch.Header
	decision dedupe.Decision
}

// compareWithOriginal reads the disk, and must not run on the loop goroutine. scheme is the one in
// force, and may be nil. An error comes with unknownRecords; that the original is gone is none.
func (r *Replica) compareWithOriginal(sent retry, scheme *keyrules.Scheme) (likeness, error) {
	id := sent.header.Identity()
	d := sent.decision

	// An original with only duplicates left no records, just a frame with a digest of its keys.
	if d.Dropped {
		return r.compareKeys(sent, scheme, d.Last+1, func(e seglog.Entry) (keyrules.Digest, bool) {
			if e.Kind != seglog.KindDuplicates {
				return keyrules.Digest{}, false
			}
			frame, err := keyrules.ParseDuplicates(e.Data)
			return frame.Digest, err == nil && frame.Identity == id
		})
	}

	// Compaction can shorten a batch, so its last sequence is not checked.
	stored, err := r.readStored(nil, d.Base, d.Last+1, 1, true)
	if err != nil {
		return unknownRecords, unlessGone(err)
	}
	h, found := batch.ParseHeader(stored)
	if !found || h.BaseOffset != d.Base || h.ProducerID != id.ID || h.BaseSequence != id.First {
		return unknownRecords, nil
	}

	same, err := r.host.KeyCodecs().SameRecords(stored, sent.data)
	switch {
	case err != nil:
		return unknownRecords, err
	case !same:
		return otherRecords, nil
	case h.Count == sent.header.Count:
		return sameRecords, nil
	}

	// The original has lost records. If they were duplicates, its keys frame still covers them.
	return r.compareKeys(sent, scheme, d.Base, func(e seglog.Entry) (keyrules.Digest, bool) {
		if e.Kind != seglog.KindKeys {
			return keyrules.Digest{}, false
		}
		frame, err := keyrules.ParseKeys(e.Data)
		return frame.Digest, err == nil && frame.Belongs(h)
	})
}

// compareKeys compares the idempotency keys of sent with the digest in its original's frame, which
// lies at offset. digestOf recognizes that frame.
func (r *Replica) compareKeys(
	sent retry, scheme *keyrules.Scheme, offset batch.Offset, digestOf func(seglog.Entry) (keyrules.Digest, bool),
) (likeness, error) {
	if !scheme.Hashed() {
		return unknownRecords, nil
	}

	frame, err := r.log.LastFrameAt(offset, maxSearchedFrames, func(e seglog.Entry) bool {
		_, ok := digestOf(e)
		return ok
	})
	if err != nil {
		return unknownRecords, unlessGone(r.readError(offset, err))
	}
	keys, err := scheme.ExtractBatch(r.host.KeyCodecs(), sent.data, sent.header)
	if err != nil {
		return unknownRecords, err
	}

	original, _ := digestOf(frame)
	switch digest := keys.Digest(); {
	case !digest.Comparable(original):
		return unknownRecords, nil
	case digest == original:
		return sameRecords, nil
	default:
		return otherRecords, nil
	}
}

// unlessGone returns the error of a read, or nil if it only says that the log no longer has the entry.
func unlessGone(err error) error {
	if errors.Is(err, ErrOutOfRange) || errors.Is(err, raftgroup.ErrNotLeader) || errors.Is(err, seglog.ErrNoFrame) {
		return nil
	}
	return err
}
