package replica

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
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Metadata is this node's replica of raft0, the group whose commands add up to the cluster's metadata.
type Metadata struct {
	core *metadataCore
	loop *loop[*Proposal]
	view atomic.Pointer[metadata.View]

	mu      sync.Mutex
	applied seglog.Index  // the last entry that view shows
	moved   chan struct{} // closed when applied moves; nil: nobody waits

	told   Audience
	agenda agenda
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
type Audience struct {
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
func OpenMetadata(id seglog.ReplicaID, cfg Config, told Audience) (*Metadata, error) {
	core, err := newMetadataCore(id, cfg)
	if err != nil {
		return nil, err
	}
	m := &Metadata{core: core, told: told}
	told.Nodes(core.state.View())
	for _, t := range core.state.View().All() {
		told.Topic(t)
	}
	m.noteSnapshot()
	m.show()
	m.loop = newLoop(cfg, core.core, m)
	if !m.loop.stepped(cfg) {
		go m.loop.run()
	}
	return m, nil
}

// Opened waits until all that was committed before is applied; it returns why that will not be, or the context's error.
func (m *Metadata) Opened(ctx context.Context) error { return m.loop.wait(ctx) }

// View returns the metadata as last applied.
func (m *Metadata) View() *metadata.View { return m.view.Load() }

// show publishes the metadata, and wakes those who wait for it.
func (m *Metadata) show() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.view.Store(m.core.state.View())
	if m.core.applied == m.applied {
		return
	}
	m.applied = m.core.applied
	if m.moved != nil {
		close(m.moved)
		m.moved = nil
	}
}

// Applied returns the index of the last entry that View shows. It covers every View read before.
func (m *Metadata) Applied() seglog.Index {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.applied
}

// Await waits until View shows the entry of an index. It fails with ErrStopped when the replica ends before, and with the
// error of a ctx that ends first.
func (m *Metadata) Await(ctx context.Context, index seglog.Index) error {
	for {
		m.mu.Lock()
		if m.moved == nil {
			m.moved = make(chan struct{})
		}
		reached, moved := m.applied >= index, m.moved
		m.mu.Unlock()
		if reached {
			return nil
		}
		select {
		case <-moved:
		case <-m.loop.done:
			return ErrStopped
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Propose has a command applied and returns what it did. It is Begin, and then Wait.
func (m *Metadata) Propose(ctx context.Context, c metadata.Command) (metadata.Result, error) {
	p, err := m.Begin(c)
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
func (m *Metadata) ProposeOnce(ctx context.Context, c metadata.Command, after seglog.Index) (metadata.Result, error) {
	p, err := m.begin(c, after)
	if err != nil {
		return metadata.Result{}, err
	}
	return p.Wait(ctx)
}

// Begin hands a command over: it is applied before all that are handed over later. It fails with ErrStopped when the replica
// is closed; the command was never accepted then.
func (m *Metadata) Begin(c metadata.Command) (*Proposal, error) { return m.begin(c, 0) }

func (m *Metadata) begin(c metadata.Command, after seglog.Index) (*Proposal, error) {
	command := raftlog.EncodeCommand(seglog.KindCommand, metadata.Encode(c))
	p := &Proposal{command: command, digest: sha256.Sum256(command), after: after, done: make(chan outcome, 1)}
	if !m.loop.box.put(p, len(p.command)) {
		return nil, ErrStopped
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
func (m *Metadata) Housekeep(chores Chore) {
	m.agenda.add(chores, func() bool { return m.loop.box.post(m.housekeep) })
}

func (m *Metadata) housekeep(time.Time) {
	if m.agenda.take()&RetryBases != 0 {
		m.loop.keeper.retry()
	}
}

// Close lets nothing further in, waits until all that was accepted is applied, and closes the log. The flushers must
// still run.
func (m *Metadata) Close() error {
	m.loop.close()
	return m.core.log.Close()
}

// admit implements shell.
func (m *Metadata) admit(_ time.Time, proposals []*Proposal) { m.core.proposeAll(proposals) }

// publish implements shell.
func (m *Metadata) publish() {
	for _, r := range m.core.changes {
		if r.Topic != nil {
			m.told.Topic(r.Topic)
		}
		if r.Deleted != nil {
			m.told.Deleted(r.Deleted)
		}
		if r.Nodes != nil {
			m.told.Nodes(r.Nodes)
		}
	}
	m.core.changes = nil
	m.noteSnapshot()
	m.show()
	released := 0
	for i := range m.core.ended {
		e := &m.core.ended[i]
		released += len(e.proposal.command)
		e.proposal.done <- e.outcome
		*e = ended{}
	}
	m.core.ended = m.core.ended[:0]
	if released > 0 {
		m.loop.box.release(released)
	}
}

func (m *Metadata) noteSnapshot() {
	if m.core.restored && m.told.Snapshot != nil {
		m.told.Snapshot()
	}
	m.core.restored = false
}

// metadataCore is the pure core of raft0.
type metadataCore struct {
	*core
	state   *metadata.State
	history commandHistory
	flight  []flying // own proposals that are not applied yet, in log order
	ended   []ended
	// changes are those since the last publish that somebody hears of, in log order.
	changes []metadata.Result
	// restored is set when the state was read from a snapshot since the last publish.
	restored bool
}

type flying struct {
	index seglog.Index
	term  batch.Term
	// proposals are the one that made the entry, and its retries.
	proposals []*Proposal
}

type ended struct {
	proposal *Proposal
	outcome  outcome
}

func newMetadataCore(id seglog.ReplicaID, cfg Config) (*metadataCore, error) {
	base := cfg.Log.LoadedSnapshot()
	state, err := metadata.Parse(base.Body)
	if err != nil {
		return nil, fmt.Errorf("read base snapshot of raft0 at index %d: %w", base.Index, err)
	}
	m := &metadataCore{state: state, history: newCommandHistory(base.Index), restored: true}
	if m.core, err = newCore(id, cfg.Log, cfg.Logger, m); err != nil {
		return nil, err
	}
	return m, nil
}

func (m *metadataCore) proposeAll(proposals []*Proposal) {
	if err := m.refusal(); err != nil {
		m.endAll(proposals, outcome{err: err})
		return
	}
	before := len(m.flight)
	var entries []*pb.Entry
	for _, p := range proposals {
		if !m.deduplicate(p) {
			entries = append(entries, &pb.Entry{Data: p.command})
			m.flight = append(m.flight, flying{index: m.last + seglog.Index(len(entries)), term: m.term, proposals: []*Proposal{p}})
		}
	}
	if len(entries) == 0 {
		return
	}
	if _, err := m.propose(entries); err != nil {
		m.drop(before, fmt.Errorf("%w: %w", ErrNotLeader, err))
	}
}

// deduplicate ends a retry with the outcome of its original, or makes it wait for the original. It
// reports false if the command must be proposed. A ready leader has applied every entry of earlier
// terms that can still commit, so the history and the entries in flight cover the whole log.
func (m *metadataCore) deduplicate(p *Proposal) bool {
	if p.after == 0 {
		return false
	}
	if o, found := m.history.lookUp(p.digest, p.after); found {
		m.end(p, o)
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

func (m *metadataCore) endAll(proposals []*Proposal, o outcome) {
	for _, p := range proposals {
		m.end(p, o)
	}
}

func (m *metadataCore) end(p *Proposal, o outcome) {
	m.ended = append(m.ended, ended{proposal: p, outcome: o})
}

// apply implements machine.
func (m *metadataCore) apply(_ time.Time, e *pb.Entry) error {
	c, ok := raftlog.DecodeCommand(e.GetData())
	if !ok || c.Kind != seglog.KindCommand || c.Version != 1 {
		return fmt.Errorf("%w: kind %d version %d in raft0", ErrNewerLog, c.Kind, c.Version)
	}
	result, err := m.state.Apply(c.Payload)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNewerLog, err)
	}
	m.changes = append(m.changes, result)
	m.history.record(sha256.Sum256(e.GetData()), seglog.Index(e.GetIndex()), result)
	if len(m.flight) > 0 && m.flight[0].index == seglog.Index(e.GetIndex()) {
		own := m.flight[0]
		invariant.Check(uint64(own.term) == e.GetTerm(), "command %d of term %d is applied, of term %d was proposed and not cut off", own.index, e.GetTerm(), own.term)
		m.endAll(own.proposals, outcome{result: result})
		m.flight = slices.Delete(m.flight, 0, 1)
	}
	return nil
}

// lead and follow implement machine: there is nothing that only a leader knows. A proposal that Raft has accepted stays in
// flight when its leader steps down.
func (m *metadataCore) lead() {
	invariant.Check(len(m.flight) == 0, "proposals of an earlier term are in flight when a leader begins to serve")
}

func (m *metadataCore) follow() {}

// replicated implements machine: a command waits for its commit alone.
func (m *metadataCore) replicated() {}

// cutOff implements machine.
func (m *metadataCore) cutOff(from seglog.Index) {
	at := len(m.flight)
	for at > 0 && m.flight[at-1].index >= from {
		at--
	}
	m.drop(at, ErrCutOff)
}

// drop ends the proposals from at on.
func (m *metadataCore) drop(at int, reason error) {
	for _, f := range m.flight[at:] {
		m.endAll(f.proposals, outcome{err: reason})
	}
	m.flight = m.flight[:at:at]
}

// parse implements machine.
func (m *metadataCore) parse(body []byte) (any, error) { return metadata.Parse(body) }

// install implements machine. What the entries would have told, the difference between the two states tells.
func (m *metadataCore) install(_ time.Time, b raftlog.Snapshot, parsed any) {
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
func (m *metadataCore) cut() state {
	body := encoded(m.state.AppendTo(nil))
	return state{body: body, size: len(body)}
}

// encoded is the body of a base snapshot that is encoded already.
type encoded []byte

// AppendTo appends the body.
func (e encoded) AppendTo(dst []byte) []byte { return append(dst, e...) }

// start implements machine: raft0 has no offsets, and all that it was told stands in its newest base snapshot.
func (m *metadataCore) start() batch.Offset { return 0 }

// fail implements machine.
func (m *metadataCore) fail(err error) { m.drop(0, fmt.Errorf("%w: %w", ErrStopped, err)) }
