package controller

import (
	"context"
	"crypto/sha256"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Controller is this node's replica of the metadata group. Its methods are safe for concurrent use.
type Controller struct {
	raftgroup.Member // the loop

	sm      *stateMachine
	loop    *raftgroup.Loop[*Proposal]
	view    atomic.Pointer[metadata.View]
	offline atomic.Pointer[error]

	mu             sync.Mutex
	applied        raftid.Index  // last entry that view includes
	appliedChanged chan struct{} // closed when applied advances; nil without waiters

	listener Listener
	tasks    raftgroup.TaskQueue
}

// Proposal is a command in flight.
type Proposal struct {
	command []byte
	digest  commandDigest
	version metadata.Version // see metadata.MinVersion
	after   raftid.Index     // see ProposeOnce; 0: the command is always proposed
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
func Open(id raftid.Replica, cfg raftgroup.Config, listener Listener) (*Controller, error) {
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
	m.loop = raftgroup.NewLoop(cfg, sm.raft, (*handler)(m))
	m.Member = m.loop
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
	if m.sm.raft.Applied() == m.applied {
		return
	}
	m.applied = m.sm.raft.Applied()
	if m.appliedChanged != nil {
		close(m.appliedChanged)
		m.appliedChanged = nil
	}
}

// Applied returns the index of the last entry that View shows. It covers every View read before.
func (m *Controller) Applied() raftid.Index {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.applied
}

// WaitApplied waits until View includes the entry at index. It returns raftgroup.ErrStopped if the
// replica stops first, or the context's error.
func (m *Controller) WaitApplied(ctx context.Context, index raftid.Index) error {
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

// Propose applies a command and returns its result. It fails like Proposal.Wait.
func (m *Controller) Propose(ctx context.Context, c metadata.Command) (metadata.Result, error) {
	return m.ProposeOnce(ctx, c, 0)
}

// ProposeOnce is Propose for a command that may be a retry. after is the commit index that the
// caller confirmed before its first attempt. If an identical command was applied after that index,
// or is in flight, its result is returned (Rejected and ProducerIDBlock only) and nothing is
// proposed. An identical command of another caller counts too: it took effect while this caller
// waited.
//
// The error is ErrOutcomeUnknown if the replica does not remember all commands since after. If
// after is 0, the command is always proposed.
func (m *Controller) ProposeOnce(ctx context.Context, c metadata.Command, after raftid.Index) (metadata.Result, error) {
	p, err := m.submit(c, after)
	if err != nil {
		return metadata.Result{}, err
	}
	return p.Wait(ctx)
}

// submit queues a command. Commands are applied in submission order. If the replica is closed it
// returns raftgroup.ErrStopped, and the command was not accepted.
func (m *Controller) submit(c metadata.Command, after raftid.Index) (*Proposal, error) {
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

// ScheduleMaintenance runs raftgroup.TaskRetrySnapshots and raftgroup.TaskErase soon on the loop
// goroutine and ignores other tasks. It does not block.
func (m *Controller) ScheduleMaintenance(tasks raftgroup.MaintenanceTask) {
	m.tasks.Add(tasks, func() bool { return m.loop.Post(m.runMaintenance) })
}

func (m *Controller) runMaintenance(time.Time) {
	tasks := m.tasks.Take()
	if tasks&raftgroup.TaskErase != 0 && m.sm.usersAltered {
		m.sm.raft.RequestRoll() // the new segment's snapshot replaces all earlier files
	}
	if tasks&raftgroup.TaskRetrySnapshots != 0 {
		m.loop.RetrySnapshots()
	}
}

// Close stops accepting commands, waits until the accepted ones have completed, and closes the log.
// The flushers must still be running.
func (m *Controller) Close() error {
	m.loop.Close()
	return m.sm.raft.Log().Close()
}

// Export returns the applied metadata as metadata.Parse reads it. It fails like raftgroup.Query.
func (m *Controller) Export(ctx context.Context) ([]byte, error) {
	return raftgroup.Query(ctx, m.loop, func() []byte { return m.sm.state.AppendTo(nil) })
}

// Segments returns the stored log for reading, including entries that are not committed.
func (m *Controller) Segments() *seglog.Log { return m.sm.raft.Log().Segments() }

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
	if err := m.sm.raft.Offline(); err != nil {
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
