package partition

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Replica is this node's replica of a partition. Its methods are safe for concurrent use. A Replica
// from OpenOffline has only a status.
type Replica struct {
	sm            *stateMachine // owned by the loop goroutine
	loop          *raftgroup.Loop[*Submission]
	log           *seglog.Log
	prefix        *prefix.Store
	host          Host
	clock         raftgroup.Clock
	logger        *slog.Logger
	tasks         raftgroup.TaskQueue
	waiters       raftgroup.TaskQueue // for Cancel and ExpectRetry
	args          taskArgs
	scanner       producerScanner
	passes        passes
	abortedFrames frameCache
	// postedInquiryBytes counts the inquiries in the mailbox, which grows while the loop hangs in a read.
	postedInquiryBytes atomic.Int64
	// readOnly is set by OpenReadOnly.
	readOnly *readOnlyLog

	mu          sync.Mutex
	status      Status           // without OldestIdle, Compression and NeedsKeys
	settings    *Settings        // the latest, which the loop may not have yet
	oldestUse   time.Time        // zero if no producer can be evicted
	fresh       seglog.Freshness // written only by the loop goroutine
	watchers    map[Watcher]struct{}
	appendTimes appendTimes
	recordBytes map[segmentVersion]int64 // from the last withRecordBytes; never changed in place
	unsubmitted []batch.Identity         // from ExpectRetry, until the next turn

	resumedLog loglimit.Limiter
}

// Open starts the replica on cfg.Log with the given initial settings. host replaces cfg.Host. On
// success the Replica owns the log; it becomes ready later, see WaitOpen.
func Open(id seglog.ReplicaID, cfg raftgroup.Config, host Host, settings *Settings) (*Replica, error) {
	cfg.Host = host
	if cfg.DiskLow == nil {
		cfg.DiskLow = host.DiskLow
	}

	sm, err := newStateMachine(id, cfg, host, settings)
	if err != nil {
		return nil, err
	}
	p := &Replica{
		sm: sm, log: cfg.Log.Segments(), prefix: cfg.Log.Prefix(), host: host, clock: cfg.Clock, logger: cfg.Logger,
		status:     sm.status(),
		settings:   settings,
		watchers:   make(map[Watcher]struct{}),
		resumedLog: loglimit.Limiter{Interval: reportInterval},
	}
	claim := cfg.ClaimSpace
	cfg.ClaimSpace = func(bytes int) bool { return !sm.keysOverflow() && (claim == nil || claim(bytes)) }
	cfg.Watched, cfg.LateCommits = p.watched, true
	p.loop = raftgroup.NewLoop(cfg, sm.raft, (*handler)(p))
	sm.loop = p.loop
	p.loop.Start()
	return p, nil
}

// WaitOpen waits until the replica is ready, or in a replicated group until it runs. It returns
// why the replica went offline instead, or the context's error.
func (p *Replica) WaitOpen(ctx context.Context) error {
	if p.loop == nil {
		return p.offline()
	}
	return p.loop.WaitOpen(ctx)
}

// Submit queues a batch. One caller's submissions are decided in call order. Submit does not wait
// for the disk. Without s.Claim it blocks while the partition holds raftgroup.MaxHeldBytes of such
// submissions.
//
// An error means that the partition is closed: s.Done is not called, and the caller keeps s.Claim.
// A Replica from OpenOffline calls both methods of s.Done before Submit returns.
func (p *Replica) Submit(s *Submission) error {
	if p.loop == nil {
		s.Claim.Release()
		s.Done.ReleaseBuffer()
		s.Done.Done(Ack{Base: -1, LogStart: -1, Err: p.offline()})
		return nil
	}
	if !p.loop.Submit(s, chargeOf(s).size) {
		return raftgroup.ErrStopped
	}
	return nil
}

// OpenOffline returns a placeholder for a partition that failed to open with err. Every submission
// and read fails with raftgroup.ErrOffline and err, and Close does nothing. term is the latest
// recorded term, or 0.
func OpenOffline(term batch.Term, err error) *Replica {
	return &Replica{
		status:   Status{Term: term, Offline: err},
		watchers: make(map[Watcher]struct{}),
	}
}

// offline returns the error for requests to an offline partition, or nil.
func (p *Replica) offline() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.status.offlineError()
}

func (s *Status) offlineError() error {
	if s.Offline == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", raftgroup.ErrOffline, s.Offline)
}

// Status returns the last published status. It is published before the responses that follow from
// it.
func (p *Replica) Status() Status {
	p.mu.Lock()
	s, used := p.status, p.oldestUse
	if p.settings != nil {
		s.Compression, s.NeedsKeys = p.settings.Compression, p.settings.Compaction.Compact
	}
	p.mu.Unlock()
	if !used.IsZero() {
		s.OldestIdle = max(p.clock.Now().Sub(used), 0)
	}
	return s
}

func (p *Replica) latestSettings() *Settings {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.settings
}

// Size returns the size of the segments, prefix files and key runs in bytes, without the segments'
// indexes, or 0 if the log failed to open.
func (p *Replica) Size() (bytes int64) {
	if p.log == nil {
		return 0
	}
	for _, s := range p.log.Segments() {
		bytes += s.Bytes
	}
	return bytes + p.prefix.Manifest().Bytes() + p.KeyBytes()
}

// BatchesParked reports whether the replica's writes are held up by batches that do not fit on the
// disk; see raftlog.Log.BatchesParked.
func (p *Replica) BatchesParked() bool { return p.loop != nil && p.sm.raft.Log().BatchesParked() }

// Watcher is notified of a status change. Changed runs on the loop goroutine and must neither block
// nor call the Replica.
type Watcher interface{ Changed() }

// Watch notifies w once, at the next change of the high watermark, log start offset, term, role
// or withheld offsets. To miss no change, call Watch again and then read Status.
func (p *Replica) Watch(w Watcher) {
	p.mu.Lock()
	p.watchers[w] = struct{}{}
	following := p.status.Following
	p.mu.Unlock()
	if following {
		p.loop.ReportRead()
	}
}

// watched is raftgroup.Config.Watched. With dedup.scope=topic, the producers of all other partitions
// depend on this one.
func (p *Replica) watched() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.watchers) > 0 || p.settings.Keys.Partitions > 0
}

// Unwatch cancels Watch.
func (p *Replica) Unwatch(w Watcher) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.watchers, w)
}

// Close stops accepting work, waits until every accepted batch is stored and has a response, and
// closes the log. It interrupts Clean. It waits neither for disk space, nor for other replicas, nor
// for key jobs: batches that cannot complete fail with raftgroup.ErrStopped. The flushers must
// still be running or, for a stepped replica, have finished their work.
func (p *Replica) Close() error {
	if p.loop == nil {
		return nil
	}
	p.passes.close()
	p.loop.Close()
	p.sm.clearProducerCount()
	p.sm.closeKeys()
	return p.sm.raft.Log().Close()
}

// handler implements raftgroup.Handler without adding its methods to the API of Replica.
type handler Replica

// Admit implements raftgroup.Handler.
func (h *handler) Admit(now time.Time, submissions []*Submission) {
	p := (*Replica)(h)
	if p.fresh.Due(now) {
		end := p.log.NextOffset()
		p.mu.Lock()
		p.fresh.Record(now, end)
		p.mu.Unlock()
	}
	canceled := slices.ContainsFunc(submissions, func(s *Submission) bool { return s.canceled.Load() })
	if slices.ContainsFunc(submissions, func(s *Submission) bool { return s.Acks != -1 }) {
		p.sm.raft.AwaitFlush()
	}
	p.sm.produce(now, submissions)
	if canceled {
		p.sm.endCanceled()
	}
}

// Publish implements raftgroup.Handler. The status is published before the responses (invariant 5).
func (h *handler) Publish() {
	p := (*Replica)(h)
	p.sm.syncProducerCount()
	p.sm.startDueRunJobs()
	p.reportResumed()
	p.reportDeleted()
	p.sm.onLogStartMoved()
	p.sm.releaseRejections()
	p.setStatus(p.sm.status(), p.sm.oldestUse())
	p.sm.serveInquiries()
	p.startComparisons()
	p.reportCleaningDue()
	for i := range p.sm.responses {
		a := &p.sm.responses[i]
		a.done.Done(a.ack)
		*a = response{}
	}
	p.sm.responses = p.sm.responses[:0]
	if p.sm.freed > 0 {
		p.loop.Release(p.sm.freed)
		p.sm.freed = 0
	}
	for _, end := range p.sm.afterTurn {
		end()
	}
	clear(p.sm.afterTurn)
	p.sm.afterTurn = p.sm.afterTurn[:0]
}

// reportInterval is the minimum time between log lines about resumed producers.
const reportInterval = time.Minute

// reportResumed logs how many producers have started at a nonzero sequence since the last report.
func (p *Replica) reportResumed() {
	if p.sm.resumed == 0 {
		return
	}
	if _, ok := p.resumedLog.Allow(p.clock.Now()); ok {
		p.logger.Info("possibly expired producers resumed at a nonzero sequence", "producers", p.sm.resumed)
		p.sm.resumed = 0
	}
}

func (p *Replica) setStatus(now Status, oldestUse time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.status
	now.LastLeader = cmp.Or(now.Leader, before.LastLeader)
	p.status, p.oldestUse = now, oldestUse
	if before.HighWatermark == now.HighWatermark && before.LogStart == now.LogStart &&
		before.Term == now.Term && before.Ready == now.Ready && before.Following == now.Following &&
		before.withheldBelow() == now.withheldBelow() {
		return
	}
	for w := range p.watchers {
		w.Changed()
	}
	clear(p.watchers)
}

var _ raftgroup.Member = (*Replica)(nil)

// Tick implements raftgroup.Member.
func (p *Replica) Tick() { p.loop.Tick() }

// Receive implements raftgroup.Member.
func (p *Replica) Receive(m *pb.Message) { p.loop.Receive(m) }

// ReportNodeDown implements raftgroup.Member.
func (p *Replica) ReportNodeDown(node uint32) { p.loop.ReportNodeDown(node) }

// ReportUnreachable implements raftgroup.Member.
func (p *Replica) ReportUnreachable(node uint32) { p.loop.ReportUnreachable(node) }

// ReportSnapshot implements raftgroup.Member.
func (p *Replica) ReportSnapshot(to seglog.ReplicaID, ok bool) { p.loop.ReportSnapshot(to, ok) }

// TransferLeadership implements raftgroup.Member.
func (p *Replica) TransferLeadership(to seglog.ReplicaID) <-chan struct{} {
	return p.loop.TransferLeadership(to)
}

// ElectLeader implements raftgroup.Member.
func (p *Replica) ElectLeader(to seglog.ReplicaID) { p.loop.ElectLeader(to) }

// ReadIndex implements raftgroup.Member.
func (p *Replica) ReadIndex(ctx context.Context) error {
	if p.readOnly != nil {
		return nil
	}
	if p.loop == nil {
		return p.offline()
	}
	return p.loop.ReadIndex(ctx)
}

// Leadership implements raftgroup.Member.
func (p *Replica) Leadership() raftgroup.Leadership {
	if p.loop == nil {
		return raftgroup.Leadership{Term: p.Status().Term}
	}
	return p.loop.Leadership()
}

// Membership implements raftgroup.Member.
func (p *Replica) Membership() raftgroup.Membership { return p.loop.Membership() }

// Reconcile implements raftgroup.Member.
func (p *Replica) Reconcile(ctx context.Context, term batch.Term, target raftgroup.Target, prove bool) (raftgroup.Reconciled, error) {
	if p.loop == nil {
		return raftgroup.Reconciled{}, p.offline()
	}
	return p.loop.Reconcile(ctx, term, target, prove)
}

// Progress implements raftgroup.Member.
func (p *Replica) Progress(ctx context.Context) ([]raftgroup.ReplicaProgress, error) {
	if p.loop == nil {
		return nil, p.offline()
	}
	return p.loop.Progress(ctx)
}
