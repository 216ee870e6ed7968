package errcode

import (
	"fmt"
	"math"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// faultText says what came, where the header holds it; the fault says what was expected.
func FaultMessage(f batch.Fault, h batch.Header, size int) string {
	switch f {
	case batch.FaultMagic, batch.FaultShort:
		return fmt.Sprintf("%s (%d bytes came)", f, size)
	case batch.FaultLengthBelowHeader, batch.FaultLengthBeyondEnd, batch.FaultTrailing:
		return fmt.Sprintf("%s (the batch has %d bytes by its length field, %d came)", f, h.Size, size)
	case batch.FaultBaseOffset:
		return fmt.Sprintf("%s (%d came)", f, h.BaseOffset)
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

// noTransactions is what whoever asks for a transaction is told, wherever there is room for a text.
const MsgNoTransactions = "OnceMQ has idempotent producers and no transactions: remove transactional.id from the producer's settings"

// unsureText is what a person is told of a topic that may exist.
const MsgTopicUnconfirmed = "this node cannot find out at the moment whether the topic exists"

// decisionText tells a producer in one sentence what was expected, what came, and how much is missing.
func decisionMessage(d dedupe.Decision, s batch.Identity) string {
	text := ""
	switch d.Reason {
	case dedupe.OldEpoch:
		text = fmt.Sprintf("expected epoch %d or a newer one, got %d: a newer incarnation of this producer has taken over", d.SeenEpoch, s.Epoch)
	case dedupe.Gap:
		text = fmt.Sprintf("expected sequence %d, got %d: %s", d.Expected, s.First, missingRecords(d.Expected, s.First))
	case dedupe.EpochNotFromZero:
		text = fmt.Sprintf("expected sequence %d, got %d: %s, since epoch %d, which follows epoch %d, begins at 0",
			d.Expected, s.First, missingRecords(d.Expected, s.First), s.Epoch, d.SeenEpoch)
	case dedupe.UnknownProducerNotFromZero:
		text = fmt.Sprintf("expected sequence %d, got %d: %s, since the producer is new to this partition",
			d.Expected, s.First, missingRecords(d.Expected, s.First))
	case dedupe.Stale:
		text = fmt.Sprintf("expected sequence %d, got %d to %d: it is older than the last %d batches, which a retry is recognised by, or cut in another way than they were",
			d.Expected, s.First, s.Last, wire.WindowMax)
	default:
		text = d.Reason.String()
	}
	return fmt.Sprintf("%s (producer %d, epoch %d)", text, s.ID, s.Epoch)
}

// missing says how many records there are from one sequence up to another.
func missingRecords(from, to batch.Sequence) string {
	if n := (int64(to) - int64(from)) & math.MaxInt32; n != 1 {
		return fmt.Sprintf("%d records before it are missing", n)
	}
	return "1 record before it is missing"
}

// internalText is what a client is told that would write or delete what only brokers may.
const MsgInternalTopic = "the topic is the brokers' own"
