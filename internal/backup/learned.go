package backup

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// learnedKeysFilter is a logVisitor that leaves out the snapshots which count on learned keys that
// the key runs may lack. The restored node then starts from an earlier snapshot, and gets those keys
// from the log again, which is harmless if the runs do have them.
//
// Runs that end beyond an entry's offset were pinned after that entry, and so have its keys. For
// other runs the backup does not say. Suppose that an idle mirror has runs for the offsets 40 to
// 120, and learns the keys below 40. The next snapshot needs runs up to 120, and both the old and
// the new ones reach that far. An older backup may have it with the old ones.
type learnedKeysFilter struct {
	logVisitor
	keysEnd batch.Offset // of the runs
	next    batch.Offset // of the next batch
	// doubtfulBelow is the offset below which the runs may have other keys than the log so far.
	doubtfulBelow batch.Offset
}

func (f *learnedKeysFilter) snapshot(snap snapshot.Snapshot) error {
	f.next = snap.NextOffset
	if f.doubtfulBelow > 0 && keyFloor(snap) < f.doubtfulBelow {
		return nil
	}
	return f.logVisitor.snapshot(snap)
}

func (f *learnedKeysFilter) entry(e seglog.Entry) error {
	switch {
	case e.Kind == seglog.KindBatch:
		h, _ := batch.ParseHeader(e.Data) // readLog has checked it
		f.next = h.NextOffset()
	case e.Kind == seglog.KindKeySettings && f.next >= f.keysEnd:
		f.doubtfulBelow = max(f.doubtfulBelow, keyindex.LearnedBelow(e.Data))
	}
	return f.logVisitor.entry(e)
}

// keyFloor returns the key floor of a snapshot that readLog has checked.
func keyFloor(snap snapshot.Snapshot) batch.Offset {
	state, _ := sections.Decode(snap.Sections)
	return state.Keys.Floor()
}
