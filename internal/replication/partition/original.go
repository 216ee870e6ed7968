package partition

import (
	"errors"
	"math"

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

// retry is a copy of a batch that the sequence rules call a duplicate.
type retry struct {
	data     []byte
	header   batch.Header
	decision dedupe.Decision
}

// retryRules is what a job needs of the partition's settings.
type retryRules struct {
	keys keyrules.Settings
	// scheme is the one in force, and may be nil.
	scheme *keyrules.Scheme
}

// compareWithOriginal reads the disk, and must not run on the loop goroutine. An error comes with
// UnknownRecords; that the original is gone is none.
func (r *Replica) compareWithOriginal(sent retry, rules retryRules) (keyrules.Likeness, error) {
	id := sent.header.Identity()
	d := sent.decision

	// An original with only duplicates left no records, just a frame with a digest of its keys.
	if d.Dropped {
		return r.compareKeys(sent, rules.scheme, keyrules.SameRecords, d.Last+1, func(e seglog.Entry) (keyrules.Digest, bool) {
			if e.Kind != seglog.KindDuplicates {
				return keyrules.Digest{}, false
			}
			frame, err := keyrules.ParseDuplicates(e.Data)
			return frame.Digest, err == nil && frame.Identity == id
		})
	}

	stored, err := r.readBatch(id, d.Base)
	if stored == nil {
		return keyrules.UnknownRecords, err
	}
	h, _ := batch.ParseHeader(stored)
	ofRecords, err := r.host.KeyCodecs().CompareRetry(rules.keys, stored, sent.data)
	if err != nil || ofRecords == keyrules.OtherRecords || h.Count == sent.header.Count {
		return ofRecords, err
	}

	// The original has lost records. If they were duplicates, its keys frame still covers them.
	return r.compareKeys(sent, rules.scheme, ofRecords, d.Base, func(e seglog.Entry) (keyrules.Digest, bool) {
		if e.Kind != seglog.KindKeys {
			return keyrules.Digest{}, false
		}
		frame, err := keyrules.ParseKeys(e.Data)
		return frame.Digest, err == nil && frame.Belongs(h)
	})
}

// readBatch returns the batch that was stored at base with the identity id. It returns nil if the read
// fails, and also if that batch is gone, which is no error.
func (r *Replica) readBatch(id batch.Identity, base batch.Offset) ([]byte, error) {
	lastDelta := batch.Offset((id.Last - id.First) & math.MaxInt32) // sequences wrap
	stored, err := r.readStored(nil, base, base+lastDelta+1, 1, true)
	if err != nil {
		return nil, unlessGone(err)
	}

	// Compaction can shorten a batch, so its last sequence is not checked.
	h, found := batch.ParseHeader(stored)
	if !found || h.BaseOffset != base || h.ProducerID != id.ID || h.BaseSequence != id.First {
		return nil, nil
	}
	return stored, nil
}

// compareKeys compares the idempotency keys of sent with the digest in its original's frame, which
// lies at offset. digestOf recognizes that frame. ofStored is as in Scheme.CompareDigest.
func (r *Replica) compareKeys(
	sent retry, scheme *keyrules.Scheme, ofStored keyrules.Likeness,
	offset batch.Offset, digestOf func(seglog.Entry) (keyrules.Digest, bool),
) (keyrules.Likeness, error) {
	if !scheme.Hashed() {
		return keyrules.UnknownRecords, nil
	}

	frame, err := r.log.LastFrameAt(offset, maxSearchedFrames, func(e seglog.Entry) bool {
		_, ok := digestOf(e)
		return ok
	})
	if err != nil {
		return keyrules.UnknownRecords, unlessGone(r.readError(offset, err))
	}

	original, _ := digestOf(frame)
	return scheme.CompareDigest(r.host.KeyCodecs(), sent.data, sent.header, original, ofStored)
}

// unlessGone returns the error of a read, or nil if it only says that the log no longer has the entry.
func unlessGone(err error) error {
	if errors.Is(err, ErrOutOfRange) || errors.Is(err, raftgroup.ErrNotLeader) || errors.Is(err, seglog.ErrNoFrame) {
		return nil
	}
	return err
}
