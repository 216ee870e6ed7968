package partition

import "github.com/oncemq/oncemq/internal/storage/seglog"

// Segments returns the stored log for reading, including entries that are not committed, or nil if
// the replica is offline.
func (p *Replica) Segments() *seglog.Log {
	if p.loop == nil || p.Status().Offline != nil {
		return nil
	}
	return p.sm.raft.Log().Segments()
}
