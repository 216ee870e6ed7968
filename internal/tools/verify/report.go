package verify

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// Corrupt is the kind of violation for a stored record that cannot be decoded.
const Corrupt history.Kind = "corrupt"

// judge checks the histories and the traffic. All producers must be closed.
func (r *run) judge(report *Report) {
	report.Traffic = r.tap.Traffic(adminapi.VerifyClientID)
	for _, p := range r.partitions {
		r.checkPartition(p, report)
	}
	r.Findings.Count(history.Contradicted, report.Traffic.Contradicted)
	for _, c := range r.tap.Contradictions() {
		r.Findings.Show(history.Evidence{
			Kind: history.Contradicted, Partition: c.Partition, ProducerID: c.ProducerID, Sequence: c.Sequence,
			Detail: fmt.Sprintf("was acknowledged at offset %d, its retry at %d", c.Original, c.Retry), Offsets: []batch.Offset{c.Original, c.Retry},
		})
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
	r.Require(!r.Chaos || report.Traffic.Deduplicated+report.Traffic.Contradicted > 0, "no retry of a stored batch was acknowledged")
	r.Require(!r.keyed || report.Repeats > 0, "no key was acknowledged twice")
	if n := report.Traffic.WithoutOffset; n > 0 {
		r.Doubt("acknowledgments without an offset: %d", n)
	}
}

// checkPartition adds a partition's violations to the findings, and its repeats to the report.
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
		r.Findings.Count(kind, n)
	}
	for _, example := range result.Examples {
		e := history.Evidence{Kind: example.Kind, Partition: p.Partition, ProducerID: -1, Sequence: -1, Detail: example.Detail, Offsets: example.Offsets}
		switch {
		case example.Value == nil:
		case r.keyed:
			e.Detail = fmt.Sprintf("key %s %s", example.Value.IdempotencyKey(), e.Detail)
		default:
			e.Sequence = batch.Sequence(example.Value.Number)
			if id, known := r.ids[example.Value.Producer]; known {
				e.ProducerID = id
			}
		}
		r.Findings.Show(e)
	}
	for _, e := range p.accepted {
		r.Findings.Count(e.Kind, 1)
		r.Findings.Show(e)
	}
	for _, s := range p.log.skipped {
		if s.corrupt != nil {
			r.Findings.Add(Corrupt, p.Partition, []batch.Offset{s.start}, "offset %d is unreadable: %v", s.start, s.corrupt)
			r.Findings.Count(Corrupt, int(s.end-s.start)-1) // the other offsets of the range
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
		r.Doubt("%s %s: %s", subject, strings.Join(numbers[reason], ", "), reason)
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
