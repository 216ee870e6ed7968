package raftlog

import (
	"errors"
	"fmt"
	"math"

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
// have written the lost batches. A compacted prefix and key runs that are ahead of the log are cut. Call
// Settle first, so that a corrupt run cannot stop that.
//
// It returns the errors of OpenGroup, and writes an intent that release 0.1.0 cannot read. After a
// crash or an error the group is either unchanged, or OpenGroup finishes the work. Repeating the
// call is harmless.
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
	err := enterTerm(cfg, uint64(term))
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

// End describes the last entry of a log, and the membership after it.
type End struct {
	Index   seglog.Index
	Term    batch.Term
	Members snapshot.Members
}

// ReadEnd returns the end of the log of a Raft group that is not open. It changes nothing.
func ReadEnd(cfg Config) (last End, _ error) {
	var changes memberChanges
	snap, err := ReadGroup(cfg, func(e seglog.Entry) error {
		last.Index, last.Term = last.Index+1, e.Term
		return changes.add(e)
	})
	if err != nil {
		return End{}, err
	}
	last.Index, last.Term = snap.Index+last.Index, max(snap.Term, last.Term)
	last.Members, err = changes.applyTo(snap.Members)
	return last, err
}
