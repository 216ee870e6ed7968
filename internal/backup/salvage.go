package backup

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/lossrules"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// SkippedRecords are records of a backup that a restore leaves out because of a corrupt file.
type SkippedRecords struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	From      int64  `json:"from"` // the first offset of the range
	To        int64  `json:"to"`   // the offset after the range
}

func skippedRecords(l *storedLog, from, to batch.Offset) SkippedRecords {
	return SkippedRecords{Topic: l.Topic, Partition: l.Partition, From: int64(from), To: int64(to)}
}

// salvage narrows the manifest's logs to what is intact, and adds what that leaves out to result.
func (r *restorer) salvage(ctx context.Context, result *Restored) error {
	before := append([]storedLog{}, r.manifest.Logs...)
	err := forEach(ctx, len(before), func(ctx context.Context, i int) (err error) {
		was := before[i]
		if r.manifest.Logs[i], err = r.newestIntact(ctx, was); err != nil {
			return err
		}

		l := r.log(&was)
		l.loss = lossOf(was, *l.storedLog)
		if l.loss.Transactions, err = r.salvageTransactions(ctx, was, *l.storedLog); err != nil {
			return err
		}
		l.keyLoss, err = r.salvageKeys(ctx, was, l.storedLog)
		return err
	})

	for i, was := range before {
		kept := r.manifest.Logs[i]
		add := func(list *[]SkippedRecords, from, to batch.Offset) {
			if from < to {
				*list = append(*list, skippedRecords(&was, from, to))
			}
		}

		add(&result.Skipped, was.LogStart, kept.LogStart)
		add(&result.Skipped, max(kept.End.Offset, was.LogStart), was.End.Offset)
		if r.log(&kept).loss.UncoversOlderValues() && r.isCompacted(was) {
			add(&result.OlderValues, kept.End.Offset, was.End.Offset)
		}

		for _, t := range r.log(&kept).loss.Undecided() {
			result.Undecided = append(result.Undecided, UndecidedTransaction{
				Topic:      was.Topic,
				Partition:  was.Partition,
				ProducerID: int64(t.Producer),
				From:       int64(t.Offsets.First),
				To:         int64(t.Offsets.Next),
			})
		}
	}
	return err
}

func (r *restorer) isCompacted(l storedLog) bool {
	topic, _ := r.state.View().ByID(l.TopicID)
	return !l.Prefix.IsZero() || r.state.View().MayCompact(topic)
}

// lossOf returns the records of was that are not in kept.
func lossOf(was, kept storedLog) offlinelog.Loss {
	return offlinelog.Loss{
		Head:      offlinelog.OffsetRange{First: min(was.LogStart, kept.LogStart), Next: kept.LogStart},
		Tail:      offlinelog.OffsetRange{First: kept.End.Offset, Next: was.End.Offset},
		Truncates: kept.End != was.End || len(kept.Segments) == 0 && len(was.Segments) > 0,
	}
}

// settle makes the state of a restored partition agree with its records. Even without corruption,
// its key runs may be newer than its log.
func (r *restorer) settle(l *restoredLog, w *groupWriter) error {
	lostRecords := l.loss.Head.Len() != 0 || l.loss.Truncates
	keysAhead := l.Keys.KeysEnd > l.End.Offset
	if !lostRecords && len(l.corrupt) == 0 && !keysAhead {
		return nil
	}
	view := r.state.View()
	t, _ := view.ByID(l.TopicID)
	cfg := raftlog.Config{
		FS: w.fs, Dir: w.groupDir(l.Group), Identity: w.id, State: w.state, SameBoot: true,
		Sections: sections.Schema, LearnsKeys: view.LearnsKeys(t),
	}
	return offlinelog.Settle(cfg, lossrules.Rules{Version: t.Rules}, l.loss, l.corrupt, func(forgotten []offlinelog.OffsetRange) {
		l.forgotten = offlinelog.Subtract(slices.Concat(l.forgotten, forgotten), nil)
	})
}

// forgottenKeys lists the records whose keys are left out. It is complete only after settle, which
// alone notices a first batch without its keys frame.
func (r *restorer) forgottenKeys() (list []SkippedRecords) {
	for _, l := range r.manifest.Logs {
		for _, offsets := range r.log(&l).forgotten {
			list = append(list, skippedRecords(&l, offsets.First, offsets.Next))
		}
	}
	return list
}

// newestIntact returns a log's newest run of intact files. A log cannot have an offset gap, and one
// in a compacted log could hide the tombstone of an older value.
func (r *restorer) newestIntact(ctx context.Context, l storedLog) (storedLog, error) {
	kept, err := r.newestSegments(ctx, l)
	cleanPoint := l.Prefix.CleanPoint
	kept.Prefix = storedPrefix{}
	if err != nil || l.Prefix.IsZero() || kept.LogStart > cleanPoint {
		return kept, err
	}

	start := l.LogStart
	for _, f := range slices.Backward(l.Prefix.Files) {
		if err := r.backup.readFile(ctx, l.Group, f, r.Progress, io.Discard); isDamage(err) {
			start = f.Next
			break
		} else if err != nil {
			return kept, err
		}
	}

	if kept.End.Offset < cleanPoint { // the prefix is newer than all intact segments
		kept.Segments = nil
		kept.End = position{Index: l.End.Index, Term: l.End.Term, Offset: cleanPoint}
	}
	kept.LogStart = start
	kept.Prefix = l.Prefix.from(start)
	return kept, nil
}

// isDamage reports whether a read failed because a file of the backup is corrupt or missing.
func isDamage(err error) bool {
	return errors.Is(err, ErrCorrupt) || errors.Is(err, fs.ErrNotExist) || vfs.IsUnreadable(err)
}

// newestSegments returns a log's newest run of intact segments.
func (r *restorer) newestSegments(ctx context.Context, l storedLog) (storedLog, error) {
	kept := l
	kept.Segments = nil
	kept.LogStart = 0
	kept.End = position{}

	for i := range slices.Backward(l.Segments) {
		end := l.segmentEnd(i)
		one := storedLog{Group: l.Group, Segments: l.Segments[i : i+1], End: end}
		switch err := r.backup.readLog(ctx, &one, r.Progress, discard{}); {
		case err == nil:
			if kept.Segments == nil {
				kept.End = end
			}
			kept.Segments = l.Segments[i : i+1+len(kept.Segments)]
			kept.LogStart = min(max(l.LogStart, l.Segments[i].Start.Offset), kept.End.Offset)
		case !isDamage(err):
			return kept, err
		case kept.Segments != nil:
			return kept, nil
		}
	}
	return kept, nil
}

// keyLoss is what a restore with RestoreOptions.SkipCorrupt loses of a partition's key runs.
type keyLoss struct {
	// corrupt are the offsets of the runs that are left out.
	corrupt []offlinelog.OffsetRange
	// forgotten are the offsets of records that are not lost, but whose keys the restored log cannot
	// supply.
	forgotten []offlinelog.OffsetRange
}

// salvageKeys removes the corrupt runs from kept, which is what remains of was.
func (r *restorer) salvageKeys(ctx context.Context, was storedLog, kept *storedLog) (loss keyLoss, _ error) {
	if len(kept.Segments) == 0 { // the secret is in the snapshots
		kept.Keys = storedKeys{}
		end := max(kept.End.Offset, was.LogStart)
		if len(was.Keys.Runs) > 0 && was.Keys.Runs[0].First < end {
			loss.forgotten = []offlinelog.OffsetRange{{First: was.Keys.Runs[0].First, Next: end}}
		}
		return loss, nil
	}

	kept.Keys.Runs = nil
	for _, f := range was.Keys.Runs {
		switch err := r.backup.readFile(ctx, was.Group, f, r.Progress, io.Discard); {
		case err == nil:
			kept.Keys.Runs = append(kept.Keys.Runs, f)
		case isDamage(err):
			loss.corrupt = append(loss.corrupt, offlinelog.OffsetRange{First: f.First, Next: f.Next})
		default:
			return loss, err
		}
	}

	restorable := offlinelog.OffsetRange{First: kept.logNeededFrom(), Next: max(was.End.Offset, was.Keys.KeysEnd)}
	skipped := offlinelog.OffsetRange{First: was.LogStart, Next: kept.LogStart}
	loss.forgotten = offlinelog.Subtract(loss.corrupt, []offlinelog.OffsetRange{skipped, restorable})
	if r.DryRun {
		loss.forgotten = offlinelog.Subtract(slices.Concat(loss.forgotten, r.learnedKeysAtRisk(was, loss.corrupt)), []offlinelog.OffsetRange{skipped})
	}
	return loss, nil
}

// learnedKeysAtRisk returns the offsets whose keys a topic with learned keys may lose with
// its corrupt runs. Only settle can tell whether they were learned, in which case the log has no
// keys frames for them. A mirror then gives up its older keys too.
func (r *restorer) learnedKeysAtRisk(l storedLog, corrupt []offlinelog.OffsetRange) []offlinelog.OffsetRange {
	view := r.state.View()
	topic, _ := view.ByID(l.TopicID)

	switch {
	case len(corrupt) > 0 && view.LearnsKeys(topic):
		return []offlinelog.OffsetRange{{Next: corrupt[len(corrupt)-1].Next}}
	case topic.MayHaveLearnedKeys() && view.Version() >= metadata.Version5:
		return corrupt
	}
	return nil
}
