package toolscmd

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/sharehistory"
	"github.com/oncemq/oncemq/internal/tools/verify/shareload"
	"github.com/oncemq/oncemq/internal/tools/verify/txnhistory"
	"github.com/oncemq/oncemq/internal/tools/verify/txnload"
)

// The verdicts of a run.
const (
	verdictPassed       = "passed"
	verdictFailed       = "failed"
	verdictInconclusive = "inconclusive"
)

// verifyResult is the output of `verify`.
type verifyResult struct {
	Result       string   `json:"result"`       // "passed", "failed" or "inconclusive"
	Inconclusive []string `json:"inconclusive"` // the reasons why the run is inconclusive
	Interrupted  bool     `json:"interrupted"`  // true if a signal ended the writing early

	Topic        string `json:"topic"`
	Partitions   int32  `json:"partition_count"`     // the number of partitions
	Replication  int16  `json:"replication_factor"`  // the number of replicas
	MinInSync    int16  `json:"min_insync_replicas"` // the topic's min.insync.replicas
	TopicDeleted bool   `json:"topic_deleted"`       // false if the topic was left behind
	DurationMs   int64  `json:"duration_ms"`         // the time spent writing
	Chaos        bool   `json:"chaos"`               // true with --chaos
	Seed         uint64 `json:"seed"`                // the seed of the faults
	Keys         bool   `json:"idempotency_keys"`    // true with --idempotency-keys

	Sent          int64 `json:"sent"`              // records sent
	Acknowledged  int64 `json:"acknowledged"`      // records acknowledged
	Read          int64 `json:"read"`              // records read back
	Repeats       int64 `json:"repeated_keys"`     // records whose key was acknowledged before
	Faults        int64 `json:"faults"`            // faults injected
	Retries       int   `json:"retries"`           // batches sent again
	StoredRetries int   `json:"retries_of_stored"` // retries of an acknowledged batch; 0 with --transactions
	Deduplicated  int   `json:"deduplicated"`      // retries that the broker recognized; 0 with --transactions

	Lost         int `json:"lost"`         // acknowledged records that are not in the log
	Duplicated   int `json:"duplicated"`   // records that are at two offsets
	Reordered    int `json:"reordered"`    // records that follow a later one of their producer
	WrongOffset  int `json:"wrong_offset"` // records that are not at the acknowledged offset
	Corrupt      int `json:"corrupt"`      // records with a wrong checksum or content
	Gaps         int `json:"gaps"`         // offsets that are missing or out of order
	Phantom      int `json:"phantom"`      // records that were rejected, or never sent to their partition
	Divergent    int `json:"divergent"`    // offsets that two records share
	Contradicted int `json:"contradicted"` // retries that were acknowledged at another offset
	// Stale is the number of records that precede one that was acknowledged before they were sent.
	Stale int `json:"stale"`

	AcceptedGaps int `json:"gap_accepted"` // acknowledged batches that skip a sequence number
	Unfenced     int `json:"unfenced"`     // acknowledged batches with a stale epoch

	Transactions *txnload.Counts `json:"transactions"` // null without --transactions

	AbortedReads int `json:"aborted_read"` // aborted transactions of which a record or offset was read
	// LostTransactions is the number of committed transactions of which nothing is visible.
	LostTransactions int `json:"lost_commit"`
	// Torn is the number of transactions of which only some records or offsets are visible.
	Torn   int `json:"torn"`
	Cycles int `json:"read_cycle"` // cycles of transactions that have read each other's records
	// Stuck is the number of last stable offsets and pending offsets that stayed after all
	// transactions had ended.
	Stuck        int `json:"stuck"`
	EarlyReads   int `json:"early_read"`    // transactions that were read before they asked to commit
	SkippedReads int `json:"skipped_read"`  // read_committed fetches that left out committed records
	GroupOffsets int `json:"group_offset"`  // changes of a group's offset that no commit explains
	FencedCommit int `json:"fenced_commit"` // commits that succeeded after their producer was fenced

	ShareGroups *shareload.Counts `json:"share_groups"` // null without --share-groups

	DeliveredAfterAck    int `json:"delivered_after_ack"`    // records that were delivered after their confirmation or dead letter
	ConfirmedTwice       int `json:"confirmed_twice"`        // records whose accept or reject was confirmed to two members
	ConfirmedWithoutLock int `json:"confirmed_without_lock"` // records whose accept or reject was confirmed to a member without their lock
	Dropped              int `json:"dropped"`                // finished records that were not accepted and have no dead letter
	WrongDeliveryCount   int `json:"wrong_delivery_count"`   // records whose delivery count did not rise
	// NeedlessDeadLetters is the number of records with a dead letter that were accepted, or were neither
	// rejected nor out of attempts.
	NeedlessDeadLetters int `json:"needless_dead_letter"`
	WrongRecords        int `json:"wrong_record"` // records that had other content in a delivery or a dead letter

	Evidence []verifyEvidence `json:"evidence"` // up to five examples of each violation
	// KeyChecks has the checks across partitions of --idempotency-keys. The result of the run can be
	// "passed" although some are "not_checked".
	KeyChecks []verify.KeyCheck `json:"key_checks"`
}

type verifyEvidence struct {
	Violation string         `json:"violation"` // the name of the count, such as "lost"
	Partition int32          `json:"partition"`
	Offsets   []batch.Offset `json:"offsets"` // the offsets that the text names
	// ProducerID is null for an offset gap, a corrupt record, an idempotency key, a transaction or
	// a share group.
	ProducerID *batch.ProducerID `json:"producer_id"`
	Sequence   *batch.Sequence   `json:"sequence"` // the record's sequence
	Text       string            `json:"text"`     // a description
}

// violationCount links a kind of violation to its field.
type violationCount struct {
	kind  history.Kind
	field string // JSON name
	count *int
}

// mainViolations returns the kinds whose counts the text shows even if they are zero.
func (v *verifyResult) mainViolations() []history.Kind {
	if v.ShareGroups != nil {
		return []history.Kind{sharehistory.AcquiredAgain, sharehistory.ConfirmedTwice, sharehistory.ConfirmedUnlocked,
			sharehistory.Dropped, sharehistory.CountNotRising, sharehistory.FalseDeadLetter}
	}
	if v.Transactions != nil {
		return []history.Kind{history.Duplicate, txnhistory.AbortedRead, txnhistory.Lost, txnhistory.Torn, txnhistory.ReadCycle, txnhistory.Stuck}
	}
	return []history.Kind{history.Lost, history.Duplicate, history.Reordered, history.WrongOffset}
}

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
		{verify.AcceptedGap, "gap_accepted", &v.AcceptedGaps},
		{verify.AcceptedStaleEpoch, "unfenced", &v.Unfenced},
		{txnhistory.AbortedRead, "aborted_read", &v.AbortedReads},
		{txnhistory.Lost, "lost_commit", &v.LostTransactions},
		{txnhistory.Torn, "torn", &v.Torn},
		{txnhistory.ReadCycle, "read_cycle", &v.Cycles},
		{txnhistory.Stuck, "stuck", &v.Stuck},
		{txnhistory.UncommittedRead, "early_read", &v.EarlyReads},
		{txnhistory.SkippedRead, "skipped_read", &v.SkippedReads},
		{txnhistory.WrongGroupOffset, "group_offset", &v.GroupOffsets},
		{txnhistory.FencedCommit, "fenced_commit", &v.FencedCommit},
		{sharehistory.AcquiredAgain, "delivered_after_ack", &v.DeliveredAfterAck},
		{sharehistory.ConfirmedTwice, "confirmed_twice", &v.ConfirmedTwice},
		{sharehistory.ConfirmedUnlocked, "confirmed_without_lock", &v.ConfirmedWithoutLock},
		{sharehistory.Dropped, "dropped", &v.Dropped},
		{sharehistory.CountNotRising, "wrong_delivery_count", &v.WrongDeliveryCount},
		{sharehistory.FalseDeadLetter, "needless_dead_letter", &v.NeedlessDeadLetters},
		{sharehistory.WrongRecord, "wrong_record", &v.WrongRecords},
	}
}

func (c violationCount) label() string { return spaced(c.field) }

func spaced(name string) string { return strings.ReplaceAll(name, "_", " ") }

func newVerifyResult(r *verify.Report, o verifyOptions) *verifyResult {
	v := &verifyResult{
		Result: verdictPassed, Inconclusive: append([]string{}, r.Inconclusive...), Interrupted: r.Stopped,
		Topic: r.Topic.Name, Partitions: r.Topic.Partitions, Replication: r.Topic.Replication, MinInSync: r.Topic.MinInSync,
		TopicDeleted: r.TopicDeleted, DurationMs: r.Duration.Milliseconds(), Chaos: o.Chaos, Seed: o.Seed, Keys: o.Keys,
		Sent: r.Sent, Acknowledged: r.Acknowledged, Read: r.Read, Repeats: r.Repeats,
		Retries: r.Traffic.Resent, StoredRetries: r.Traffic.ResentStored, Deduplicated: r.Traffic.Deduplicated,
		Evidence: []verifyEvidence{}, KeyChecks: append([]verify.KeyCheck{}, r.KeyChecks...), Transactions: r.Transactions,
		ShareGroups: r.ShareGroups,
	}
	switch {
	case len(r.Violations) > 0 || v.keyChecks(verify.CheckFailed) != nil:
		v.Result = verdictFailed
	case len(r.Inconclusive) > 0:
		v.Result = verdictInconclusive
	}
	for _, n := range r.Faults {
		v.Faults += n
	}
	if r.Transactions != nil {
		v.Faults += int64(r.Transactions.Delayed)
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

// keyChecks returns the names of the checks across partitions that have a result.
func (v *verifyResult) keyChecks(result string) (names []string) {
	for _, c := range v.KeyChecks {
		if c.Result == result {
			names = append(names, spaced(c.Name))
		}
	}
	return names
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
	width := 14
	if v.ShareGroups != nil { // whose violations have longer names
		width = 24
	}

	var b strings.Builder
	row := func(label, format string, args ...any) {
		fmt.Fprintf(&b, "%-*s%s\n", width, label, escape.Text(fmt.Sprintf(format, args...)))
	}
	row("records", "%s sent, %s acknowledged, %s read back", humanize.Int(v.Sent), humanize.Int(v.Acknowledged), humanize.Int(v.Read))
	if v.Keys {
		row("keys", "%s of the acknowledged records repeated a key", humanize.Int(v.Repeats))
	}
	if v.Chaos {
		row("faults", "%s injected with --seed %d", humanize.Int(v.Faults), v.Seed)
	}
	switch {
	case v.Transactions != nil:
		v.transactionRows(row)
	case v.ShareGroups != nil:
		v.shareGroupRows(row)
	default:
		row("retries", "%s, of which %s repeated a stored batch", humanize.Int(int64(v.Retries)), humanize.Int(int64(v.StoredRetries)))
	}
	for _, c := range v.counts() {
		if slices.Contains(v.mainViolations(), c.kind) || *c.count > 0 {
			row(c.label(), "%s", humanize.Int(int64(*c.count)))
		}
		for _, e := range v.Evidence {
			if e.Violation == c.field {
				row("", "%s", e.Text)
			}
		}
	}
	for i, c := range v.KeyChecks {
		switch {
		case c.Result == verify.CheckPassed:
			row(spaced(c.Name), "passed: %s", c.Text)
		case i > 0 && c.Text == v.KeyChecks[i-1].Text:
			c.Text = "for the same reason"
			fallthrough
		default:
			row(spaced(c.Name), "%s: %s", strings.ToUpper(spaced(c.Result)), c.Text)
		}
	}
	for _, reason := range v.Inconclusive {
		row("not proven", "%s", reason)
	}
	switch {
	case v.Result != verdictPassed:
		row("result", "%s", strings.ToUpper(v.Result))
	case v.keyChecks(verify.NotChecked) != nil:
		row("result", "PASSED within each partition, but %d of %d checks across partitions did not run",
			len(v.keyChecks(verify.NotChecked)), len(v.KeyChecks))
	case v.Transactions != nil:
		row("result", "PASSED: every committed transaction is visible once and whole, and no aborted one")
	case v.ShareGroups != nil:
		row("result", "PASSED: every record was accepted once or has a dead letter, and none returned afterward")
	case v.Keys:
		row("result", "PASSED: every acknowledged idempotency key is stored once")
	case v.Deduplicated == 0:
		row("result", "PASSED, but no stored batch was retried: add --chaos to test deduplication")
	default:
		row("result", "PASSED: every acknowledged record is stored once, in order, at its offset")
	}
	return b.String()
}

// transactionRows adds the rows that say what the transactions have exercised.
func (v *verifyResult) transactionRows(row func(label, format string, args ...any)) {
	t, n := v.Transactions, func(count int) string { return humanize.Int(int64(count)) }
	if v.Chaos {
		row("delayed", "%s requests into a later transaction, of which %s were an old EndTxn", n(t.Delayed), n(t.DelayedOldEnds))
	}
	row("transactions", "%s committed, %s aborted, %s with an unknown outcome", n(t.CommittedNew+t.CommittedOld), n(t.Aborted), n(t.Unknown))
	if t.NewProtocol {
		row("protocols", "%s commits with the new one, %s with the old one", n(t.CommittedNew), n(t.CommittedOld))
	} else {
		row("protocols", "only the old one: the cluster lacks transaction.version 2")
	}
	row("offsets", "%s committed for %s consumed records", n(t.WithOffsets), n(t.Consumed))
	row("producers", "%s restarted, %s fenced, %s left to time out, %s failed", n(t.Restarted), n(t.Fenced), n(t.Abandoned), n(t.Failed))
}

// shareGroupRows adds the rows that say what the share group has exercised.
func (v *verifyResult) shareGroupRows(row func(label, format string, args ...any)) {
	s, n := v.ShareGroups, func(count int) string { return humanize.Int(int64(count)) }
	row("deliveries", "%s, with %s more than once", n(s.Deliveries), humanize.Count(int64(s.Redelivered), "record"))
	row("accepted", "%s with a confirmation, %s without", n(s.Accepted), n(s.AcceptedUnconfirmed))
	row("dead letters", "%s rejected, %s out of attempts", n(s.Rejected), n(s.Exhausted))
	row("other acks", "%s released, %s without the lock, %s with an unknown outcome", n(s.Released), n(s.NotLocked), n(s.Unknown))
	row("members", "%s, %s, %s", humanize.Count(int64(s.Stalls), "stall"), humanize.Count(int64(s.Disconnects), "disconnect"),
		humanize.Count(int64(s.Repeated), "repeated request"))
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
		found = append(found, v.keyChecks(verify.CheckFailed)...)
		return errors.New("verification failed: " + strings.Join(found, ", "))
	case v.Interrupted:
		return fmt.Errorf("%w: the report covers what was written until then", cmdutil.ErrInterrupted)
	case v.Result == verdictInconclusive:
		return errors.New("verification is inconclusive: " + v.Inconclusive[0])
	default:
		return nil
	}
}
