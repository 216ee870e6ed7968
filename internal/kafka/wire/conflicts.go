package wire

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// isolationTag is a OnceMQ tagged field of Produce v9 and later, with which a client lets
// dedup.conflict=reject fail a conflict without the other records of its batch.
//
//	Produce request             KnownConflicts; it needs outcomesTag, and sets KeySource.Isolates
//	Produce response partition  empty; the conflicts in Outcomes are rejected, and not just dropped
//
// The partition accepts such a batch without its conflicts only if the client is certain to learn
// of them. That is always so without a producer ID, because every response then has Outcomes. The
// response to the retry of an idempotent producer has none. So its batch is first rejected with
// Outcomes, and accepted when it comes again with those in KnownConflicts. The code of that rejection
// is INVALID_RECORD, or NOT_ENOUGH_REPLICAS if the client must not learn whether it has a conflict.
const isolationTag = 20371

// KnownConflicts has the Outcomes with which batches of a Produce request were rejected before. For
// each such batch, in the order of the request, it holds the batch's position among all batches of
// the request, the length of the Outcomes, and the Outcomes. The numbers are unsigned varints.
type KnownConflicts []byte

// Append adds the Outcomes of the batch at a position above all earlier ones.
func (k KnownConflicts) Append(position int, o Outcomes) KnownConflicts {
	k = binary.AppendUvarint(k, uint64(position))
	k = binary.AppendUvarint(k, uint64(len(o)))
	return append(k, o...)
}

// Take returns the Outcomes of the batch at a position, or nil. It removes them and those of earlier
// batches, so the positions must ascend. Malformed entries count as absent.
func (k *KnownConflicts) Take(position int) Outcomes {
	for len(*k) > 0 {
		r := reader{src: *k}
		at := int(r.uvarint())
		outcomes := r.span(int(r.uvarint()))
		if r.bad || at > position {
			return nil
		}

		*k = r.src
		if at == position {
			return outcomes
		}
	}
	return nil
}

// RequestIsolation makes a Produce request set KeySource.Outcomes and KeySource.Isolates, and accept any
// KeySource.
func RequestIsolation(request *kmsg.ProduceRequest, known KnownConflicts) {
	request.UnknownTags.Set(keySourceTag, nil)
	request.UnknownTags.Set(outcomesTag, nil)
	request.UnknownTags.Set(isolationTag, known)
}

// RejectsConflicts reports whether the conflicts in the Outcomes of a response partition are
// rejected. The request must have had KeySource.Isolates.
func RejectsConflicts(p *kmsg.ProduceResponseTopicPartition) bool {
	return hasTag(&p.UnknownTags, isolationTag)
}

// MsgKeyConflict is the record error with which dedup.conflict=reject names a conflict.
const MsgKeyConflict = "this record's idempotency key was used with another record key or value"

// RejectedConflict returns the index of the first conflict for which a batch was rejected, if any.
func RejectedConflict(p *kmsg.ProduceResponseTopicPartition) (index int, found bool) {
	for _, row := range p.ErrorRecords {
		if row.ErrorMessage != nil && *row.ErrorMessage == MsgKeyConflict {
			return int(row.RelativeOffset), true
		}
	}
	return 0, false
}
