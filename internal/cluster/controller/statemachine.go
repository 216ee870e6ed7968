package controller

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// stateMachine is the metadata group's raftgroup.StateMachine. The loop goroutine owns it.
type stateMachine struct {
	raft      *raftgroup.Core
	state     *metadata.State
	history   commandHistory
	flight    []inFlight // this replica's unapplied proposals, in log order
	completed []completed
	// changes holds the results for the Listener since the last Publish, in log order.
	changes []metadata.Result
	// restored is set if a snapshot has replaced the state since the last Publish.
	restored bool
	// usersAltered is set if an AlterUser, even a rejected one, was applied since the last snapshot.
	// The files may then hold credentials that the state does not.
	usersAltered bool
}

type inFlight struct {
	index raftid.Index
	term  batch.Term
	// proposals holds the original proposal and its retries.
	proposals []*Proposal
}

type completed struct {
	proposal *Proposal
	outcome  outcome
}

func newStateMachine(id raftid.Replica, cfg raftgroup.Config) (*stateMachine, error) {
	snapshot := cfg.Log.LoadedSnapshot()
	state, err := metadata.Parse(snapshot.Body)
	if err != nil {
		return nil, fmt.Errorf("read metadata snapshot at index %d: %w", snapshot.Index, err)
	}
	m := &stateMachine{state: state, history: newCommandHistory(snapshot.Index), restored: true}
	if m.raft, err = raftgroup.NewCore(id, cfg, m); err != nil {
		return nil, err
	}
	return m, nil
}

func (m *stateMachine) proposeAll(proposals []*Proposal) {
	if err := m.raft.CheckReady(); err != nil {
		m.completeAll(proposals, outcome{err: err})
		return
	}
	before := len(m.flight)
	var entries []*pb.Entry
	for _, p := range proposals {
		if err := m.state.View().Version().Require(p.version); err != nil {
			m.complete(p, outcome{result: metadata.Result{Rejected: err}})
		} else if !m.deduplicate(p) {
			entries = append(entries, &pb.Entry{Data: p.command})
			m.flight = append(m.flight, inFlight{index: m.raft.LastIndex() + raftid.Index(len(entries)), term: m.raft.Term(), proposals: []*Proposal{p}})
		}
	}
	if len(entries) == 0 {
		return
	}
	if _, err := m.raft.Propose(entries); err != nil {
		m.drop(before, fmt.Errorf("%w: %w", raftgroup.ErrNotLeader, err))
	}
}

// deduplicate completes a retry with the outcome of its original, or makes it wait for the
// original. It returns false if the command must be proposed. A ready leader has applied every
// entry of earlier terms that can still commit, so the history and the entries in flight cover the
// whole log.
func (m *stateMachine) deduplicate(p *Proposal) bool {
	if p.after == 0 {
		return false
	}
	if o, found := m.history.lookup(p.digest, p.after); found {
		m.complete(p, o)
		return true
	}
	for i := range m.flight {
		if f := &m.flight[i]; f.index > p.after && f.proposals[0].digest == p.digest {
			f.proposals = append(f.proposals, p)
			return true
		}
	}
	return false
}

func (m *stateMachine) completeAll(proposals []*Proposal, o outcome) {
	for _, p := range proposals {
		m.complete(p, o)
	}
}

func (m *stateMachine) complete(p *Proposal, o outcome) {
	m.completed = append(m.completed, completed{proposal: p, outcome: o})
}

// Apply implements raftgroup.StateMachine.
func (m *stateMachine) Apply(_ time.Time, e *pb.Entry) error {
	c, ok := raftlog.DecodeCommand(e.GetData())
	if !ok || c.Kind != seglog.KindCommand || c.Version != 1 {
		return fmt.Errorf("%w: kind %d version %d in the metadata group", raftgroup.ErrNewerLog, c.Kind, c.Version)
	}
	result, err := m.state.Apply(c.Payload)
	if err != nil {
		return fmt.Errorf("%w: %w", raftgroup.ErrNewerLog, err)
	}
	m.usersAltered = m.usersAltered || metadata.AltersUser(c.Payload)
	m.changes = append(m.changes, result)
	m.history.record(sha256.Sum256(e.GetData()), raftid.Index(e.GetIndex()), result)
	if len(m.flight) > 0 && m.flight[0].index == raftid.Index(e.GetIndex()) {
		own := m.flight[0]
		invariant.Check(uint64(own.term) == e.GetTerm(), "applied command %d has term %d, but the proposal in flight has term %d", own.index, e.GetTerm(), own.term)
		m.completeAll(own.proposals, outcome{result: result})
		m.flight = slices.Delete(m.flight, 0, 1)
	}
	return nil
}

// StartServing implements raftgroup.StateMachine. There is no leader-only state.
func (m *stateMachine) StartServing() {
	invariant.Check(len(m.flight) == 0, "proposals of an earlier term in flight when the leader starts serving")
}

// StepDown implements raftgroup.StateMachine. Proposals that Raft accepted stay in flight.
func (m *stateMachine) StepDown() {}

// Replicated implements raftgroup.StateMachine. A command waits only for its commit.
func (m *stateMachine) Replicated() {}

// Truncate implements raftgroup.StateMachine.
func (m *stateMachine) Truncate(from raftid.Index) {
	at := len(m.flight)
	for at > 0 && m.flight[at-1].index >= from {
		at--
	}
	m.drop(at, raftgroup.ErrLeadershipLost)
}

// drop fails the proposals in flight from position at on.
func (m *stateMachine) drop(at int, reason error) {
	for _, f := range m.flight[at:] {
		m.completeAll(f.proposals, outcome{err: reason})
	}
	m.flight = m.flight[:at:at]
}

// ParseSnapshot implements raftgroup.StateMachine.
func (m *stateMachine) ParseSnapshot(b snapshot.Snapshot) (any, error) { return metadata.Parse(b.Body) }

// Restore implements raftgroup.StateMachine. The Listener gets the difference between the two
// states in place of the skipped entries.
func (m *stateMachine) Restore(_ time.Time, b snapshot.Snapshot, parsed any) {
	m.history, m.restored = newCommandHistory(b.Index), true
	before := m.state.View()
	m.state = parsed.(*metadata.State)
	now := m.state.View()
	m.changes = append(m.changes, metadata.Result{Nodes: now, Membership: now})
	for _, t := range before.All() {
		if _, kept := now.ByID(t.ID); !kept {
			m.changes = append(m.changes, metadata.Result{Deleted: t})
		}
	}
	for _, t := range now.All() {
		if was, known := before.ByID(t.ID); !known || !was.Equal(t) {
			m.changes = append(m.changes, metadata.Result{Topic: t})
		}
	}
}

// Snapshot implements raftgroup.StateMachine. The metadata is small, so it is encoded immediately.
func (m *stateMachine) Snapshot() raftgroup.Snapshot {
	m.usersAltered = false
	body := encodedState(m.state.AppendTo(nil))
	return raftgroup.Snapshot{Body: body, Size: len(body)}
}

// encodedState is a snapshot body that is already encoded.
type encodedState []byte

// AppendTo appends the body.
func (e encodedState) AppendTo(dst []byte) []byte { return append(dst, e...) }

// LogStart implements raftgroup.StateMachine. The metadata group has no offsets, and its newest
// snapshot makes all earlier entries obsolete.
func (m *stateMachine) LogStart() batch.Offset { return 0 }

// Fail implements raftgroup.StateMachine.
func (m *stateMachine) Fail(err error) { m.drop(0, fmt.Errorf("%w: %w", raftgroup.ErrStopped, err)) }
