package offlinecmd

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/offline"
)

const walLossPhrase = "lose write-ahead log"

// acceptedWALLoss is the output of accept-loss --wal.
type acceptedWALLoss struct {
	Corruption string `json:"damage"` // a description of the corruption
	// ReplayedBytes is the size of what was restored from the intact part.
	ReplayedBytes int64 `json:"replayed_bytes"`
	// Partitions holds the partitions that may have lost their newest records.
	Partitions []walPartitionLoss `json:"partitions"`
	// Corrupt holds each TOPIC/PARTITION that has other corruption and needs its own accept-loss.
	Corrupt []string `json:"corrupt_partitions"`
	// Unchecked holds each corrupt TOPIC/PARTITION that may have lost its newest records too. It stays
	// offline, even if its files return, until its own accept-loss has named that loss.
	Unchecked []string `json:"unchecked_partitions,omitempty"`
	// GroupsComplete is false if some groups were not checked because __consumer_offsets is corrupt.
	GroupsComplete bool `json:"groups_complete"`
	// TearsTransactions is true if a committed transaction may keep only some of its records.
	TearsTransactions bool `json:"tears_transactions,omitempty"`
	// DryRun is true if this is only the plan, and nothing was changed.
	DryRun bool `json:"dry_run,omitempty"`
}

type walPartitionLoss struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Begin     int64  `json:"new_begin_offset"` // the log start offset
	End       int64  `json:"new_end_offset"`   // the offset of the next record
	// MissingStart holds the offsets before the log start whose segments are missing. Retention has
	// removed them, unless they were moved.
	MissingStart *sparseRange `json:"missing_start,omitempty"`
	// CutBytes is the size of the data that was moved to a quarantine file.
	CutBytes int64 `json:"cut_bytes"`
	// Groups holds the consumer groups whose committed offset was moved.
	Groups []affectedGroup `json:"groups"`
	// Keys holds the kept records whose idempotency keys are lost.
	Keys []sparseRange `json:"forgotten_keys,omitempty"`
	// Undecided holds the kept records that read_committed consumers may lose, because the outcome of
	// their transaction is unknown.
	Undecided []undecidedTransaction `json:"undecided_transactions,omitempty"`
	// OlderValues is true if keys of a compacted partition may get older values back, even if they
	// were deleted.
	OlderValues bool `json:"older_values,omitempty"`
}

func acceptWALLoss(env cmdutil.Env, dir string, o lossOptions) error {
	out := env.Out
	if o.asJSON {
		env.Out = env.Err // keep the plan out of the JSON output
	}
	dirEnv, err := offlineEnv()
	if err != nil {
		return err
	}
	files := newProgressFS(dirEnv.FS, dir)
	dirEnv.FS = files
	stopProgress := sync.OnceFunc(env.Reporter().Watch(files.progress))
	defer stopProgress()
	plan, err := offline.DiscardWAL(dirEnv, dir, func(plan offline.WALDiscardPlan) error {
		stopProgress()
		if _, err := io.WriteString(env.Out, newAcceptedWALLoss(plan).preview()); err != nil {
			return err
		}
		return requirePhrase(env, walLossPhrase, o)
	})
	if err != nil && !errors.Is(err, errDryRun) {
		return err
	}

	result := newAcceptedWALLoss(plan)
	if o.dryRun {
		result.DryRun = true
		return o.endDryRun(out, result)
	}
	if o.asJSON {
		return cmdutil.PrintJSON(out, result)
	}
	_, err = io.WriteString(out, result.String())
	return err
}

func newAcceptedWALLoss(plan offline.WALDiscardPlan) acceptedWALLoss {
	a := acceptedWALLoss{
		Corruption: plan.Corruption, ReplayedBytes: plan.Replay.Bytes, Partitions: []walPartitionLoss{}, Corrupt: []string{},
		GroupsComplete: plan.GroupsComplete,
	}
	for _, p := range plan.Partitions {
		loss := newAcceptedLoss(p)
		a.TearsTransactions = p.Transactions
		var missingStart *sparseRange
		if head := p.Partition.Loss.Head; head.Len() > 0 {
			missingStart = &sparseRange{From: int64(head.First), To: int64(head.Next) - 1}
		}
		a.Partitions = append(a.Partitions, walPartitionLoss{
			Topic: loss.Topic, Partition: loss.Partition, Begin: loss.Lost.Begin, End: loss.Lost.End, CutBytes: p.Partition.TornBytes,
			Groups: loss.Groups, Keys: loss.Lost.Keys, Undecided: loss.Lost.Undecided, OlderValues: loss.Lost.OlderValues,
			MissingStart: missingStart,
		})
	}
	for _, p := range plan.Corrupt {
		a.Corrupt = append(a.Corrupt, fmt.Sprintf("%s/%d", p.Topic, p.Partition))
	}
	for _, p := range plan.Unchecked {
		a.Unchecked = append(a.Unchecked, fmt.Sprintf("%s/%d", p.Topic, p.Partition))
	}
	return a
}

// preview describes the plan before the confirmation.
func (a acceptedWALLoss) preview() string {
	var b strings.Builder
	_ = escape.Linef(&b, "%s", a.Corruption)
	_ = escape.Linef(&b, "valid frames restore %s; every partition may lose acknowledged records after those it keeps", humanize.Count(a.ReplayedBytes, "byte"))
	for _, p := range a.Partitions {
		_ = escape.Linef(&b, "%s/%d would keep: %s", p.Topic, p.Partition, describeOffsets(p.Begin, p.End))
		if m := p.MissingStart; m != nil {
			_ = escape.Linef(&b, "    it would give up offsets %d to %d, whose segments are missing: if they were moved, put them back first", m.From, m.To)
		}
		if len(p.Undecided) > 0 {
			_ = escape.Linef(&b, "    it would lose %s", describeUndecided(p.Undecided))
			b.WriteString("    " + undecidedExplanation)
		}
		if p.OlderValues {
			b.WriteString("    " + olderValues + "\n")
		}
		if len(p.Keys) > 0 {
			_ = escape.Linef(&b, "    it would forget %s", describeForgottenKeys(p.Keys))
		}
		if p.CutBytes > 0 {
			_ = escape.Linef(&b, "    %s after a gap would move to a quarantine file", humanize.Count(p.CutBytes, "byte"))
		}
		for _, g := range p.Groups {
			_ = escape.Linef(&b, "    group %s has committed offset %d: it would be moved to %d", shellQuote(g.Group), g.Committed, g.NewOffset)
		}
	}
	if a.TearsTransactions {
		b.WriteString(tornTransactions)
	}
	for _, name := range a.Corrupt {
		_ = escape.Linef(&b, "%s has other corruption, which stays", name)
	}
	for _, name := range a.Unchecked {
		_ = escape.Linef(&b, "%s may lose its newest records too, and would stay offline until its own accept-loss", name)
	}
	return b.String()
}

// String describes the result, and what the operator still has to do.
func (a acceptedWALLoss) String() string {
	var b strings.Builder
	_ = escape.Linef(&b, "the write-ahead log is discarded; %s may have lost records at the end", humanize.Count(int64(len(a.Partitions)), "partition"))
	for _, p := range a.Partitions {
		if len(p.Undecided) > 0 {
			_ = escape.Linef(&b, "%s/%d has lost %s", p.Topic, p.Partition, describeUndecided(p.Undecided))
		}
		for _, g := range p.Groups {
			_ = escape.Linef(&b, "group %s: committed offset of %s/%d moved from %d to %d", shellQuote(g.Group), p.Topic, p.Partition, g.Committed, g.NewOffset)
		}
	}
	if len(a.Corrupt) > 0 {
		_ = escape.Linef(&b, "ACTION NEEDED: still corrupt (see `oncemq check-data`): %s", strings.Join(a.Corrupt, ", "))
	}
	if len(a.Unchecked) > 0 {
		_ = escape.Linef(&b, "ACTION NEEDED: put back any moved files, and then run accept-loss for each of these, "+
			"which may have lost records at the end: %s", strings.Join(a.Unchecked, ", "))
	}
	if !a.GroupsComplete {
		_ = escape.Linef(&b, "ACTION NEEDED: part of %s is corrupt, and consumers may skip records.", metadata.OffsetsTopic)
		b.WriteString("Repair it and start the node. Before any producer or consumer starts again, find the offsets beyond\n" +
			"a partition's end with `oncemq group describe`, and move them back with `oncemq group reset`.\n")
	}
	return b.String()
}
