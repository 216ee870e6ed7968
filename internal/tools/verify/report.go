package verify

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/shareload"
	"github.com/oncemq/oncemq/internal/tools/verify/txnload"
	"github.com/oncemq/oncemq/internal/tools/verify/wiretap"
)

// Corrupt is the kind of violation for a stored record that cannot be decoded.
const Corrupt history.Kind = "corrupt"

// maxEvidence limits the evidence per kind of violation.
const maxEvidence = 5

// Report is the result of a run.
type Report struct {
	Topic        Topic
	TopicDeleted bool
	Duration     time.Duration // of the load
	Stopped      bool          // the load was ended early

	Sent, Acknowledged, Read int64 // records, including the markers
	Repeats                  int64 // with keys: acknowledged records whose key was acknowledged before
	Traffic                  wiretap.Traffic
	Faults                   faultproxy.Counts
	Transactions             *txnload.Counts   // nil without Options.Transactions
	ShareGroups              *shareload.Counts // nil without Options.ShareGroups

	Violations   map[history.Kind]int // only the kinds that occurred
	Evidence     []Evidence           // the first few of each kind
	Inconclusive []string             // reasons why the absence of violations proves nothing
	KeyChecks    []KeyCheck           // with keys; a failed one is not among the Violations
}

// Evidence describes one violation.
type Evidence struct {
	Kind      history.Kind
	Partition int32
	// ProducerID and Sequence identify the record. Each is -1 if it is unknown.
	ProducerID batch.ProducerID
	Sequence   batch.Sequence
	Detail     string         // a sentence about that record without its subject, or a whole one
	Offsets    []batch.Offset // those that Detail names, in that order
}

// String formats the evidence on one line.
func (e Evidence) String() string {
	subject := ""
	if e.ProducerID >= 0 {
		subject = fmt.Sprintf("producer ID %d ", e.ProducerID)
	}
	if e.Sequence >= 0 {
		subject += fmt.Sprintf("sequence %d ", e.Sequence)
	}
	return fmt.Sprintf("partition %d: %s%s", e.Partition, subject, e.Detail)
}

func (r *Report) count(kind history.Kind, n int) {
	if n > 0 {
		r.Violations[kind] += n
	}
}

// show keeps e unless its kind has enough evidence.
func (r *Report) show(e Evidence) {
	shown := 0
	for _, other := range r.Evidence {
		if other.Kind == e.Kind {
			shown++
		}
	}
	if shown < maxEvidence {
		r.Evidence = append(r.Evidence, e)
	}
}

// report checks the histories and the traffic. All producers must be closed.
func (r *run) report() *Report {
	report := &Report{
		Topic: r.Topic, Sent: r.progress.Sent.Load(), Acknowledged: r.progress.Acknowledged.Load(), Read: r.progress.Read.Load(),
		Traffic: r.tap.Traffic(clientID), Faults: r.proxy.Counts(), Violations: make(map[history.Kind]int),
	}
	for _, p := range r.partitions {
		r.checkPartition(p, report)
	}
	report.count(history.Contradicted, report.Traffic.Contradicted)
	for _, c := range r.tap.Contradictions() {
		report.show(Evidence{history.Contradicted, c.Partition, c.ProducerID, c.Sequence,
			fmt.Sprintf("was acknowledged at offset %d, its retry at %d", c.Original, c.Retry), []batch.Offset{c.Original, c.Retry}})
	}
	r.doubtPartitions(func(p *partition) string {
		if p.acknowledged.Load() > 0 {
			return ""
		}
		return "no record was acknowledged"
	})
	r.doubtPartitions(func(p *partition) string {
		if p.log.err == nil {
			return ""
		}
		return "the log was not read to its end: " + p.log.err.Error()
	})
	r.doubtPartitions(func(p *partition) string {
		if p.scriptedErr == nil {
			return ""
		}
		return p.scriptedErr.Error()
	})
	if r.Chaos && report.Traffic.Deduplicated+report.Traffic.Contradicted == 0 {
		r.doubt("no retry of a stored batch was acknowledged")
	}
	if r.Keys && report.Repeats == 0 {
		r.doubt("no key was acknowledged twice")
	}
	if n := report.Traffic.WithoutOffset; n > 0 {
		r.doubt("acknowledgments without an offset: %d", n)
	}
	report.Inconclusive = r.inconclusive
	return report
}

// checkPartition adds a partition's violations to the report.
func (r *run) checkPartition(p *partition, report *Report) {
	result := r.checkHistory(p)
	report.Repeats += int64(result.Repeats)
	if p.log.err != nil { // a missing record may be in the part that was not read
		result.Lost = 0
		result.Examples = slices.DeleteFunc(result.Examples, func(e history.Example) bool { return e.Kind == history.Lost })
	}
	// Each record is a send of its own with one outcome, so none is torn or contradicted here.
	for kind, n := range map[history.Kind]int{
		history.Lost: result.Lost, history.Duplicate: result.Duplicate, history.Reordered: result.Reordered,
		history.WrongOffset: result.WrongOffset, history.Phantom: result.Phantom, history.Gap: result.Gap,
		history.Divergent: result.Divergent, history.Stale: result.Stale,
	} {
		report.count(kind, n)
	}
	for _, example := range result.Examples {
		e := Evidence{example.Kind, p.Partition, -1, -1, example.Detail, example.Offsets}
		switch {
		case example.Value == nil:
		case r.Keys:
			e.Detail = fmt.Sprintf("key %s %s", example.Value.IdempotencyKey(), e.Detail)
		default:
			e.Sequence = batch.Sequence(example.Value.Number)
			if id, known := r.ids[example.Value.Producer]; known {
				e.ProducerID = id
			}
		}
		report.show(e)
	}
	for _, e := range p.accepted {
		report.count(e.Kind, 1)
		report.show(e)
	}
	for _, s := range p.log.skipped {
		if s.corrupt != nil {
			report.count(Corrupt, int(s.end-s.start))
			report.show(Evidence{Corrupt, p.Partition, -1, -1,
				fmt.Sprintf("offset %d is unreadable: %v", s.start, s.corrupt), []batch.Offset{s.start}})
		}
	}
}

// checkHistory compares a partition's log with what was sent to it.
func (r *run) checkHistory(p *partition) history.Result {
	if p.keys == nil {
		p.log.enter(p.History)
		return p.History.CheckRealTime()
	}
	p.log.enter(p.keys)
	if r.failed.Load() {
		return p.keys.Check()
	}
	return p.keys.CheckOrdered()
}

// doubtPartitions records each reason once, with the partitions that have it. "" is no reason.
func (r *run) doubtPartitions(reasonOf func(*partition) string) {
	var reasons []string
	numbers := make(map[string][]string)
	for _, p := range r.partitions {
		reason := reasonOf(p)
		if reason != "" && numbers[reason] == nil {
			reasons = append(reasons, reason)
		}
		numbers[reason] = append(numbers[reason], strconv.Itoa(int(p.Partition)))
	}
	for _, reason := range reasons {
		subject := "partition"
		if len(numbers[reason]) > 1 {
			subject = "partitions"
		}
		r.doubt("%s %s: %s", subject, strings.Join(numbers[reason], ", "), reason)
	}
}

// lastError returns a clause that names the error with which a partition last responded, or "".
func (r *run) lastError() string {
	for _, p := range r.partitions {
		if code := r.tap.LastCode(p.Partition); code != 0 {
			return fmt.Sprintf("; partition %d last returned %s", p.Partition, kerr.TypedErrorForCode(code).Message)
		}
	}
	return ""
}
