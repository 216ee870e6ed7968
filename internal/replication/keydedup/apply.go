package keydedup

import (
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// This file applies the entries for idempotency keys. It looks nothing up: the leader has decided.

// ApplyChange applies a settings entry, whose floor must not be above the high watermark.
func (k *State) ApplyChange(c keyrules.Change) {
	k.applied = withChange(k.applied, c)

	if learned := c.Learned; learned != nil && k.applied.Floor() < learned.Next {
		if k.index.Behind() {
			k.overflow += len(learned.Rows)
		}
		k.index.Prepend(c.Floor, learned.Next, learned.Rows)
		k.learnedAt = k.raft.Applied() + 1
	}
}

// ApplyFrame keeps the keys frame at index for the batch that follows it. k may be nil.
func (k *State) ApplyFrame(index raftid.Index, frame keyrules.KeysFrame) {
	if k.Applied() != nil { // accept-loss may have discarded the settings
		k.frame = frame
		k.frameIndex = index
	}
}

// TakeFrame must be called for each applied entry. It returns the keys frame directly before the
// entry at index, if there is one. k may be nil.
func (k *State) TakeFrame(index raftid.Index) (_ keyrules.KeysFrame, ok bool) {
	if k == nil || k.frameIndex == 0 {
		return keyrules.KeysFrame{}, false
	}

	// A frame that a crash or an election has parted from its batch is followed by the next
	// leader's empty entry, and is void. Its keys would otherwise suppress the resend of records
	// that were never stored.
	frame := k.frame
	adjacent := k.frameIndex+1 == index

	k.frame = keyrules.KeysFrame{}
	k.frameIndex = 0
	return frame, adjacent
}

// ApplyBatch adds the keys and the counts of the batch that was just applied, at the log time
// clock.
func (k *State) ApplyBatch(frame keyrules.KeysFrame, h batch.Header, clock int64) {
	k.applied.Count(frame.Counts)
	if !k.applied.Enabled() { // accept-loss may have put later settings in force
		return
	}

	// Committed keys must be applied even if the flushes are behind; see maxOverflowKeys.
	if k.index.Behind() {
		k.overflow += frame.Len()
	}

	rows := spareRows.Get().(*[keptRows]keyindex.Row)
	k.index.Add(frame.AppendRows(rows[:0]))
	spareRows.Put(rows)
	k.applied.AddKeys(clock, frame.Len(), h.NextOffset())
}
