package raftlog

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// soleVoterEntries returns the membership entries of a term that make this replica the only member
// at the end of its log, or none if it has always been since the newest snapshot. Discarding the end
// of a log may have removed the entries by which the Raft group shrank to this replica.
func soleVoterEntries(cfg Config, term batch.Term) ([]seglog.Entry, error) {
	self := uint64(cfg.Identity.Replica)
	members, changed, err := replayMembers(cfg)
	if err != nil || !changed && members.IsOnly(self) {
		return nil, err
	}
	single := func(kind pb.ConfChangeType, id uint64) *pb.ConfChangeSingle {
		return &pb.ConfChangeSingle{Type: kind.Enum(), NodeId: new(id)}
	}
	promote := []*pb.ConfChangeSingle{single(pb.ConfChangeAddNode, self)}
	enter := &pb.ConfChangeV2{Transition: pb.ConfChangeTransitionJointExplicit.Enum(), Changes: slices.Clone(promote)}
	for _, id := range slices.Concat(members.Voters, members.Learners, members.LearnersNext) {
		if id != self {
			enter.Changes = append(enter.Changes, single(pb.ConfChangeRemoveNode, id))
		}
	}
	// The last entry changes nothing, but makes the others count as committed (invariant 12).
	changes := []*pb.ConfChangeV2{enter, {}, {Changes: promote}}
	if len(members.Outgoing) > 0 {
		changes = slices.Insert(changes, 0, &pb.ConfChangeV2{})
	}
	var entries []seglog.Entry
	for _, change := range changes {
		entries = append(entries, seglog.Entry{Kind: seglog.KindConfChangeV2, Version: payloadVersion, Term: term, Data: snapshot.EncodeChange(change)})
	}
	return entries, nil
}

// replayMembers returns the membership at the end of a log, and whether any entry after the newest
// snapshot has changed it.
//
// A snapshot that DiscardCorrupt has made up may not fit the entries after it. It is then rewritten
// with placeholderMembers.
func replayMembers(cfg Config) (_ snapshot.Members, changed bool, _ error) {
	var changes memberChanges
	snap, err := ReadGroup(cfg, changes.add)
	if err != nil {
		return snapshot.Members{}, false, err
	}
	members, err := changes.applyTo(snap.Members)
	if err == nil {
		return members, len(changes) > 0, nil
	}
	snap.Members = placeholderMembers(cfg, changes[0])
	if members, err = changes.applyTo(snap.Members); err != nil {
		return snapshot.Members{}, false, err
	}
	return members, true, snapshot.Write(cfg.FS, cfg.Dir, snap)
}

// placeholderMembers returns a membership that fits any entries, of which first is the first change. It has
// one voter that no entry names, since no replica has incarnation 0.
func placeholderMembers(cfg Config, first *pb.ConfChangeV2) snapshot.Members {
	m := snapshot.Members{Voters: []uint64{uint64(cfg.Identity.Replica) >> 32 << 32}}
	if first.LeaveJoint() {
		m.Outgoing = m.Voters
	}
	return m
}

// memberChanges collects the membership changes in a part of a log.
type memberChanges []*pb.ConfChangeV2

// add must be called with each entry, in order.
func (c *memberChanges) add(e seglog.Entry) error {
	if e.Kind != seglog.KindConfChangeV2 {
		return nil
	}
	change, err := snapshot.DecodeChange(e.Data)
	*c = append(*c, change)
	return err
}

func (c *memberChanges) applyTo(m snapshot.Members) (_ snapshot.Members, err error) {
	for _, change := range *c {
		if m, err = m.After(change); err != nil {
			break
		}
	}
	return m, err
}
