package errcode

import (
	"fmt"
	"math"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// FaultMessage describes a validation fault, adding the offending header values. size is the number
// of bytes received.
func FaultMessage(f batch.Fault, h batch.Header, size int) string {
	switch f {
	case batch.FaultMagic, batch.FaultShort:
		return fmt.Sprintf("%s (got %d bytes)", f, size)
	case batch.FaultLengthBelowHeader, batch.FaultLengthBeyondEnd, batch.FaultTrailing:
		return fmt.Sprintf("%s (batch size by its length field is %d bytes, got %d)", f, h.Size, size)
	case batch.FaultBaseOffset:
		return fmt.Sprintf("%s (got %d)", f, h.BaseOffset)
	case batch.FaultCount:
		return fmt.Sprintf("%s (recordCount %d, lastOffsetDelta %d)", f, h.Count, h.LastOffsetDelta)
	case batch.FaultProducer:
		return fmt.Sprintf("%s (producerId %d, producerEpoch %d, baseSequence %d)", f, h.ProducerID, h.ProducerEpoch, h.BaseSequence)
	case batch.FaultControl, batch.FaultAttributes, batch.FaultCodec, batch.FaultTransactional, batch.FaultTimestampType:
		return fmt.Sprintf("%s (attributes %#x)", f, uint16(h.Attributes))
	default:
		return f.String()
	}
}

// MsgNoTransactions rejects a transactional request, where the response has a message field.
const MsgNoTransactions = "OnceMQ has idempotent producers and no transactions: remove transactional.id from the producer's settings"

// MsgTopicUnconfirmed explains that a topic was not found but may exist.
const MsgTopicUnconfirmed = "broker cannot confirm at the moment whether the topic exists"

// decisionMessage explains a decision that has an error code: what was expected, what arrived, and
// how many records are missing.
func decisionMessage(d dedupe.Decision, s batch.Identity) string {
	text := ""
	switch d.Reason {
	case dedupe.OldEpoch:
		text = fmt.Sprintf("expected epoch %d or later, got %d: fenced by a newer instance of this producer", d.SeenEpoch, s.Epoch)
	case dedupe.Gap:
		text = fmt.Sprintf("expected sequence %d, got %d: %s", d.Expected, s.First, missingRecords(d.Expected, s.First))
	case dedupe.EpochNotFromZero:
		text = fmt.Sprintf("expected sequence %d, got %d: %s, since epoch %d, which follows epoch %d, starts at 0",
			d.Expected, s.First, missingRecords(d.Expected, s.First), s.Epoch, d.SeenEpoch)
	case dedupe.UnknownProducerNotFromZero:
		text = fmt.Sprintf("expected sequence %d, got %d: %s, since the producer is new to this partition",
			d.Expected, s.First, missingRecords(d.Expected, s.First))
	case dedupe.Stale:
		text = fmt.Sprintf("expected sequence %d, got %d to %d: not a retry of any of the last %d batches; it is older or has different boundaries",
			d.Expected, s.First, s.Last, wire.WindowMax)
	case dedupe.BeforeLeaderChange:
		text = fmt.Sprintf("sequences %d to %d were stored before a leader change; their offset is no longer known", s.First, s.Last)
	default:
		text = d.Reason.String()
	}
	return fmt.Sprintf("%s (producer %d, epoch %d)", text, s.ID, s.Epoch)
}

// missingRecords describes the size of the gap between two sequence numbers.
func missingRecords(from, to batch.Sequence) string {
	if n := (int64(to) - int64(from)) & math.MaxInt32; n != 1 {
		return fmt.Sprintf("%d records before it are missing", n)
	}
	return "1 record before it is missing"
}

// MsgKeyConflict is the record error that tells a conflict from other causes of INVALID_RECORD.
const MsgKeyConflict = "this record's idempotency key was used with another record key or value"

// MsgInternalTopic rejects a client's write to, or change of, an internal topic.
const MsgInternalTopic = "internal topics cannot be modified by clients"
