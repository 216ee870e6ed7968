package offlinelog

import (
	"context"
	"crypto/sha256"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// This file holds what the operations on a Raft group that is not open do with its compacted
// prefix.

// DigestPrefix returns the digest of the records in the compacted prefix of a Raft group that is
// not open; see prefix.Store.Digest. It changes nothing.
func DigestPrefix(cfg raftlog.Config) ([sha256.Size]byte, error) {
	store, err := prefix.Open(raftlog.Closed(cfg).Prefix(), nil)
	if err != nil {
		return [sha256.Size]byte{}, err
	}
	return store.Digest(0, math.MaxInt64)
}

// readPrefix verifies all of the prefix.
func (i *Inspection) readPrefix(cfg raftlog.Config) (err error) {
	if i.salvage, err = prefix.OpenSalvage(raftlog.Closed(cfg).Prefix()); err == nil {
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
func (i *Inspection) repairPrefix(cfg raftlog.Config, rows KeyRows) error {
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
