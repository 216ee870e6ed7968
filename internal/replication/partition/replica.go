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
	"github.com/oncemq/oncemq/internal/base/raftid"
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
	shareTasks    shareMailbox
	// postedInquiryBytes counts the inquiries in the mailbox, which grows while the loop hangs in a
	// read.
	postedInquiryBytes atomic.Int64
	// readOnly is set by OpenReadOnly.
	readOnly *readOnlyLog

	mu          sync.Mutex
	status      Status           // without OldestIdle, Compression and NeedsKeys
	settings    *Settings        // the latest, which the loop may not have yet
	oldestUse   time.Time        // zero if no producer can be evicted
	fresh       seglog.Freshness // written only by the loop goroutine
	watchers    map[Watcher]struct{}
	recordBytes map[segmentVersion]int64 // from the last withRecordBytes; never changed in place
	unsubmitted []batch.Identity         // from ExpectRetry, until the next turn

	resumedLog loglimit.Limiter
}

// Open starts the replica on cfg.Log with the given initial settings. host replaces cfg.Host. On
// success the Replica owns the log; it becomes ready later, see WaitOpen.
func Open(id raftid.Replica, cfg raftgroup.Config, host Host, settings *Settings) (*Replica, error) {
	cfg.Host = host
	if cfg.DiskLow == nil {
		cfg.DiskLow = host.DiskLow
	}

	// The state starts at the latest snapshot. The loop applies the entries that follow it.
	sm, err := newStateMachine(id, cfg, host, settings)
	if err != nil {
		return nil, err
	}
	r := &Replica{
		sm:         sm,
		log:        cfg.Log.Segments(),
		prefix:     cfg.Log.Prefix(),
		host:       host,
		clock:      cfg.Clock,
		logger:     cfg.Logger,
		status:     sm.status(),
		settings:   settings,
		watchers:   make(map[Watcher]struct{}),
		resumedLog: loglimit.Limiter{Interval: reportInterval},
	}

	// A follower whose idempotency keys have outgrown their memory refuses batches as if its disk
	// were full.
	claim := cfg.ClaimSpace
	cfg.ClaimSpace = func(bytes int) bool { return !sm.keys.Overflows() && (claim == nil || claim(bytes)) }
	cfg.Watched = r.watched
	cfg.LateCommits = true

	// The state machine posts the results of its jobs to the loop, from the first turn on.
	r.loop = raftgroup.NewLoop(cfg, sm.raft, (*handler)(r))
	sm.loop = r.loop
	sm.replica = r
	r.loop.Start()
	return r, nil
}

// WaitOpen waits until the replica is ready, or in a replicated group until it runs. It returns
// why the replica went offline instead, or the context's error.
func (r *Replica) WaitOpen(ctx context.Context) error {
	if r.loop == nil {
		return r.offline()
	}
	return r.loop.WaitOpen(ctx)
}

// Submit queues a batch for the loop goroutine, which passes it to handler.Admit. One caller's
// submissions are decided in call order. Submit does not wait for the disk. Without s.Claim it
// blocks while the partition holds raftgroup.MaxHeldBytes of such submissions.
//
// An error means that the partition is closed: s.Done is not called, and the caller keeps s.Claim.
// A Replica from OpenOffline calls both methods of s.Done before Submit returns.
func (r *Replica) Submit(s *Submission) error {
	if r.loop == nil {
		s.Claim.Release()
		s.Done.ReleaseBuffer()
		s.Done.Done(Ack{Base: -1, LogStart: -1, Err: r.offline()})
		return nil
	}

	if !r.loop.Submit(s, chargeOf(s).size) {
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
func (r *Replica) offline() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status.offlineError()
}

func (s *Status) offlineError() error {
	if s.Offline == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", raftgroup.ErrOffline, s.Offline)
}

// Status returns the last published status. It is published before the responses that follow from
// it.
func (r *Replica) Status() Status {
	r.mu.Lock()
	s := r.status
	used := r.oldestUse
	if r.settings != nil {
		s.Compression = r.settings.Compression
		s.NeedsKeys = r.settings.Compaction.Compact
		s.KeysUnread = s.unreadOffsets(r.settings.Keys)
	}
	r.mu.Unlock()

	if !used.IsZero() {
		s.OldestIdle = max(r.clock.Now().Sub(used), 0)
	}
	return s
}

func (r *Replica) latestSettings() *Settings {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.settings
}

// Size returns the size of the segments, prefix files and key runs in bytes, without the segments'
// indexes, or 0 if the log failed to open.
func (r *Replica) Size() (bytes int64) {
	if r.log == nil {
		return 0
	}
	for _, s := range r.log.Segments() {
		bytes += s.Bytes
	}
	return bytes + r.prefix.Manifest().Bytes() + r.KeyBytes()
}

// BatchesParked reports whether the replica's writes are held up by batches that do not fit on the
// disk; see raftlog.Log.BatchesParked.
func (r *Replica) BatchesParked() bool { return r.loop != nil && r.sm.raft.Log().BatchesParked() }

// Watcher is notified of a status change. Changed runs on the loop goroutine and must neither block
// nor call the Replica.
type Watcher interface{ Changed() }

// Watch notifies w once, at the next change of the high watermark, log start offset, term, role
// or withheld offsets. To miss no change, call Watch again and then read Status.
func (r *Replica) Watch(w Watcher) {
	r.mu.Lock()
	r.watchers[w] = struct{}{}
	following := r.status.Following
	r.mu.Unlock()

	// A follower that nobody reads from may learn of commits late.
	if following {
		r.loop.ReportRead()
	}
}

// watched is raftgroup.Config.Watched. With dedup.scope=topic, the producers of all other
// partitions depend on this one.
func (r *Replica) watched() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.watchers) > 0 || r.settings.Keys.Partitions > 0
}

// Unwatch cancels Watch.
func (r *Replica) Unwatch(w Watcher) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.watchers, w)
}

// Close stops accepting work, waits until every accepted batch is stored and has a response, and
// closes the log. It interrupts Clean. It waits neither for disk space, nor for other replicas, nor
// for key jobs: batches that cannot complete fail with raftgroup.ErrStopped. The flushers must
// still be running or, for a stepped replica, have finished their work.
func (r *Replica) Close() error {
	if r.loop == nil {
		return nil
	}

	r.passes.close()
	r.loop.Close()

	// The loop has ended, so this goroutine may use the state machine.
	r.sm.clearProducerCount()
	r.sm.keys.Close()
	return r.sm.raft.Log().Close()
}

// handler implements raftgroup.Handler without adding its methods to the API of Replica.
type handler Replica

// Admit implements raftgroup.Handler. It decides on the submissions of one turn of the loop.
func (h *handler) Admit(now time.Time, submissions []*Submission) {
	r := (*Replica)(h)

	// By these samples Replica.Fresh knows which offsets were written recently.
	if r.fresh.Due(now) {
		end := r.log.NextOffset()
		r.mu.Lock()
		r.fresh.Record(now, end)
		r.mu.Unlock()
	}

	// A canceled batch is decided like any other, so that its producer's later batches find no
	// sequence gap. Only then is its wait ended.
	canceled := slices.ContainsFunc(submissions, func(s *Submission) bool { return s.canceled.Load() })

	r.sm.produce(now, submissions)
	if canceled {
		r.sm.endCanceled()
	}
}

// Publish implements raftgroup.Handler. It ends each turn of the loop.
func (h *handler) Publish() {
	r := (*Replica)(h)
	sm := r.sm

	sm.syncProducerCount()
	if sm.keys != nil && sm.raft.Offline() == nil {
		sm.followPromotion()
		sm.keys.StartDueJobs()
	}
	r.reportResumed()
	r.reportDeleted()
	sm.onLogStartMoved()

	// This adds to sm.responses, which are delivered below.
	sm.releaseRejections()

	// The status goes out before any response, so that a read which starts after an
	// acknowledgment finds the record below the high watermark.
	r.setStatus(sm.status(), sm.oldestUse())

	if l := sm.shares.leader; l != nil {
		l.Observe(r.clock.Now(), r.shareLog())
	}
	if sm.keys != nil {
		sm.keys.ServeInquiries(sm.retryIndex(), sm.highWatermark)
	}
	r.startRetryComparisons()
	r.startResendCheck()
	r.reportCleaningDue()

	for i := range sm.responses {
		w := &sm.responses[i]
		w.done.Done(w.ack)
		*w = response{}
	}
	sm.responses = sm.responses[:0]

	if sm.freed > 0 {
		r.loop.Release(sm.freed)
		sm.freed = 0
	}

	for _, task := range sm.afterTurn {
		task()
	}
	clear(sm.afterTurn)
	sm.afterTurn = sm.afterTurn[:0]
}

// reportInterval is the minimum time between log lines about resumed producers.
const reportInterval = time.Minute

// reportResumed logs how many producers have started at a nonzero sequence since the last report.
func (r *Replica) reportResumed() {
	if r.sm.resumed == 0 {
		return
	}
	if _, ok := r.resumedLog.Allow(r.clock.Now()); ok {
		r.logger.Info("possibly expired producers resumed at a nonzero sequence", "producers", r.sm.resumed)
		r.sm.resumed = 0
	}
}

// setStatus publishes a status, and wakes the watchers if it matters to a fetch.
func (r *Replica) setStatus(now Status, oldestUse time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()

	before := r.status
	now.LastLeader = cmp.Or(now.Leader, before.LastLeader)
	r.status = now
	r.oldestUse = oldestUse

	// The last stable offset needs no comparison, because the marker that advances it also advances
	// the high watermark.
	if before.HighWatermark == now.HighWatermark && before.LogStart == now.LogStart &&
		before.Term == now.Term && before.Ready == now.Ready && before.Following == now.Following &&
		before.withheldBelow() == now.withheldBelow() {
		return
	}
	for w := range r.watchers {
		w.Changed()
	}
	clear(r.watchers)
}

var _ raftgroup.Member = (*Replica)(nil)

// FailCorrupt takes the replica offline for corruption that is repaired only while its log is closed.
// A leader first asks a follower to take over. It fails like raftgroup.Query.
func (r *Replica) FailCorrupt(ctx context.Context, corruption error) error {
	if r.loop == nil {
		return r.offline()
	}
	_, err := raftgroup.Query(ctx, r.loop, func() struct{} {
		r.loop.FailCorrupt(corruption)
		return struct{}{}
	})
	return err
}

// Tick implements raftgroup.Member.
func (r *Replica) Tick() { r.loop.Tick() }

// Receive implements raftgroup.Member.
func (r *Replica) Receive(m *pb.Message) { r.loop.Receive(m) }

// ReportNodeDown implements raftgroup.Member.
func (r *Replica) ReportNodeDown(node uint32) { r.loop.ReportNodeDown(node) }

// ReportUnreachable implements raftgroup.Member.
func (r *Replica) ReportUnreachable(node uint32) { r.loop.ReportUnreachable(node) }

// ReportSnapshot implements raftgroup.Member.
func (r *Replica) ReportSnapshot(to raftid.Replica, ok bool) { r.loop.ReportSnapshot(to, ok) }

// TransferLeadership implements raftgroup.Member.
func (r *Replica) TransferLeadership(to raftid.Replica) <-chan struct{} {
	return r.loop.TransferLeadership(to)
}

// ElectLeader implements raftgroup.Member.
func (r *Replica) ElectLeader(to raftid.Replica) { r.loop.ElectLeader(to) }

// ReadIndex implements raftgroup.Member.
func (r *Replica) ReadIndex(ctx context.Context) error {
	if r.readOnly != nil {
		return nil
	}
	if r.loop == nil {
		return r.offline()
	}
	return r.loop.ReadIndex(ctx)
}

// Leadership implements raftgroup.Member.
func (r *Replica) Leadership() raftgroup.Leadership {
	if r.loop == nil {
		return raftgroup.Leadership{Term: r.Status().Term}
	}
	return r.loop.Leadership()
}

// Membership implements raftgroup.Member.
func (r *Replica) Membership() raftgroup.Membership { return r.loop.Membership() }

// Reconcile implements raftgroup.Member.
func (r *Replica) Reconcile(
	ctx context.Context, term batch.Term, target raftgroup.Target, prove bool,
) (raftgroup.Reconciled, error) {
	if r.loop == nil {
		return raftgroup.Reconciled{}, r.offline()
	}
	return r.loop.Reconcile(ctx, term, target, prove)
}

// Progress implements raftgroup.Member.
func (r *Replica) Progress(ctx context.Context) ([]raftgroup.ReplicaProgress, error) {
	if r.loop == nil {
		return nil, r.offline()
	}
	return r.loop.Progress(ctx)
}
