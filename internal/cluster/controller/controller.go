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

// Metadata is this node's replica of raft0, the group whose commands add up to the cluster's metadata.
type Controller struct {
	sm   *stateMachine
	loop *raftgroup.Loop[*Proposal]
	view atomic.Pointer[metadata.View]

	mu             sync.Mutex
	applied        seglog.Index  // the last entry that view shows
	appliedChanged chan struct{} // closed when applied moves; nil: nobody waits

	listener Listener
	tasks    raftgroup.TaskQueue
}

// Proposal is a command on its way.
type Proposal struct {
	command []byte
	digest  commandDigest
	after   seglog.Index // see ProposeOnce; 0: the command is always proposed
	done    chan outcome // capacity 1
}

type outcome struct {
	result metadata.Result
	err    error
}

// Audience is who hears of changes, from the replica's loop: before a View shows them, and before their proposer hears of
// them. None of its functions may block.
type Listener struct {
	// Topic is called for each topic that is created or changed; at a start for all that there are.
	Topic func(*metadata.Topic)
	// Deleted is called for each topic that is deleted; at a start for all whose deletion the log still holds.
	Deleted func(*metadata.Topic)
	// Nodes is called when the settings of nodes are others, with the View as that change has left it, which shows no topic as it
	// became later; at a start before all others.
	Nodes func(*metadata.View)
	// Snapshot, unless it is nil, is called when a snapshot has replaced the state, also at a start.
	// Topics that were both created and deleted before the snapshot are not reported to Deleted.
	Snapshot func()
}

// OpenMetadata starts the replica whose log was opened as cfg.Log.
func Open(id seglog.ReplicaID, cfg raftgroup.Config, listener Listener) (*Controller, error) {
	sm, err := newStateMachine(id, cfg)
	if err != nil {
		return nil, err
	}
	m := &Controller{sm: sm, listener: listener}
	listener.Nodes(sm.state.View())
	for _, t := range sm.state.View().All() {
		listener.Topic(t)
	}
	m.notifySnapshot()
	m.publishView()
	m.loop = raftgroup.NewLoop(cfg, sm.Core, (*handler)(m))
	m.loop.Start()
	return m, nil
}

// Opened waits until all that was committed before is applied; it returns why that will not be, or the context's error.
func (m *Controller) WaitOpen(ctx context.Context) error { return m.loop.WaitOpen(ctx) }

// View returns the metadata as last applied.
func (m *Controller) View() *metadata.View { return m.view.Load() }

// show publishes the metadata, and wakes those who wait for it.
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

// Await waits until View shows the entry of an index. It fails with ErrStopped when the replica ends before, and with the
// error of a ctx that ends first.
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

// Propose has a command applied and returns what it did. It is Begin, and then Wait.
func (m *Controller) Propose(ctx context.Context, c metadata.Command) (metadata.Result, error) {
	p, err := m.ProposeAsync(c)
	if err != nil {
		return metadata.Result{}, err
	}
	return p.Wait(ctx)
}

// ProposeOnce is Propose for a command that may be a retry. after is the commit index that the
// caller confirmed before its first attempt. If an identical command was applied after that index,
// or is in flight, its result is returned (Refused and StartNumber only) and nothing is proposed.
// An identical command of another caller counts too: it took effect while this caller waited.
//
// The error is ErrOutcomeUnknown if the replica does not remember all commands since after.
func (m *Controller) ProposeOnce(ctx context.Context, c metadata.Command, after seglog.Index) (metadata.Result, error) {
	p, err := m.proposeAsync(c, after)
	if err != nil {
		return metadata.Result{}, err
	}
	return p.Wait(ctx)
}

// Begin hands a command over: it is applied before all that are handed over later. It fails with ErrStopped when the replica
// is closed; the command was never accepted then.
func (m *Controller) ProposeAsync(c metadata.Command) (*Proposal, error) { return m.proposeAsync(c, 0) }

func (m *Controller) proposeAsync(c metadata.Command, after seglog.Index) (*Proposal, error) {
	command := raftlog.EncodeCommand(seglog.KindCommand, metadata.Encode(c))
	p := &Proposal{command: command, digest: sha256.Sum256(command), after: after, done: make(chan outcome, 1)}
	if !m.loop.Submit(p, len(p.command)) {
		return nil, raftgroup.ErrStopped
	}
	return p, nil
}

// Wait returns what the command did when it was applied. An error, ErrCutOff for one, means that the outcome is not known,
// unless it is ErrNotLeader or ErrOffline: then the command was never accepted. After the error of a ctx that ended first it can be
// called again.
func (p *Proposal) Wait(ctx context.Context) (metadata.Result, error) {
	select {
	case o := <-p.done:
		return o.result, o.err
	case <-ctx.Done():
		return metadata.Result{}, context.Cause(ctx)
	}
}

// Housekeep has RetryBases done soon, in the replica's own goroutine; raft0 knows no other chore. It does not wait.
func (m *Controller) ScheduleMaintenance(tasks raftgroup.MaintenanceTask) {
	m.tasks.Add(tasks, func() bool { return m.loop.Post(m.runMaintenance) })
}

func (m *Controller) runMaintenance(time.Time) {
	if m.tasks.Take()&raftgroup.TaskRetrySnapshots != 0 {
		m.loop.RetrySnapshots()
	}
}

// Close lets nothing further in, waits until all that was accepted is applied, and closes the log. The flushers must
// still run.
func (m *Controller) Close() error {
	m.loop.Close()
	return m.sm.Log().Close()
}

// handler implements raftgroup.Handler without adding its methods to the API of Controller.
type handler Controller

// admit implements shell.
func (h *handler) Admit(_ time.Time, proposals []*Proposal) { h.sm.proposeAll(proposals) }

// publish implements shell.
func (h *handler) Publish() {
	m := (*Controller)(h)
	for _, r := range m.sm.changes {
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

func (m *Controller) notifySnapshot() {
	if m.sm.restored && m.listener.Snapshot != nil {
		m.listener.Snapshot()
	}
	m.sm.restored = false
}

// metadataCore is the pure core of raft0.
type stateMachine struct {
	*raftgroup.Core
	state     *metadata.State
	history   commandHistory
	flight    []inFlight // own proposals that are not applied yet, in log order
	completed []completed
	// changes are those since the last publish that somebody hears of, in log order.
	changes []metadata.Result
	// restored is set when the state was read from a snapshot since the last publish.
	restored bool
}

type inFlight struct {
	index seglog.Index
	term  batch.Term
	// proposals are the one that made the entry, and its retries.
	proposals []*Proposal
}

type completed struct {
	proposal *Proposal
	outcome  outcome
}

func newStateMachine(id seglog.ReplicaID, cfg raftgroup.Config) (*stateMachine, error) {
	base := cfg.Log.LoadedSnapshot()
	state, err := metadata.Parse(base.Body)
	if err != nil {
		return nil, fmt.Errorf("read base snapshot of raft0 at index %d: %w", base.Index, err)
	}
	m := &stateMachine{state: state, history: newCommandHistory(base.Index), restored: true}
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
		if !m.deduplicate(p) {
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

// deduplicate ends a retry with the outcome of its original, or makes it wait for the original. It
// reports false if the command must be proposed. A ready leader has applied every entry of earlier
// terms that can still commit, so the history and the entries in flight cover the whole log.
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

// apply implements machine.
func (m *stateMachine) Apply(_ time.Time, e *pb.Entry) error {
	c, ok := raftlog.DecodeCommand(e.GetData())
	if !ok || c.Kind != seglog.KindCommand || c.Version != 1 {
		return fmt.Errorf("%w: kind %d version %d in raft0", raftgroup.ErrNewerLog, c.Kind, c.Version)
	}
	result, err := m.state.Apply(c.Payload)
	if err != nil {
		return fmt.Errorf("%w: %w", raftgroup.ErrNewerLog, err)
	}
	m.changes = append(m.changes, result)
	m.history.record(sha256.Sum256(e.GetData()), seglog.Index(e.GetIndex()), result)
	if len(m.flight) > 0 && m.flight[0].index == seglog.Index(e.GetIndex()) {
		own := m.flight[0]
		invariant.Check(uint64(own.term) == e.GetTerm(), "command %d of term %d is applied, of term %d was proposed and not cut off", own.index, e.GetTerm(), own.term)
		m.completeAll(own.proposals, outcome{result: result})
		m.flight = slices.Delete(m.flight, 0, 1)
	}
	return nil
}

// lead and follow implement machine: there is nothing that only a leader knows. A proposal that Raft has accepted stays in
// flight when its leader steps down.
func (m *stateMachine) StartServing() {
	invariant.Check(len(m.flight) == 0, "proposals of an earlier term are in flight when a leader begins to serve")
}

func (m *stateMachine) StepDown() {}

// replicated implements machine: a command waits for its commit alone.
func (m *stateMachine) Replicated() {}

// cutOff implements machine.
func (m *stateMachine) Truncate(from seglog.Index) {
	at := len(m.flight)
	for at > 0 && m.flight[at-1].index >= from {
		at--
	}
	m.drop(at, raftgroup.ErrLeadershipLost)
}

// drop ends the proposals from at on.
func (m *stateMachine) drop(at int, reason error) {
	for _, f := range m.flight[at:] {
		m.completeAll(f.proposals, outcome{err: reason})
	}
	m.flight = m.flight[:at:at]
}

// parse implements machine.
func (m *stateMachine) ParseSnapshot(body []byte) (any, error) { return metadata.Parse(body) }

// install implements machine. What the entries would have told, the difference between the two states tells.
func (m *stateMachine) Restore(_ time.Time, b raftlog.Snapshot, parsed any) {
	m.history, m.restored = newCommandHistory(b.Index), true
	before := m.state.View()
	m.state = parsed.(*metadata.State)
	now := m.state.View()
	m.changes = append(m.changes, metadata.Result{Nodes: now})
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

// cut implements machine. The metadata is small: it is encoded at once.
func (m *stateMachine) Snapshot() raftgroup.Snapshot {
	body := encodedState(m.state.AppendTo(nil))
	return raftgroup.Snapshot{Body: body, Size: len(body)}
}

// encoded is the body of a base snapshot that is encoded already.
type encodedState []byte

// AppendTo appends the body.
func (e encodedState) AppendTo(dst []byte) []byte { return append(dst, e...) }

// start implements machine: raft0 has no offsets, and all that it was told stands in its newest base snapshot.
func (m *stateMachine) LogStart() batch.Offset { return 0 }

// fail implements machine.
func (m *stateMachine) Fail(err error) { m.drop(0, fmt.Errorf("%w: %w", raftgroup.ErrStopped, err)) }
