package raftlog

import (
	"fmt"
	"io/fs"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// resumeIntent executes a pending intent that must complete before the log is opened. A pending
// truncation is only noted, for finishTruncate.
func (l *Log) resumeIntent() error {
	active, pending := l.cfg.State.pendingIntent(l.group)
	switch {
	case !pending:
		return nil
	case active.intent == intentDiscard:
		return executeDiscard(l.cfg, active.index)
	case active.intent == intentInstall:
		return executeInstall(l.cfg, active.index)
	case active.intent == intentForce:
		return executeForce(l.cfg, batch.Term(active.term))
	case active.intent.endsReplica():
		return fmt.Errorf("group is being deleted: %w", fs.ErrNotExist)
	}
	l.truncateFrom = active.index
	return nil
}

// Truncate durably removes the entries from index from on, which must be neither applied nor
// covered by a snapshot. A crash or error leaves an intent for the next OpenGroup, and the log must
// not be used until then, except that the call may be retried after ErrDiskFull. The log must have
// no Writer.
func (l *Log) Truncate(from seglog.Index) error {
	invariant.Check(from > l.applied, "truncation of group %d at applied index %d", l.group, from)
	if l.truncateFrom == 0 && from > l.segments.LastIndex() {
		return nil
	}
	l.truncateFrom = from
	err := l.truncateWithIntent(from)
	if err == nil {
		err = l.finishTruncate()
	}
	if err != nil {
		return fmt.Errorf("truncate group %d at entry %d: %w", l.group, from, asFull(err))
	}
	return nil
}

// truncateWithIntent durably removes the entries from index from on and moves the recovery point to
// the new end. The caller owns the log's writes and has canceled any scheduled recovery point. A
// crash leaves a pending intent. After ErrDiskFull, repeat the call before any other write.
func (l *Log) truncateWithIntent(from seglog.Index) error {
	state, _ := l.cfg.State.Group(l.group)
	newest := l.snapshots.newest()
	invariant.Check(from > newest && from > state.Commit,
		"truncation of group %d from entry %d conflicts with snapshot index %d or recorded commit index %d", l.group, from, newest, state.Commit)
	err := l.cfg.State.record(stateRecord{recordType: recordIntent, group: l.group, intent: intentTruncate, index: from})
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
	return l.cfg.State.finishIntent(l.group, l.segments.End())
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
