package raftlog

import (
	"fmt"
	"io/fs"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// resume carries out what an unfinished intent wants before the log can be opened, and notes what it wants afterwards.
func (l *Log) resumeIntent() error {
	active, pending := l.cfg.State.pendingIntent(l.group)
	switch {
	case !pending:
		return nil
	case active.intent == intentDiscard:
		return executeDiscard(l.cfg, active.index)
	case active.intent == intentInstall:
		return executeInstall(l.cfg, active.index)
	case active.intent == intentDelete:
		return fmt.Errorf("the group is being deleted: %w", fs.ErrNotExist)
	}
	l.truncateFrom = active.index
	return nil
}

// Truncate removes the entries from index from on, durable on return. They must not be applied, nor covered by a base
// snapshot. A crash or an error in the middle leaves an intent, which the next OpenGroup carries out; the log is not to be
// used in between. After ErrFull the call may be repeated. It is for a log that no Writer was made for.
func (l *Log) Truncate(from seglog.Index) error {
	invariant.Check(from > l.applied, "truncation of group %d at the applied index %d", l.group, from)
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

// cutFrom removes the entries from index from on, durable on return, for whoever writes the log: by then no mark of what goes
// is on its way. A crash in the middle leaves an intent. After ErrFull the call is to be repeated before anything else is
// written. The mark then names what is left, all of which is on disk.
func (l *Log) truncateWithIntent(from seglog.Index) error {
	state, _ := l.cfg.State.Group(l.group)
	newest := l.snapshots.newest()
	invariant.Check(from > newest && from > state.Commit,
		"group %d is to lose the entries from %d on, and has a base snapshot at %d and %d recorded as committed", l.group, from, newest, state.Commit)
	err := l.cfg.State.record(stateRecord{recordType: recordIntent, group: l.group, intent: intentTruncate, index: from})
	if err != nil {
		return err
	}
	return l.executeTruncate(from)
}

// carryOutTruncate does what the intent to remove the entries from index from on wants.
func (l *Log) executeTruncate(from seglog.Index) error {
	if l.segments.LastIndex() >= from {
		if err := l.segments.TruncateSuffix(from); err != nil {
			return err
		}
	} // else it was done before, or the entries were not on disk: what is left is
	return l.cfg.State.finishIntent(l.group, l.segments.End())
}

// finishTruncate does what the intent to remove the entries from cut on wants, if there is one, and takes them out of the
// ring.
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
