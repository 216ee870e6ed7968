package raftgroup

import (
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
)

func TestOnlyStorageMessagesWithoutEffectAreSkipped(t *testing.T) {
	hard := func(term, vote, commit uint64, responses ...pb.MessageType) *pb.Message {
		m := &pb.Message{Term: &term, Vote: &vote, Commit: &commit}
		for _, r := range responses {
			m.Responses = append(m.Responses, &pb.Message{Type: r.Enum()})
		}
		return m
	}
	with := func(m *pb.Message, index uint64, kind pb.EntryType) *pb.Message {
		m.Entries = []*pb.Entry{{Index: &index, Type: &kind}}
		return m
	}
	snapshot := hard(3, 1, 20)
	snapshot.Snapshot = &pb.Snapshot{}
	var s storedState
	for _, step := range []struct {
		what string
		m    *pb.Message
		want bool
	}{
		{"first term", hard(2, 0, 1), true},
		{"vote", hard(2, 1, 1), true},
		{"entry", with(hard(2, 1, 2), 5, pb.EntryNormal), true},
		{"commit", hard(2, 1, 3), false},
		{"commit during a flush", hard(2, 1, 4, pb.MsgStorageAppendResp), false},
		{"commit with a response", hard(2, 1, 5, pb.MsgAppResp, pb.MsgStorageAppendResp), true},
		{"membership entry", with(&pb.Message{}, 6, pb.EntryConfChangeV2), true},
		{"its commit", hard(2, 1, 6), true},
		{"later commit", hard(2, 1, 7), false},
		{"term", hard(3, 1, 7, pb.MsgStorageAppendResp), true},
		{"snapshot", snapshot, true},
	} {
		if got := s.needs(step.m); got != step.want {
			t.Errorf("%s: needs = %v, want %v", step.what, got, step.want)
		}
	}
}
