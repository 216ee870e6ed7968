package server

import (
	"fmt"
	"math"
	"sync"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// decisionText tells a producer in one sentence what was expected, what came, and how much is missing.
func decisionText(d dedupe.Decision, s batch.Identity) string {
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

// refusedBatches leaves lines in the log about batches that were refused: of each cause one in seldom.Interval, with the number of
// those before it that were kept back.
type rejectionLog struct {
	mu      sync.Mutex
	byCause map[rejectionCause]*loglimit.Line
}

// refusalCause tells refusals apart. There are few: codes, and reasons of decisions.
type rejectionCause struct {
	code   code
	reason dedupe.Reason
}

// note notes the answer to a batch.
func (r *rejectionLog) record(c *connection, topic string, p *producedPartition, result wire.ProduceResult) {
	switch code(result.Code) {
	case codeNone, codeRequestTimedOut, codeNotEnoughAfterAppend: // stored, or it may be
		return
	case codeNotLeaderOrFollower, codeUnknownTopicOrPartition, codeUnknownTopicID: // the client looks where the partition is
		return
	}
	cause := rejectionCause{code(result.Code), p.ack.Decision.Reason}
	r.mu.Lock()
	if r.byCause == nil {
		r.byCause = make(map[rejectionCause]*loglimit.Line)
	}
	lines := r.byCause[cause]
	if lines == nil {
		lines = &loglimit.Line{Most: 1}
		r.byCause[cause] = lines
	}
	r.mu.Unlock()
	if unsaid, now := lines.Due(c.server.Now()); now {
		c.server.Log.Warn("batch refused", "topic", topic, "partition", result.Index, "code", result.Code, "reason", result.Message,
			"remote", c.nc.RemoteAddr().String(), "similar", unsaid)
	}
}
