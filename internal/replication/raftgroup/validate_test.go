package raftgroup_test

import (
	"math"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
)

// A message that no correct replica sends has no effect on a follower or a leader.
func TestInvalidRaftMessagesAreDropped(t *testing.T) {
	c := newCluster(t, 20)
	l := c.leader()
	l.stored(sequence(0))
	f, _ := c.others(l)
	for _, to := range []*clusterNode{f, l} {
		from := l
		if to == l {
			from = f
		}
		before := to.p.Status()
		for i, m := range invalidMessages(from, to) {
			m.From, m.To = or(m.From, uint64(from.ReplicaID())), or(m.To, uint64(to.ReplicaID()))
			m.Term = or(m.Term, uint64(before.Term))
			if to.core.Validate(m) == nil {
				t.Errorf("message %d to node %d passed validation: %v", i, to.ID, m)
			}
			to.p.Receive(m)
			c.Run()
		}
		if now := to.p.Status(); now.Term != before.Term || now.Offline != nil || now.HighWatermark != before.HighWatermark {
			t.Errorf("unexpected status %+v, was %+v", now, before)
		}
	}
	l.stored(sequence(1))
}

func or(have *uint64, instead uint64) *uint64 {
	if have != nil {
		return have
	}
	return &instead
}

func invalidMessages(from, to *clusterNode) []*pb.Message {
	last := uint64(to.core.LastIndex())
	term := uint64(to.core.Term())
	entry := func(index, term uint64, data []byte) *pb.Entry {
		return &pb.Entry{Type: pb.EntryNormal.Enum(), Index: &index, Term: &term, Data: data}
	}
	app := func(entries ...*pb.Entry) *pb.Message {
		return &pb.Message{Type: pb.MsgApp.Enum(), Index: &last, LogTerm: &term, Entries: entries}
	}
	snapshot, _ := from.Log.Snapshot()
	broken := &pb.Snapshot{Metadata: snapshot.GetMetadata(), Data: append([]byte(nil), snapshot.GetData()...)}
	broken.Data[len(broken.Data)-1]++
	other := &pb.Snapshot{Metadata: &pb.SnapshotMetadata{Index: new(last + 5), Term: &term, ConfState: snapshot.GetMetadata().GetConfState()}, Data: snapshot.GetData()}
	return []*pb.Message{
		{Type: pb.MsgHeartbeat.Enum(), Commit: new(last + 1)},
		{Type: pb.MsgHeartbeatResp.Enum(), Context: []byte{1, 2, 3}},
		{Type: pb.MsgHeartbeatResp.Enum(), Context: []byte{255, 255, 255, 255, 0, 0, 0, 0}},
		{Type: pb.MsgAppResp.Enum(), Index: new(last + 1)},
		{Type: pb.MsgProp.Enum(), Entries: []*pb.Entry{entry(0, 0, []byte("x"))}},
		{Type: pb.MsgHup.Enum()},
		{Type: pb.MsgStorageAppendResp.Enum()},
		{Type: pb.MsgSnapStatus.Enum()},
		{Type: pb.MsgTransferLeader.Enum()},
		{Type: pb.MsgReadIndex.Enum()},
		{Type: pb.MsgVote.Enum(), Term: new(uint64(0))},
		{Type: pb.MsgVote.Enum(), Term: new(uint64(math.MaxInt32))},
		{Type: pb.MsgVote.Enum(), From: new(uint64(math.MaxUint64))},
		{Type: pb.MsgVote.Enum(), From: new(uint64(to.ReplicaID() + 1))},
		{Type: pb.MsgVote.Enum(), From: new(uint64(to.ReplicaID()))},
		{Type: pb.MsgVote.Enum(), To: new(uint64(from.ReplicaID()))},
		app(entry(last+2, term, nil)),
		app(entry(last+1, term+1, nil)),
		app(entry(last+1, term-1, nil)),
		app(entry(last+1, term, []byte("neither command nor batch"))),
		app(entry(last+1, term, batchOf(7, 0, 1, 1, []byte("of no term")))),
		app(nil),
		{Type: pb.MsgSnap.Enum()},
		{Type: pb.MsgSnap.Enum(), Snapshot: broken},
		{Type: pb.MsgSnap.Enum(), Snapshot: other},
	}
}
