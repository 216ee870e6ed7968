package partition

import (
	"errors"
	"fmt"
	"math"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file is the job that compares a batch with the original whose sequences it has. It finds a
// difference only where it can prove one: a true retry must never fail, nor be stored twice. So an
// original that is gone without a digest counts as unknown. One that cannot be read may be repaired,
// so its retry has to come again (unreadable.go).

// maxSearchedFrames limits the search for an original's frame. Batches that have only duplicates
// take no offsets, so any number of frames can lie at one offset.
const maxSearchedFrames = 1 << 14

// retry is a copy of a batch that the sequence rules call a duplicate.
type retry struct {
	data     []byte
	header   batch.Header
	decision dedupe.Decision
	// kept is the digest that the producer state has of the original, or zero.
	kept keyrules.Digest
}

// retryRules is what a job needs of the partition's settings.
type retryRules struct {
	keys keyrules.Settings
	// scheme is the one in force, and may be nil.
	scheme *keyrules.Scheme
}

// compareWithOriginal reads the disk, and must not run on the loop goroutine. An error comes with
// UnknownRecords, and wraps ErrOriginalUnreadable if a read has failed. That the original is gone is
// no error.
func (r *Replica) compareWithOriginal(sent retry, rules retryRules) (keyrules.Likeness, error) {
	id := sent.header.Identity()
	d := sent.decision

	// The records that are left come first, because they also show what a retry has changed. An
	// original with only duplicates has none that could differ.
	ofStored := keyrules.SameRecords
	var stored []byte
	var err error
	if !d.Dropped {
		ofStored = keyrules.UnknownRecords
		stored, err = r.readBatch(id, d.Base)
	}
	if stored != nil {
		ofStored, err = r.host.KeyCodecs().CompareRetry(rules.keys, stored, sent.data)
		if h, _ := batch.ParseHeader(stored); err != nil || ofStored == keyrules.OtherRecords || h.Count == sent.header.Count {
			return ofStored, err
		}
	}

	// Only a digest covers the other records. The producer state has one if they may have been
	// removed, and the log has one if they were duplicates.
	digest := sent.kept
	if digest == (keyrules.Digest{}) && err == nil && rules.scheme.Hashed() {
		digest, err = r.readKeysDigest(id, d, stored)
	}
	switch {
	case digest == keyrules.Digest{} && err != nil:
		return keyrules.UnknownRecords, fmt.Errorf("%w: %w", ErrOriginalUnreadable, err)
	case digest == keyrules.Digest{}:
		return keyrules.UnknownRecords, nil
	case rules.scheme.HasDigest(digest):
		return rules.scheme.CompareDigest(r.host.KeyCodecs(), sent.data, sent.header, digest, ofStored)
	default:
		return r.host.KeyCodecs().CompareRecordsDigest(rules.keys, sent.data, digest)
	}
}

// digestOriginal returns the digest by which compareWithOriginal can do without the batch that id
// and d name, or zero. It reads the disk, and must not run on the loop goroutine.
func (r *Replica) digestOriginal(id batch.Identity, d dedupe.Decision, keys keyrules.Settings) (keyrules.Digest, error) {
	if d.Dropped {
		return r.readKeysDigest(id, d, nil)
	}

	stored, err := r.readBatch(id, d.Base)
	if stored == nil {
		return keyrules.Digest{}, err
	}
	if h, _ := batch.ParseHeader(stored); batch.Offset(h.Count) <= d.Last-d.Base { // it has lost records
		return r.readKeysDigest(id, d, stored)
	}
	return r.host.KeyCodecs().DigestRecords(keys, stored)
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

// readKeysDigest returns the digest of the idempotency keys of an original that has lost duplicates,
// or zero. It is in the duplicates frame of a dropped batch, and otherwise in the keys frame of the
// batch stored, which is nil if it is gone.
func (r *Replica) readKeysDigest(id batch.Identity, d dedupe.Decision, stored []byte) (keyrules.Digest, error) {
	h, isStored := batch.ParseHeader(stored)
	offset := d.Base
	switch {
	case d.Dropped:
		offset = d.Last + 1
	case !isStored:
		return keyrules.Digest{}, nil
	}

	digestOf := func(e seglog.Entry) (_ keyrules.Digest, found bool) {
		switch {
		case d.Dropped && e.Kind == seglog.KindDuplicates:
			frame, err := keyrules.ParseDuplicates(e.Data)
			return frame.Digest, err == nil && frame.Identity == id
		case !d.Dropped && e.Kind == seglog.KindKeys:
			frame, err := keyrules.ParseKeys(e.Data)
			return frame.Digest, err == nil && frame.Belongs(h)
		default:
			return keyrules.Digest{}, false
		}
	}
	frame, err := r.log.LastFrameAt(offset, maxSearchedFrames, func(e seglog.Entry) bool {
		_, found := digestOf(e)
		return found
	})
	if err != nil {
		return keyrules.Digest{}, unlessGone(r.readError(offset, err))
	}

	digest, _ := digestOf(frame)
	return digest, nil
}

// unlessGone returns the error of a read, or nil if it only says that the log no longer has the entry.
func unlessGone(err error) error {
	if errors.Is(err, ErrOutOfRange) || errors.Is(err, raftgroup.ErrNotLeader) || errors.Is(err, seglog.ErrNoFrame) {
		return nil
	}
	return err
}
