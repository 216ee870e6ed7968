package raftlog

import (
	"context"
	"crypto/sha256"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/prefix"
)

// This file holds what the operations on a Raft group that is not open do with its compacted
// prefix.

// DigestPrefix returns the digest of the records in the compacted prefix of a Raft group that is
// not open; see prefix.Store.Digest. It changes nothing.
func DigestPrefix(cfg Config) ([sha256.Size]byte, error) {
	store, err := prefix.Open(cfg.prefix(), nil)
	if err != nil {
		return [sha256.Size]byte{}, err
	}
	return store.Digest(0, math.MaxInt64)
}

// readPrefix verifies all of the prefix.
func (i *Inspection) readPrefix(cfg Config) (err error) {
	if i.salvage, err = prefix.OpenSalvage(cfg.prefix()); err == nil {
		i.Prefix, err = i.salvage.Inspect()
	}
	i.LogStart = max(i.LogStart, i.Prefix.Start)
	return err
}

// hasPrefix reports whether the prefix has an intact batch to serve. Other losses then become
// offset gaps, and the log start stays.
func (i *Inspection) hasPrefix() bool { return i.Prefix.IntactEnd > i.LogStart }

// neededFrom returns the offset from which only the segments have the records.
func (i *Inspection) neededFrom() batch.Offset { return max(i.LogStart, i.Prefix.CleanPoint) }

// startBefore returns the lowest log start offset for segments that start at offset first.
func (i *Inspection) startBefore(first batch.Offset) batch.Offset {
	if i.hasPrefix() {
		return min(i.LogStart, first)
	}
	return first
}

// headBefore returns the offsets that the log start passes if the segments start at offset first.
func (i *Inspection) headBefore(first batch.Offset) OffsetRange {
	if i.hasPrefix() {
		return OffsetRange{i.LogStart, i.LogStart}
	}
	return OffsetRange{i.LogStart, max(i.neededFrom(), first)}
}

// gapsBefore returns the offsets that the prefix loses, and those between it and segments that
// start at offset first.
func (i *Inspection) gapsBefore(first batch.Offset) (gaps []OffsetRange) {
	if !i.hasPrefix() {
		return nil
	}
	add := func(g OffsetRange) {
		if n := len(gaps) - 1; n >= 0 && gaps[n].Next == g.First {
			gaps[n].Next = max(g.First, g.Next)
		} else {
			g.First = max(g.First, i.LogStart)
			if g.Len() > 0 {
				gaps = append(gaps, g)
			}
		}
	}
	for _, g := range i.Prefix.Unreadable {
		add(OffsetRange(g))
	}
	add(OffsetRange{i.Prefix.CleanPoint, first})
	return gaps
}

// revives reports whether the prefix may show outdated values after a loss of records. No key occurs
// twice below the clean point, so a gap there leaves keys missing, but uncovers no older value.
func (i *Inspection) revives() bool {
	aboveCleanPoint := func(gap OffsetRange) bool { return gap.Next > i.Prefix.CleanPoint }
	return i.hasPrefix() && (i.Prefix.Unproven || slices.ContainsFunc(i.Loss.Gaps, aboveCleanPoint))
}

// repairPrefix removes the corruption from the prefix, and extends it up to the kept run. The same
// manifest gives up the keys of all lost records, so that no crash can hide a loss and keep its
// keys.
func (i *Inspection) repairPrefix(cfg Config, rows KeyRows) error {
	cleanPoint, rekey := i.Prefix.CleanPoint, i.plan.keys.rekey(context.Background(), cfg, rows)
	if i.hasPrefix() {
		cleanPoint = max(cleanPoint, i.plan.run.FirstOffset)
	}
	switch {
	case i.plan.discards && (len(i.Prefix.Findings) > 0 || cleanPoint > i.Prefix.CleanPoint):
		return i.salvage.Repair(i.LogStart, cleanPoint, rekey)
	case rekey != nil:
		return i.salvage.RepairKeys(rekey)
	}
	return nil
}

// cutToLog removes what the prefix and the key runs have beyond the end of the log, whose offsets
// new records will take. They are ahead of it after an install, and after the loss of a part of the
// WAL.
func (l *Log) cutToLog() error {
	if err := l.prefix.Cut(l.prefixCut()); err != nil {
		return err
	}
	return keyindex.Cut(l.prefix.Keys(), l.segments.NextOffset())
}

// prefixCut returns the offset at which to cut the prefix, so that the log's next records can take
// the offsets after its end. A prefix is ahead of its log after an install, until the entries have
// followed. It then gives way to all of the segments, which still have the records that were
// removed for the newer ones beyond the end.
func (l *Log) prefixCut() batch.Offset {
	m, end := l.prefix.Manifest(), l.segments.NextOffset()
	if m.CleanPoint <= end {
		return end
	}
	return min(max(l.segments.FirstOffset(), m.Start), end)
}
