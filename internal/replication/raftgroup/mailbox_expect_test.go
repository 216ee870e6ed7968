package raftgroup

import (
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
)

// An announcement without a turn after it would delay every WAL frame of the node.
func TestMailboxAnnouncesOnlyAcceptedAppends(t *testing.T) {
	m, announced := newMailbox[int](), 0
	m.expect = func() { announced++ }
	deliver := func() {
		m.put(1, 10)
		m.receive(&pb.Message{Type: pb.MsgApp.Enum(), Entries: []*pb.Entry{{}}})
		m.receive(&pb.Message{Type: pb.MsgApp.Enum()})
		m.tick()
	}
	if deliver(); announced != 2 {
		t.Fatalf("%d announcements, want one for the submission and one for the entries", announced)
	}
	m.close()
	if deliver(); announced != 2 {
		t.Fatal("a closed mailbox announces appends")
	}
}
