package raftlog

import (
	"errors"
	"fmt"
	"math"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// ForcedTermJump puts a forced log's term above those that the lost replicas can have reached, so
// that clients which remember their leader epochs accept the new leader and detect the truncation.
const ForcedTermJump = 1000

// ForceSoleVoter makes the replica of a Raft group that is not open its only member, and commits
// its whole log. Entries that only other replicas have are lost, even if they were committed. The
// caller must ensure that the former members never elect a leader again.
//
// The new term is 1,000 above both the replica's own and seen, the highest that the caller knows
// of. A partition's log ends with an entry of KindRaiseWatermarks, because an unknown producer may
// have written the lost batches. A compacted prefix and key runs that are ahead of the log are cut.
// Call offlinelog.Settle first, so that a corrupt run cannot stop that.
//
// It returns the errors of OpenGroup. After a crash or an error the group is either unchanged, or
// OpenGroup finishes the work. Repeating the call is harmless.
func ForceSoleVoter(cfg Config, seen batch.Term) error {
	l, _, err := OpenGroup(cfg)
	if err != nil {
		return err
	}
	if err = errors.Join(l.prefix.CheckCut(l.prefixCut()), l.Close()); err == nil {
		err = force(cfg, max(l.hard.GetTerm(), uint64(max(seen, 0)))+ForcedTermJump)
	}
	if err != nil {
		return fmt.Errorf("force group %d to one voter: %w", l.group, vfs.WrapDiskFull(err))
	}
	return nil
}

func force(cfg Config, term uint64) error {
	if term >= math.MaxInt32-1 {
		return fmt.Errorf("term %d leaves no room for an election: terms have 31 bits", term)
	}
	err := cfg.State.Begin(statefile.Intent{Kind: statefile.IntentForce, Term: term}, cfg.Identity.Group)
	if err != nil {
		return err
	}
	return executeForce(cfg, batch.Term(term))
}

// executeForce executes the intent to force the log in a term. An interrupted attempt leaves a
// prefix of the entries, after which the next one continues from the membership that it finds.
func executeForce(cfg Config, term batch.Term) error {
	group := cfg.Identity.Group
	err := Closed(cfg).EnterTerm(uint64(term))
	if err != nil {
		return err
	}
	l := &Log{cfg: cfg, group: group}
	if _, err = l.load(); err == nil {
		err = l.cutToLog()
	}
	if err == nil {
		err = l.appendForced(term)
	}
	if l.segments == nil {
		return err
	}
	end := l.segments.End()
	if err = errors.Join(err, l.segments.Close()); err != nil {
		return err
	}
	return cfg.State.FinishForce(group, end)
}

// appendForced durably appends the entries that begin the term and remove the other members.
func (l *Log) appendForced(term batch.Term) error {
	changes, err := soleVoterEntries(l.cfg, term)
	if err != nil {
		return err
	}
	entries := append([]seglog.Entry{{Kind: seglog.KindEmpty, Version: payloadVersion, Term: term}}, changes...)
	if l.group != 0 {
		entries = append(entries, seglog.Entry{Kind: seglog.KindRaiseWatermarks, Version: payloadVersion, Term: term})
	}
	if err := l.segments.Append(entries); err != nil {
		return err
	}
	return l.segments.Sync()
}

// soleVoterEntries returns the membership entries of a term that make this replica the only member
// at the end of its log, or none if it has always been since the newest snapshot. Discarding the
// end of a log may have removed the entries by which the Raft group shrank to this replica.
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
	// The last entry changes nothing. It is there because a start takes all membership entries but
	// the last for committed.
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
// A snapshot that offlinelog.DiscardCorrupt has made up may not fit the entries after it. It is
// then rewritten with PlaceholderMembers.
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
	snap.Members = Closed(cfg).PlaceholderMembers(changes[0])
	if members, err = changes.applyTo(snap.Members); err != nil {
		return snapshot.Members{}, false, err
	}
	return members, true, snapshot.Write(cfg.FS, cfg.Dir, snap)
}

// PlaceholderMembers returns a membership that fits any entries, of which first is the first
// change. It has one voter that no entry names, since no replica has incarnation 0.
func (c Closed) PlaceholderMembers(first *pb.ConfChangeV2) snapshot.Members {
	m := snapshot.Members{Voters: []uint64{uint64(c.Identity.Replica) >> 32 << 32}}
	if first.LeaveJoint() {
		m.Outgoing = m.Voters
	}
	return m
}

// AppendCommand durably appends a metadata command to a Raft group that is not open, and whose only
// member is this replica. It takes effect at the next start.
func AppendCommand(cfg Config, command []byte) error {
	l, _, err := OpenGroup(cfg)
	if err != nil {
		return err
	}
	term, err := l.segments.Term(l.segments.LastIndex())
	if err == nil {
		err = l.segments.Append([]seglog.Entry{{Kind: seglog.KindCommand, Version: payloadVersion, Term: term, Data: command}})
	}
	if err == nil {
		err = l.segments.Sync()
	}
	if err = errors.Join(err, l.Close()); err != nil {
		return fmt.Errorf("append to group %d: %w", l.group, vfs.WrapDiskFull(err))
	}
	return nil
}
