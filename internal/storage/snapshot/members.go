package snapshot

import (
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/confchange"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"github.com/oncemq/oncemq/internal/base/invariant"
)

// Members is the membership of a Raft group, as strictly ascending replica IDs. Voters is never
// empty; the other lists are empty except during a membership change.
type Members struct {
	Voters, Learners, Outgoing, LearnersNext []uint64
	// AutoLeave makes the leader leave the joint configuration automatically.
	AutoLeave bool
}

func (m Members) lists() [4][]uint64 {
	return [4][]uint64{m.Voters, m.Learners, m.Outgoing, m.LearnersNext}
}

// ConfState returns the membership as a ConfState that shares the lists.
func (m Members) ConfState() *pb.ConfState {
	return &pb.ConfState{
		Voters:         m.Voters,
		Learners:       m.Learners,
		VotersOutgoing: m.Outgoing,
		LearnersNext:   m.LearnersNext,
		AutoLeave:      new(m.AutoLeave),
	}
}

// EncodeChange returns the data of a membership entry, whose type is EntryConfChangeV2.
func EncodeChange(change *pb.ConfChangeV2) []byte {
	data, err := proto.Marshal(change)
	invariant.Check(err == nil, "encode membership change: %v", err)
	return data
}

// DecodeChange decodes the output of EncodeChange. It accepts one change of a single replica, the
// start of an explicit joint configuration, or its end.
func DecodeChange(data []byte) (*pb.ConfChangeV2, error) {
	change := &pb.ConfChangeV2{}
	if err := proto.Unmarshal(data, change); err != nil {
		return nil, fmt.Errorf("decode membership change: %w", err)
	}
	simple := change.GetTransition() == pb.ConfChangeTransitionAuto && len(change.GetChanges()) <= 1
	joint := change.GetTransition() == pb.ConfChangeTransitionJointExplicit && len(change.GetChanges()) > 0
	if !simple && !joint || len(change.ProtoReflect().GetUnknown()) > 0 {
		return nil, errors.New("unknown kind of membership change")
	}
	return change, nil
}

// After returns the membership after a change, or an error if Raft would panic on that change.
func (m Members) After(change *pb.ConfChangeV2) (Members, error) {
	changer, err := m.changer()
	if err != nil {
		return Members{}, err
	}
	t := &changer.Tracker
	if autoLeave, enters := change.EnterJoint(); enters {
		t.Config, t.Progress, err = changer.EnterJoint(autoLeave, change.GetChanges()...)
	} else if change.LeaveJoint() {
		t.Config, t.Progress, err = changer.LeaveJoint()
	} else {
		t.Config, t.Progress, err = changer.Simple(change.GetChanges()...)
	}
	if err != nil {
		return Members{}, fmt.Errorf("apply membership change: %w", err)
	}
	return MembersOf(t.ConfState()), nil
}

// Check returns an error if the lists contradict each other, so that Raft would panic on them.
func (m Members) Check() error {
	_, err := m.changer()
	return err
}

func (m Members) changer() (c confchange.Changer, err error) {
	c.Tracker = tracker.MakeProgressTracker(1, 0)
	if c.Tracker.Config, c.Tracker.Progress, err = confchange.Restore(c, m.ConfState()); err != nil {
		return c, fmt.Errorf("invalid membership: %w", err)
	}
	if !m.Equal(MembersOf(c.Tracker.ConfState())) {
		return c, fmt.Errorf("invalid membership %x", m.lists())
	}
	return c, nil
}

// MembersOf converts a ConfState, whose lists it shares.
func MembersOf(s *pb.ConfState) Members {
	return Members{
		Voters: s.GetVoters(), Learners: s.GetLearners(), Outgoing: s.GetVotersOutgoing(),
		LearnersNext: s.GetLearnersNext(), AutoLeave: s.GetAutoLeave(),
	}
}

// Equal reports whether two memberships are the same.
func (m Members) Equal(other Members) bool {
	own, others := m.lists(), other.lists()
	return m.AutoLeave == other.AutoLeave && slices.EqualFunc(own[:], others[:], slices.Equal)
}

// IsOnly reports whether id is the only member.
func (m Members) IsOnly(id uint64) bool {
	return m.Equal(Members{Voters: []uint64{id}})
}
