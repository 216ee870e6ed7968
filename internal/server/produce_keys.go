package server

import (
	"errors"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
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
func (k *produceCheck) planKeys(p *producedPartition, topic *metadata.Topic, scheme *keyrules.Scheme, h batch.Header) *keyrules.Scheme {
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
		return partition.KeyClaimBytes(len(s.Keys.List))
	case p.keys != nil && p.keys.late:
		return partition.KeyClaimBytes(min(int(s.Header.Count), keyrules.MaxKeysPerBatch))
	default:
		return 0
	}
}

// finishKeys computes the fingerprints that have waited for the claim, and finds the records for
// which the partition may reject the batch.
func (p *producedPartition) finishKeys(env *request.Env) {
	s, k := &p.submission, p.keys
	if k.late && !s.Invalid {
		// The batch has passed validation. Should it fail here, the partition tries again and says why.
		_ = env.Decompressors.Decompress(s.Batch, s.Header, func(plain []byte) (err error) {
			s.Keys, err = request.ExtractKeys(k.scheme, plain, s.Header)
			return err
		})
	}
	k.late = false
	if s.Keys == nil || s.Keys.Missing == 0 || !settings.TopicKeys(k.topic.Settings).RejectMissing {
		return
	}
	keyed, most := s.Keys.List, p.call.recordErrorsLeft()
	for index := int32(0); index < s.Header.Count && len(k.missing) < most; index++ {
		if len(keyed) > 0 && keyed[0].Delta == index {
			keyed = keyed[1:]
		} else {
			k.missing = append(k.missing, index)
		}
	}
	p.call.recordErrors += len(k.missing)
}

// recordErrors returns the records for which the partition has rejected the batch with
// INVALID_RECORD.
func (p *producedPartition) recordErrors() wire.RecordErrors {
	if conflict, ok := errors.AsType[*partition.KeyConflictError](p.ack.Err); ok {
		return wire.RecordErrors{Indexes: []int32{conflict.Delta}, Message: errcode.MsgKeyConflict}
	}
	switch {
	case errors.Is(p.ack.Err, partition.ErrKeyless):
		return wire.RecordErrors{Indexes: p.keyless, Message: msgKeyless}
	case errors.Is(p.ack.Err, partition.ErrKeyMissing) && p.keys != nil:
		return wire.RecordErrors{Indexes: p.keys.missing, Message: msgKeyMissing}
	default:
		return wire.RecordErrors{}
	}
}
