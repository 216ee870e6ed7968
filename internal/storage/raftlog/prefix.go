package raftlog

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// prefix returns the configuration of the Raft group's compacted prefix, whose generation is in the
// state file.
func (c Config) prefix() prefix.Config {
	state, group, replica := c.State, c.Identity.Group, c.Identity.Replica
	recorded, _ := state.Group(group)
	return prefix.Config{
		FS: c.FS, Dir: c.Dir, Identity: c.Identity, Gate: c.Gate, Pacer: c.Pacer,
		Recorded: prefix.Generation(recorded.Manifest),
		Record:   func(g prefix.Generation) error { return state.RecordManifest(group, replica, uint64(g)) },
	}
}

// Prefix returns the compacted prefix and the key runs, which most partitions lack. The Log closes
// it. It is safe for concurrent use.
func (l *Log) Prefix() *prefix.Store { return l.prefix }

// FirstOffset returns the offset from which the prefix and the segments together have all records.
// It is safe for concurrent use.
func (l *Log) FirstOffset() batch.Offset {
	first := l.segments.FirstOffset() // before the manifest, which moves first
	return coveredFrom(l.prefix.Manifest(), first)
}

// coveredFrom returns the offset from which a prefix and a log that starts at first have no gap.
func coveredFrom(m prefix.Manifest, first batch.Offset) batch.Offset {
	if m.Compacted() && m.CleanPoint >= first {
		return m.Start
	}
	return first
}

// TrimPrefix removes the prefix files below a committed log start offset. It does nothing during an
// install, which replaces them. It fails like AddSnapshot, and is safe for concurrent use.
func (l *Log) TrimPrefix(start batch.Offset) error {
	if err := l.prefix.Trim(start); !errors.Is(err, prefix.ErrSuperseded) {
		return l.PrefixError(err)
	}
	return nil
}

// PrefixError converts the error of a change to the prefix or the key runs: a full disk becomes
// vfs.ErrDiskFull, and a failed fsync also fails the Writer. It is safe for concurrent use.
func (l *Log) PrefixError(err error) error {
	if errors.Is(err, vfs.ErrSync) {
		l.segments.Fail(err)
	}
	return vfs.WrapDiskFull(err)
}

// decodeManifest returns the snapshot's manifest, or the zero Manifest if it has none.
func decodeManifest(b snapshot.Snapshot) (prefix.Manifest, error) {
	if len(b.Manifest) == 0 {
		return prefix.Manifest{}, nil
	}
	return prefix.DecodeManifest("received manifest", b.Manifest)
}

// CheckManifest returns an error if a received snapshot has an invalid manifest, one that would
// leave a gap between the log start offset and the log, or lacks keys.
func CheckManifest(b snapshot.Snapshot) error {
	m, err := decodeManifest(b)
	if err != nil {
		return err
	}
	covered := min(coveredFrom(m, b.NextOffset), b.NextOffset) <= b.LogStart
	if len(b.Manifest) > 0 && (!covered || m.Compacted() && m.CleanPoint < b.NextOffset) {
		return fmt.Errorf("prefix from offset %d to %d does not cover %d to %d", m.Start, m.CleanPoint, b.LogStart, b.NextOffset)
	}
	return b.CheckKeys(m.KeysEnd)
}

// CheckKeysWithinLog returns a *seglog.CorruptionError if the key runs reach beyond the log. Call
// it when the log has all committed entries. Runs have only committed keys, so the log has then
// lost its end, and the keys of the lost records would make their resends count as duplicates.
func (l *Log) CheckKeysWithinLog() error {
	if keysEnd, end := l.prefix.Manifest().KeysEnd, l.segments.NextOffset(); keysEnd > end {
		return &seglog.CorruptionError{File: l.cfg.Dir, Detail: fmt.Sprintf(
			"log ends at offset %d, but the key runs end at %d: committed records are missing", end, keysEnd)}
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
