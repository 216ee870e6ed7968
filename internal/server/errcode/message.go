package errcode

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// MessageBytesMax limits an error message, which may quote the request.
const MessageBytesMax = 1 << 10

// Message returns the error message for err, which must not be nil, in a response with code c.
//
// Clients see only text that was written for them: that of the errors in errorCodes, of those from
// package clienterr, and the details appended to either, as in fmt.Errorf("%w: details", err). An
// error that also wraps anything else shows only those parts. If none is left, the message is
// Kafka's description of the code. withheld reports that a cause was left out, which the caller
// should log unless its source has.
func Message(c Code, err error) (text string, withheld bool) {
	var m clientText
	m.add(err)
	if len(m.parts) == 0 {
		return kerr.TypedErrorForCode(int16(c)).Description + " See the broker's log.", true
	}
	return Bound(strings.Join(m.parts, ": ")), m.withheld
}

// Bound shortens a message that quotes the request to MessageBytesMax.
func Bound(text string) string { return loglimit.Shorten(text, MessageBytesMax) }

// clientText collects the parts of an error that clients may see.
type clientText struct {
	parts    []string
	withheld bool
}

func (m *clientText) add(err error) {
	switch causes := unwrap(err); {
	case err == context.DeadlineExceeded:
		m.parts = append(m.parts, "timed out")
	case err == context.Canceled:
		m.parts = append(m.parts, "broker is shutting down")
	case forClients(err):
		m.parts = append(m.parts, err.Error())
	case len(causes) == 0:
		m.withheld = true
	default:
		for _, cause := range causes {
			m.add(cause)
		}
	}
}

// forClients reports whether the whole text of err was written for clients.
func forClients(err error) bool {
	causes := unwrap(err)
	if len(causes) > 0 {
		// Text before the cause names an internal operation, as in "open FILE: cause".
		return !slices.ContainsFunc(causes, func(cause error) bool { return !forClients(cause) }) &&
			strings.HasPrefix(err.Error(), causes[0].Error())
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return false
	}
	_, mapped := Of(err)
	return mapped || clienterr.Is(err) || errors.Is(err, raftgroup.ErrStopped)
}

// unwrap returns the errors that err wraps directly.
func unwrap(err error) []error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return joined.Unwrap()
	}
	if cause := errors.Unwrap(err); cause != nil {
		return []error{cause}
	}
	return nil
}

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

// MsgNoTransactions rejects a transactional request while transactions.enable is false, where the
// response has a message field.
const MsgNoTransactions = "transactions are disabled: set the cluster setting transactions.enable=true " +
	"with `oncemq transaction enable`, or remove transactional.id from the producer's settings"

// MsgTopicUnconfirmed explains that a topic was not found but may exist.
const MsgTopicUnconfirmed = "broker cannot confirm at the moment whether the topic exists"

// decisionMessage explains a decision that has an error code: what was expected, what arrived, and
// how many records are missing.
func decisionMessage(d dedupe.Decision, s batch.Identity) string {
	text := ""
	switch d.Reason {
	case dedupe.OldEpoch:
		text = fmt.Sprintf("expected epoch %d or later, got %d: fenced by a newer instance of this producer", d.SeenEpoch, s.Epoch)
	case dedupe.SequenceGap:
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

// missingRecords describes the size of a sequence gap.
func missingRecords(from, to batch.Sequence) string {
	if n := (int64(to) - int64(from)) & math.MaxInt32; n != 1 {
		return fmt.Sprintf("%d records before it are missing", n)
	}
	return "1 record before it is missing"
}

// MsgKeyDuplicate is the record error of keydedup.ErrKeysMixed.
const MsgKeyDuplicate = "this record is a duplicate"

// MsgKeyConflict is the record error that tells a conflict from other causes of INVALID_RECORD.
const MsgKeyConflict = wire.MsgKeyConflict

// MsgInternalTopic rejects a client's write to, or change of, an internal topic.
const MsgInternalTopic = "internal topics cannot be modified by clients"
