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
