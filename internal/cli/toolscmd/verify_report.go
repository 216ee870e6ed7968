package toolscmd

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// The verdicts of a run.
const (
	verdictPassed       = "passed"
	verdictFailed       = "failed"
	verdictInconclusive = "inconclusive"
)

// verifyResult is the output of `verify`.
type verifyResult struct {
	Result       string   `json:"result"`
	Inconclusive []string `json:"inconclusive"`
	Interrupted  bool     `json:"interrupted"`

	Topic        string `json:"topic"`
	Partitions   int32  `json:"partition_count"`
	Replication  int16  `json:"replication_factor"`
	MinInSync    int16  `json:"min_insync_replicas"`
	TopicDeleted bool   `json:"topic_deleted"`
	DurationMs   int64  `json:"duration_ms"`
	Chaos        bool   `json:"chaos"`
	Seed         uint64 `json:"seed"`
	Keys         bool   `json:"idempotency_keys"`

	Sent          int64 `json:"sent"`
	Acknowledged  int64 `json:"acknowledged"`
	Read          int64 `json:"read"`
	Repeats       int64 `json:"repeated_keys"`
	Faults        int64 `json:"faults"`
	Retries       int   `json:"retries"`
	StoredRetries int   `json:"retries_of_stored"`
	Deduplicated  int   `json:"deduplicated"`

	Lost         int `json:"lost"`
	Duplicated   int `json:"duplicated"`
	Reordered    int `json:"reordered"`
	WrongOffset  int `json:"wrong_offset"`
	Corrupt      int `json:"corrupt"`
	Gaps         int `json:"gaps"`
	Phantom      int `json:"phantom"`
	Divergent    int `json:"divergent"`
	Contradicted int `json:"contradicted"`
	Stale        int `json:"stale"`

	Evidence []verifyEvidence `json:"evidence"`
}

type verifyEvidence struct {
	Violation  string            `json:"violation"`
	Partition  int32             `json:"partition"`
	Offsets    []batch.Offset    `json:"offsets"`
	ProducerID *batch.ProducerID `json:"producer_id"`
	Sequence   *batch.Sequence   `json:"sequence"`
	Text       string            `json:"text"`
}

// violationCount links a kind of violation to its field.
type violationCount struct {
	kind  history.Kind
	field string // JSON name
	count *int
}

// mainViolations is the number of counts that the text shows even if they are zero.
const mainViolations = 4

func (v *verifyResult) counts() []violationCount {
	return []violationCount{
		{history.Lost, "lost", &v.Lost},
		{history.Duplicate, "duplicated", &v.Duplicated},
		{history.Reordered, "reordered", &v.Reordered},
		{history.WrongOffset, "wrong_offset", &v.WrongOffset},
		{verify.Corrupt, "corrupt", &v.Corrupt},
		{history.Gap, "gaps", &v.Gaps},
		{history.Phantom, "phantom", &v.Phantom},
		{history.Divergent, "divergent", &v.Divergent},
		{history.Contradicted, "contradicted", &v.Contradicted},
		{history.Stale, "stale", &v.Stale},
	}
}

func (c violationCount) label() string { return strings.ReplaceAll(c.field, "_", " ") }

func newVerifyResult(r *verify.Report, o verifyOptions) *verifyResult {
	v := &verifyResult{
		Result: verdictPassed, Inconclusive: append([]string{}, r.Inconclusive...), Interrupted: r.Stopped,
		Topic: r.Topic.Name, Partitions: r.Topic.Partitions, Replication: r.Topic.Replication, MinInSync: r.Topic.MinInSync,
		TopicDeleted: r.TopicDeleted, DurationMs: r.Duration.Milliseconds(), Chaos: o.Chaos, Seed: o.Seed, Keys: o.Keys,
		Sent: r.Sent, Acknowledged: r.Acknowledged, Read: r.Read, Repeats: r.Repeats,
		Retries: r.Traffic.Resent, StoredRetries: r.Traffic.ResentStored, Deduplicated: r.Traffic.Deduplicated,
		Evidence: []verifyEvidence{},
	}
	switch {
	case len(r.Violations) > 0:
		v.Result = verdictFailed
	case len(r.Inconclusive) > 0:
		v.Result = verdictInconclusive
	}
	for _, n := range r.Faults {
		v.Faults += n
	}
	for _, c := range v.counts() {
		*c.count = r.Violations[c.kind]
		for _, e := range r.Evidence {
			if e.Kind == c.kind {
				v.Evidence = append(v.Evidence, verifyEvidence{c.field, e.Partition, append([]batch.Offset{}, e.Offsets...),
					unlessNegative(e.ProducerID), unlessNegative(e.Sequence), e.String()})
			}
		}
	}
	return v
}

func unlessNegative[Number ~int32 | ~int64](n Number) *Number {
	if n < 0 {
		return nil
	}
	return &n
}

func (v *verifyResult) print(w io.Writer, asJSON bool) (err error) {
	if asJSON {
		err = cmdutil.PrintJSON(w, v)
	} else {
		_, err = io.WriteString(w, v.text())
	}
	if err != nil {
		return fmt.Errorf("print the report: %w", err)
	}
	return nil
}

func (v *verifyResult) text() string {
	var b strings.Builder
	row := func(label, format string, args ...any) {
		fmt.Fprintf(&b, "%-14s%s\n", label, escape.Text(fmt.Sprintf(format, args...)))
	}
	row("records", "%s sent, %s acknowledged, %s read back", humanize.Int(v.Sent), humanize.Int(v.Acknowledged), humanize.Int(v.Read))
	if v.Keys {
		row("keys", "%s of the acknowledged records repeated a key", humanize.Int(v.Repeats))
	}
	if v.Chaos {
		row("faults", "%s injected with --seed %d", humanize.Int(v.Faults), v.Seed)
	}
	row("retries", "%s, of which %s repeated a stored batch", humanize.Int(int64(v.Retries)), humanize.Int(int64(v.StoredRetries)))
	for i, c := range v.counts() {
		if i < mainViolations || *c.count > 0 {
			row(c.label(), "%s", humanize.Int(int64(*c.count)))
		}
		for _, e := range v.Evidence {
			if e.Violation == c.field {
				row("", "%s", e.Text)
			}
		}
	}
	for _, reason := range v.Inconclusive {
		row("not proven", "%s", reason)
	}
	switch {
	case v.Result != verdictPassed:
		row("result", "%s", strings.ToUpper(v.Result))
	case v.Keys:
		row("result", "PASSED: every acknowledged idempotency key is stored once")
	case v.Deduplicated == 0:
		row("result", "PASSED, but no stored batch was retried: add --chaos to test deduplication")
	default:
		row("result", "PASSED: every acknowledged record is stored once, in order, at its offset")
	}
	return b.String()
}

// err returns the error that sets the exit code. A violation outranks an interruption.
func (v *verifyResult) err() error {
	switch {
	case v.Result == verdictFailed:
		var found []string
		for _, c := range v.counts() {
			if *c.count > 0 {
				found = append(found, c.label()+" "+humanize.Int(int64(*c.count)))
			}
		}
		return errors.New("verification failed: " + strings.Join(found, ", "))
	case v.Interrupted:
		return fmt.Errorf("%w: the report covers what was written until then", cmdutil.ErrInterrupted)
	case v.Result == verdictInconclusive:
		return errors.New("verification is inconclusive: " + v.Inconclusive[0])
	default:
		return nil
	}
}
