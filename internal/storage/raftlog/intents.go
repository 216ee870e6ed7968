package raftlog

import (
	"fmt"
	"io/fs"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
)

// resumeIntent executes a pending intent that must complete before the log is opened. A pending
// truncation is only noted, for finishTruncate.
func (l *Log) resumeIntent() error {
	active, pending := l.cfg.State.Pending(l.group)
	switch {
	case !pending:
		return nil
	case active.Kind == statefile.IntentDiscard:
		return executeDiscard(l.cfg, active.Index)
	case active.Kind == statefile.IntentInstall:
		return executeInstall(l.cfg, active.Index)
	case active.Kind == statefile.IntentForce:
		return executeForce(l.cfg, batch.Term(active.Term))
	case active.Kind.EndsReplica():
		return fmt.Errorf("group is being deleted: %w", fs.ErrNotExist)
	}
	l.truncateFrom = active.Index
	return nil
}

// truncateWithIntent durably removes the entries from index from on and moves the recovery point to
// the new end. The caller owns the log's writes and has canceled any scheduled recovery point. A
// crash leaves a pending intent. After vfs.ErrDiskFull, repeat the call before any other write.
func (l *Log) truncateWithIntent(from seglog.Index) error {
	state, _ := l.cfg.State.Group(l.group)
	newest := l.snapshots.newest()
	invariant.Check(from > newest && from > state.Commit,
		"truncation of group %d from entry %d conflicts with snapshot index %d or recorded commit index %d", l.group, from, newest, state.Commit)
	err := l.cfg.State.Begin(statefile.Intent{Kind: statefile.IntentTruncate, Index: from}, l.group)
	if err != nil {
		return err
	}
	return l.executeTruncate(from)
}

// executeTruncate executes the intent to remove the entries from index from on.
func (l *Log) executeTruncate(from seglog.Index) error {
	var err error
	if l.segments.LastIndex() >= from {
		err = l.segments.TruncateSuffix(from)
	} else { // an earlier attempt may have ended before its sync succeeded
		err = l.segments.SyncSize()
	}
	if err != nil {
		return err
	}
	return l.cfg.State.Finish(l.group, l.segments.End())
}

// finishTruncate executes a pending truncation, if any, and applies it to the ring.
func (l *Log) finishTruncate() error {
	if l.truncateFrom == 0 {
		return nil
	}
	if err := l.executeTruncate(l.truncateFrom); err != nil {
		return err
	}
	l.truncateRing(max(l.truncateFrom, l.ringBase+1))
	l.truncateFrom = 0
	return nil
}
