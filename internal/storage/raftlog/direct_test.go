package raftlog

import (
	"slices"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// ignoringSink takes responses that the model of a walGroup does not know.
type ignoringSink struct{ *walGroup }

func (ignoringSink) Flushed([]*pb.Message, []raftid.Index) {}

func TestOnlyFollowerWritesDirectly(t *testing.T) {
	const self, other = 1, 2
	for respondsTo, want := range map[uint64]bool{other: true, self: false} {
		n := newWALNode(t, 1)
		n.direct = true
		must(t, n.start(0, WALConfig{}))
		g := n.groups[0]
		g.add(10_000) // the start of a segment is never direct
		n.settle()

		g.w.sink = ignoringSink{g}
		earlier := g.newest().entries
		e := entry(uint64(len(earlier))+2, g.term, storedBatch(nextOffset(earlier), batch.Term(g.term), string(make([]byte, 10_000))))
		m := storageAppend(g.term, 0, 0, e)
		m.Responses = slices.Insert(m.Responses, 0, &pb.Message{Type: pb.MsgAppResp.Enum(), From: new(uint64(self)), To: &respondsTo})
		g.log.Staged(m.Entries)
		g.w.Submit(m)
		n.settle()

		if direct := n.flushers.DirectBytes() > 0; direct != want {
			t.Errorf("replica %d responds to %d: writes directly = %t, want %t", self, respondsTo, direct, want)
		}
	}
}
