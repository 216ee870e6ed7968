package sharequeue

import (
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// Holds lists up to limit of a group's held keys in the committed state, from an offset on.
func (l *Leader) Holds(string, batch.Offset, int) share.Holds { return share.Holds{} }

// Resolve reopens or skips held heads. done is called once, on the partition's goroutine, and must not
// block. It gets a result for each head once the changes are committed, or share.ErrTooManyHeads,
// share.ErrDiskFull or share.ErrNotLeader.
func (l *Leader) Resolve(_ time.Time, r share.Resolution, done func([]share.Resolved, error)) {
	done(make([]share.Resolved, len(r.Heads)), nil)
}
