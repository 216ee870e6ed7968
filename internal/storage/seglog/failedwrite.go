package seglog

import "fmt"

// DiscardFailedWrite durably removes what a failed Append left after the last entry, which the next
// Append does otherwise. Only the appender may call it.
func (l *Log) DiscardFailedWrite() error {
	err := l.failure()
	if err == nil {
		err = l.failSync(l.truncateDirtyTail(l.active()))
	}
	if err != nil {
		return fmt.Errorf("truncate log %s: %w", l.cfg.Dir, err)
	}
	return nil
}

// SyncSize makes it durable that the log ends where it does, even after an earlier process has
// shortened it and its sync has failed. Only the appender may call it. Errors are those of Append.
func (l *Log) SyncSize() error {
	s := l.active()
	l.appender.dirtyTail = true
	// The file system writes a size only if it has changed. A trailing zero is a clean end.
	if err := s.file.Truncate(s.tail.position + 1); err != nil {
		return fmt.Errorf("truncate log %s: %w", l.cfg.Dir, err)
	}
	return l.DiscardFailedWrite()
}
