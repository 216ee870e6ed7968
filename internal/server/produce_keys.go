package server

import (
	"errors"
	"slices"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// earlyKeyBytes, plus the size of a request, limits the fingerprints that are computed while the
// request is validated. No budget covers them until their batches are submitted, and a compressed
// batch can have far more of them than bytes.
const earlyKeyBytes = 32 << 10

const msgKeyMissing = "this record has no idempotency key, and the topic has dedup.missing=reject"

// batchKeys is the state of a batch for a partition with idempotency keys.
type batchKeys struct {
	scheme *keyrules.Scheme
	topic  *metadata.Topic
	// late means that the fingerprints are computed only when the batch has its claim.
	late bool
	// missing has the indexes of the first records without a key, if the topic rejects those.
	missing []int32
}

// planKeys prepares p for a partition with idempotency keys. It returns the scheme with which to
// validate the batch, or nil if the fingerprints must wait.
func (k *produceCheck) planKeys(
	p *producedPartition, topic *metadata.Topic, scheme *keyrules.Scheme, h batch.Header,
) *keyrules.Scheme {
	bytes := keyrules.KeysBytesMax(h.Count)
	p.keys = &batchKeys{scheme: scheme, topic: topic, late: k.keyBytes+bytes > earlyKeyBytes+k.call.size}
	if p.keys.late {
		return nil
	}

	k.keyBytes += bytes
	return scheme
}

// keyClaimBytes returns an upper bound on what the partition will need for the batch's keys.
func (p *producedPartition) keyClaimBytes() int64 {
	switch s := &p.submission; {
	case s.Keys != nil:
		return keydedup.ClaimBytes(len(s.Keys.List), s.Keys.RawBytes())
	case p.keys != nil && p.keys.late:
		keys := min(int(s.Header.Count), keyrules.MaxKeysPerBatch)
		return keydedup.ClaimBytes(keys, request.RawKeyBytesMax(p.keys.scheme, s.Header))
	default:
		return 0
	}
}

// finishKeys computes the fingerprints that have waited for the claim, and finds the records for
// which the partition may reject the batch.
func (p *producedPartition) finishKeys(env *request.Env) {
	s := &p.submission
	k := p.keys
	if k.late && !s.Invalid {
		// The batch has passed validation. Should it fail here, the partition tries again and says why.
		_ = env.Decompressors.Decompress(p.call.meter, s.Batch, s.Header, func(plain []byte) (err error) {
			s.Keys, err = request.ExtractKeys(k.scheme, plain, s.Header)
			return err
		})
	}
	k.late = false

	if s.Keys == nil || s.Keys.Missing == 0 || p.call.fromCopier || !settings.TopicKeys(k.topic.Settings).RejectMissing {
		return
	}

	// The list of keys is in record order, so the records without one are its holes.
	keyed := s.Keys.List
	most := p.call.recordErrorsLeft()
	for index := int32(0); index < s.Header.Count && len(k.missing) < most; index++ {
		if len(keyed) > 0 && keyed[0].Delta == index {
			keyed = keyed[1:]
		} else {
			k.missing = append(k.missing, index)
		}
	}
	p.call.recordErrors += len(k.missing)
}

// knownConflicts returns Submission.KnownConflicts for the batch at a position of the request.
func (k *produceCheck) knownConflicts(position int, h batch.Header) wire.Outcomes {
	known := k.req.KnownConflicts.Take(position)
	if known == nil || k.req.KeySource == nil || !k.req.KeySource.Isolates {
		return nil
	}

	// The copy outlasts the frame, and no budget covers it, so it must be smaller than the batch.
	return slices.Clone(known[:min(len(known), int(h.Count), h.Size)])
}

// mixed reports whether the HTTP API will send the batch again in parts, which is routine.
func (p *producedPartition) mixed() bool {
	return p.acked.Load() && errors.Is(p.ack.Err, keydedup.ErrKeysMixed)
}

// outcomes returns what the response says about each record of an acknowledged batch.
func (p *producedPartition) outcomes() wire.Outcomes {
	source := p.submission.KeySource
	if p.ack.Outcomes == nil && p.keys != nil && source != nil && source.Outcomes {
		return wire.UnknownOutcomes()
	}
	return p.ack.Outcomes
}

// recordErrors returns the records for which the partition has rejected the batch with
// INVALID_RECORD.
func (p *producedPartition) recordErrors() wire.RecordErrors {
	if long, ok := errors.AsType[*keyrules.TooLongError](p.ack.Err); ok {
		return wire.RecordErrors{Indexes: []int32{long.Delta}, Message: keyrules.ErrKeyTooLong.Error()}
	}

	if missing, ok := errors.AsType[*keyrules.MissingError](p.ack.Err); ok {
		// A partition that had no keys yet when the batch was validated knows only of the first record.
		indexes := []int32{missing.Delta}
		if p.keys != nil && len(p.keys.missing) > 0 {
			indexes = p.keys.missing
		}

		// Java and librdkafka show a record's message instead of the batch's, which names the headers.
		return wire.RecordErrors{Indexes: indexes, Message: msgKeyMissing, First: missing.Error()}
	}

	switch named, ok := errors.AsType[*keydedup.RecordsError](p.ack.Err); {
	case ok && p.mixed():
		return wire.RecordErrors{Indexes: named.Deltas, Message: errcode.MsgKeyDuplicate}
	case ok:
		return wire.RecordErrors{Indexes: named.Deltas, Message: errcode.MsgKeyConflict}
	case errors.Is(p.ack.Err, partition.ErrKeyless):
		return wire.RecordErrors{Indexes: p.keyless, Message: msgKeyless}
	default:
		return wire.RecordErrors{}
	}
}

const (
	// recordErrorsMax limits the records that one response names, apart from one for each batch. A
	// batch of empty records would otherwise get a response several times its size.
	recordErrorsMax = 2048
	msgKeyless      = "the topic is compacted, and this record has no key"
)

// noteKeyless prepares for the rejection of a batch with a record without a key. The partition
// decides, because the batch may be a retry of one that was stored before the topic was compacted.
//
// Clients take that rejection as final, and compaction may just have been turned off through
// another node. So the metadata is confirmed first, which also updates the partition's settings.
func (k *produceCheck) noteKeyless(p *producedPartition) {
	if !k.owners.confirm() {
		k.owners.c.noteFirstSkipped(p.key, p.id)
		p.rejection = reject(errcode.NotLeaderOrFollower,
			"this node cannot confirm the topic's cleanup.policy: retry later")
		return
	}

	s := &p.submission
	most := k.call.recordErrorsLeft()

	// The batch has passed validation, so neither decompressing nor reading it fails.
	_ = k.server.Decompressors.Decompress(p.call.meter, s.Batch, s.Header, func(plain []byte) error {
		index := int32(0)
		for r := range record.All(plain, s.Header) {
			if r.Key == nil {
				p.keyless = append(p.keyless, index)
			}
			index++
			if len(p.keyless) == most {
				break
			}
		}
		return nil
	})
	k.call.recordErrors += len(p.keyless)
}

// recordErrorsLeft returns how many records of one more batch the response may name.
func (c *produceCall) recordErrorsLeft() int { return max(recordErrorsMax-c.recordErrors, 1) }
