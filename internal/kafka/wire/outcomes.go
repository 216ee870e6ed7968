package wire

import (
	"encoding/binary"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// outcomesTag is a OnceMQ tagged field of Produce v9 and later. In a request it is empty, needs
// keySourceTag beside it, and sets KeySource.Outcomes. In a response partition it holds Outcomes.
const outcomesTag = 20308

// Outcome is what a topic with idempotency keys did with a record of an acknowledged batch.
type Outcome uint8

// The values of Outcome are part of the protocol.
const (
	OutcomeStored Outcome = iota
	// OutcomeDuplicate means that the record was dropped, and equals its original.
	OutcomeDuplicate
	// OutcomeConflict means that the record was dropped, and differs from its original in record key
	// or value.
	OutcomeConflict
	// OutcomeDropped stands for either of the last two, if the client must not learn which.
	OutcomeDropped
	// OutcomeUnknown applies only to a whole batch; see UnknownOutcomes.
	OutcomeUnknown
)

// MayConflict reports whether a dropped record is a conflict, or is not known to be a duplicate.
func (o Outcome) MayConflict() bool { return o == OutcomeConflict || o == OutcomeDropped }

// Outcomes holds the Outcome of each record of a batch in two bits, starting with the lowest bits of
// the first byte. The records beyond its end were stored, so the last byte is not zero, except in
// UnknownOutcomes. Nil means that a response has none.
//
// Unlike Originals, this form is far smaller than the batch, so any client may ask for it.
type Outcomes []byte

const outcomeBits, outcomeMask, outcomesPerByte = 2, 0b11, 4

// NewOutcomes returns the Outcomes of a batch, which are never nil. dropped has the ascending indexes
// of the records that were not stored, and conflicting those of them that are conflicts.
func NewOutcomes(dropped, conflicting []int32) Outcomes {
	if len(dropped) == 0 {
		return Outcomes{}
	}

	outcomes := make(Outcomes, dropped[len(dropped)-1]/outcomesPerByte+1)
	for _, index := range dropped {
		outcome := OutcomeDuplicate
		if len(conflicting) > 0 && conflicting[0] == index {
			outcome = OutcomeConflict
			conflicting = conflicting[1:]
		}
		outcomes[index/outcomesPerByte] |= byte(outcome) << (index % outcomesPerByte * outcomeBits)
	}
	return outcomes
}

// UnknownOutcomes returns the Outcomes of a retry. They tell the client that the topic has idempotency
// keys, so that any of the records may have been dropped.
func UnknownOutcomes() Outcomes { return Outcomes{0} }

// Of returns the outcome of the record with the given index in its batch.
func (o Outcomes) Of(index int) Outcome {
	if len(o) == 1 && o[0] == 0 {
		return OutcomeUnknown
	}
	if index/outcomesPerByte >= len(o) {
		return OutcomeStored
	}
	return Outcome(o[index/outcomesPerByte]>>(index%outcomesPerByte*outcomeBits)) & outcomeMask
}

// Conflicts returns the number of records with OutcomeConflict.
func (o Outcomes) Conflicts() (n int) {
	for index := range len(o) * outcomesPerByte {
		if o.Of(index) == OutcomeConflict {
			n++
		}
	}
	return n
}

// WithheldAfter returns o with OutcomeDropped for each dropped record after that many conflicts.
func (o Outcomes) WithheldAfter(conflicts int) Outcomes {
	withheld := slices.Clone(o)
	for index := range len(o) * outcomesPerByte {
		switch outcome := o.Of(index); {
		case outcome == OutcomeConflict && conflicts > 0:
			conflicts--
		case conflicts == 0 && (outcome == OutcomeDuplicate || outcome == OutcomeConflict):
			withheld[index/outcomesPerByte] |= byte(OutcomeDropped) << (index % outcomesPerByte * outcomeBits)
		}
	}
	return withheld
}

// OutcomesOf returns the Outcomes of a response partition. It returns nil if they were not requested,
// the topic has no idempotency keys, or the broker is not OnceMQ.
func OutcomesOf(p *kmsg.ProduceResponseTopicPartition) Outcomes {
	value, found := findTag(&p.UnknownTags, outcomesTag)
	if !found {
		return nil
	}
	return append(Outcomes{}, value...)
}

func appendTag(dst []byte, tag uint64, value []byte) []byte {
	dst = binary.AppendUvarint(dst, tag)
	dst = binary.AppendUvarint(dst, uint64(len(value)))
	return append(dst, value...)
}
