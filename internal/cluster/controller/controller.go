package controller

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Controller is this node's replica of the metadata group. Its methods are safe for concurrent use.
type Controller struct {
	sm      *stateMachine
	loop    *raftgroup.Loop[*Proposal]
	view    atomic.Pointer[metadata.View]
	offline atomic.Pointer[error]

	mu             sync.Mutex
	applied        seglog.Index  // last entry that view includes
	appliedChanged chan struct{} // closed when applied advances; nil without waiters

	listener Listener
	tasks    raftgroup.TaskQueue
}

// Proposal is a command in flight.
type Proposal struct {
	command []byte
	digest  commandDigest
	version metadata.Version // see metadata.MinVersion
	after   seglog.Index     // see ProposeOnce; 0: the command is always proposed
	done    chan outcome     // capacity 1
}

type outcome struct {
	result metadata.Result
	err    error
}

// Listener receives metadata changes on the loop goroutine, before a View shows them and before
// their proposer gets its result. Its functions must not block.
type Listener struct {
	// Topic is called for each created or changed topic, also if only a placement has changed, and
	// for every topic at startup.
	Topic func(*metadata.Topic)
	// Deleted is called for each deleted topic, and at startup for every deletion still in the log.
	Deleted func(*metadata.Topic)
	// Nodes is called when broker settings change, with the View right after that change, without
	// later topic changes. At startup it is called first.
	Nodes func(*metadata.View)
	// Membership, unless it is nil, is called when the version, the nodes or the metadata group's
	// placement change, with the View right after that change and before its topics. It is also
	// called at startup and after a snapshot.
	Membership func(*metadata.View)
	// Snapshot, unless it is nil, is called when a snapshot has replaced the state, also at a
	// start. Topics that were both created and deleted before the snapshot are not reported to
	// Deleted.
	Snapshot func()
}

// Open starts the replica on cfg.Log. On success the Controller owns the log.
func Open(id seglog.ReplicaID, cfg raftgroup.Config, listener Listener) (*Controller, error) {
	sm, err := newStateMachine(id, cfg)
	if err != nil {
		return nil, err
	}
	m := &Controller{sm: sm, listener: listener}
	listener.Nodes(sm.state.View())
	m.notifyMembership(sm.state.View())
	for _, t := range sm.state.View().All() {
		listener.Topic(t)
	}
	m.notifySnapshot()
	m.publishView()
	m.loop = raftgroup.NewLoop(cfg, sm.Core, (*handler)(m))
	m.loop.Start()
	return m, nil
}

// WaitOpen waits until a single voter has applied all committed commands, or a replica of a
// replicated group runs. It returns why the replica went offline instead, or the context's error.
func (m *Controller) WaitOpen(ctx context.Context) error { return m.loop.WaitOpen(ctx) }

// View returns the metadata as last applied.
func (m *Controller) View() *metadata.View { return m.view.Load() }

// Offline returns why the replica has gone offline, or nil.
func (m *Controller) Offline() error {
	if err := m.offline.Load(); err != nil {
		return *err
	}
	return nil
}

// publishView publishes the metadata and wakes the callers of WaitApplied.
func (m *Controller) publishView() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.view.Store(m.sm.state.View())
	if m.sm.Applied() == m.applied {
		return
	}
	m.applied = m.sm.Applied()
	if m.appliedChanged != nil {
		close(m.appliedChanged)
		m.appliedChanged = nil
	}
}

// Applied returns the index of the last entry that View shows. It covers every View read before.
func (m *Controller) Applied() seglog.Index {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.applied
}

// WaitApplied waits until View includes the entry at index. It returns raftgroup.ErrStopped if the
// replica stops first, or the context's error.
func (m *Controller) WaitApplied(ctx context.Context, index seglog.Index) error {
	for {
		m.mu.Lock()
		if m.appliedChanged == nil {
			m.appliedChanged = make(chan struct{})
		}
		reached, moved := m.applied >= index, m.appliedChanged
		m.mu.Unlock()
		if reached {
			return nil
		}
		select {
		case <-moved:
		case <-m.loop.Done():
			return raftgroup.ErrStopped
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Propose applies a command and returns its result. It is ProposeAsync followed by Wait.
func (m *Controller) Propose(ctx context.Context, c metadata.Command) (metadata.Result, error) {
	p, err := m.ProposeAsync(c)
	if err != nil {
		return metadata.Result{}, err
	}
	return p.Wait(ctx)
}

// ProposeOnce is Propose for a command that may be a retry. after is the commit index that the
// caller confirmed before its first attempt. If an identical command was applied after that index,
// or is in flight, its result is returned (Rejected and ProducerIDBlock only) and nothing is
// proposed. An identical command of another caller counts too: it took effect while this caller
// waited.
//
// The error is ErrOutcomeUnknown if the replica does not remember all commands since after.
func (m *Controller) ProposeOnce(ctx context.Context, c metadata.Command, after seglog.Index) (metadata.Result, error) {
	p, err := m.proposeAsync(c, after)
	if err != nil {
		return metadata.Result{}, err
	}
	return p.Wait(ctx)
}

// ProposeAsync submits a command. Commands are applied in submission order. If the replica is
// closed it returns raftgroup.ErrStopped, and the command was not accepted.
func (m *Controller) ProposeAsync(c metadata.Command) (*Proposal, error) { return m.proposeAsync(c, 0) }

func (m *Controller) proposeAsync(c metadata.Command, after seglog.Index) (*Proposal, error) {
	command := raftlog.EncodeCommand(seglog.KindCommand, metadata.Encode(c))
	p := &Proposal{command: command, digest: sha256.Sum256(command), version: metadata.MinVersion(c), after: after, done: make(chan outcome, 1)}
	if !m.loop.Submit(p, len(p.command)) {
		return nil, raftgroup.ErrStopped
	}
	return p, nil
}

// Wait returns the result of the applied command. raftgroup.ErrNotLeader and raftgroup.ErrOffline
// mean that the command was not accepted; after any other error its outcome is unknown. Wait may be
// called again after a context error.
func (p *Proposal) Wait(ctx context.Context) (metadata.Result, error) {
	select {
	case o := <-p.done:
		return o.result, o.err
	case <-ctx.Done():
		return metadata.Result{}, context.Cause(ctx)
	}
}

// ScheduleMaintenance runs raftgroup.TaskRetrySnapshots soon on the loop goroutine and ignores
// other tasks. It does not block.
func (m *Controller) ScheduleMaintenance(tasks raftgroup.MaintenanceTask) {
	m.tasks.Add(tasks, func() bool { return m.loop.Post(m.runMaintenance) })
}

func (m *Controller) runMaintenance(time.Time) {
	if m.tasks.Take()&raftgroup.TaskRetrySnapshots != 0 {
		m.loop.RetrySnapshots()
	}
}

// Close stops accepting commands, waits until the accepted ones have completed, and closes the log.
// The flushers must still be running.
func (m *Controller) Close() error {
	m.loop.Close()
	return m.sm.Log().Close()
}

// handler implements raftgroup.Handler without adding its methods to the API of Controller.
type handler Controller

// Admit implements raftgroup.Handler.
func (h *handler) Admit(_ time.Time, proposals []*Proposal) { h.sm.proposeAll(proposals) }

// Publish implements raftgroup.Handler.
func (h *handler) Publish() {
	m := (*Controller)(h)
	for _, r := range m.sm.changes {
		m.notifyMembership(r.Membership)
		for _, t := range r.Moved {
			m.listener.Topic(t)
		}
		if r.Topic != nil {
			m.listener.Topic(r.Topic)
		}
		if r.Deleted != nil {
			m.listener.Deleted(r.Deleted)
		}
		if r.Nodes != nil {
			m.listener.Nodes(r.Nodes)
		}
	}
	m.sm.changes = nil
	m.notifySnapshot()
	m.publishView()
	if err := m.sm.Offline(); err != nil {
		m.offline.Store(new(err))
	}
	released := 0
	for i := range m.sm.completed {
		e := &m.sm.completed[i]
		released += len(e.proposal.command)
		e.proposal.done <- e.outcome
		*e = completed{}
	}
	m.sm.completed = m.sm.completed[:0]
	if released > 0 {
		m.loop.Release(released)
	}
}

func (m *Controller) notifyMembership(view *metadata.View) {
	if view != nil && m.listener.Membership != nil {
		m.listener.Membership(view)
	}
}

func (m *Controller) notifySnapshot() {
	if m.sm.restored && m.listener.Snapshot != nil {
		m.listener.Snapshot()
	}
	m.sm.restored = false
}

// stateMachine is the metadata group's raftgroup.StateMachine. The loop goroutine owns it.
type stateMachine struct {
	*raftgroup.Core
	state     *metadata.State
	history   commandHistory
	flight    []inFlight // this replica's unapplied proposals, in log order
	completed []completed
	// changes holds the results for the Listener since the last Publish, in log order.
	changes []metadata.Result
	// restored is set if a snapshot has replaced the state since the last Publish.
	restored bool
}

type inFlight struct {
	index seglog.Index
	term  batch.Term
	// proposals holds the original proposal and its retries.
	proposals []*Proposal
}

type completed struct {
	proposal *Proposal
	outcome  outcome
}

func newStateMachine(id seglog.ReplicaID, cfg raftgroup.Config) (*stateMachine, error) {
	snapshot := cfg.Log.LoadedSnapshot()
	state, err := metadata.Parse(snapshot.Body)
	if err != nil {
		return nil, fmt.Errorf("read metadata snapshot at index %d: %w", snapshot.Index, err)
	}
	m := &stateMachine{state: state, history: newCommandHistory(snapshot.Index), restored: true}
	if m.Core, err = raftgroup.NewCore(id, cfg.Log, cfg.Logger, m); err != nil {
		return nil, err
	}
	return m, nil
}

func (m *stateMachine) proposeAll(proposals []*Proposal) {
	if err := m.CheckReady(); err != nil {
		m.completeAll(proposals, outcome{err: err})
		return
	}
	before := len(m.flight)
	var entries []*pb.Entry
	for _, p := range proposals {
		if p.version > m.state.View().Version() {
			m.complete(p, outcome{result: metadata.Result{Rejected: metadata.ErrNotFinalized}})
		} else if !m.deduplicate(p) {
			entries = append(entries, &pb.Entry{Data: p.command})
			m.flight = append(m.flight, inFlight{index: m.LastIndex() + seglog.Index(len(entries)), term: m.Term(), proposals: []*Proposal{p}})
		}
	}
	if len(entries) == 0 {
		return
	}
	if _, err := m.Propose(entries); err != nil {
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
	m.changes = append(m.changes, result)
	m.history.record(sha256.Sum256(e.GetData()), seglog.Index(e.GetIndex()), result)
	if len(m.flight) > 0 && m.flight[0].index == seglog.Index(e.GetIndex()) {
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
func (m *stateMachine) Truncate(from seglog.Index) {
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
func (m *stateMachine) ParseSnapshot(b raftlog.Snapshot) (any, error) { return metadata.Parse(b.Body) }

// Restore implements raftgroup.StateMachine. The Listener gets the difference between the two
// states in place of the skipped entries.
func (m *stateMachine) Restore(_ time.Time, b raftlog.Snapshot, parsed any) {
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
