package partition

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Replica is this node's replica of a partition. Its methods are safe for concurrent use. A Replica
// from OpenOffline has only a status.
type Replica struct {
	sm      *stateMachine // owned by the loop goroutine
	loop    *raftgroup.Loop[*Submission]
	log     *seglog.Log
	host    Host
	clock   raftgroup.Clock
	logger  *slog.Logger
	tasks   raftgroup.TaskQueue
	waiters raftgroup.TaskQueue // for Cancel and ExpectRetry
	args    taskArgs
	scanner producerScanner
	// readOnly is set by OpenReadOnly.
	readOnly *readOnlyLog

	mu          sync.Mutex
	status      Status // without OldestIdle and Compression
	compression Compression
	oldestUse   time.Time        // zero if no producer can be evicted
	fresh       seglog.Freshness // written only by the loop goroutine
	watchers    map[Watcher]struct{}
	appendTimes appendTimes
	unsubmitted []batch.Identity // from ExpectRetry, until the next turn

	resumedLog loglimit.Limiter
}

// Open starts the replica on cfg.Log with the given initial settings. host replaces cfg.Host. On
// success the Replica owns the log; it becomes ready later, see WaitOpen.
func Open(id seglog.ReplicaID, cfg raftgroup.Config, host Host, settings *Settings) (*Replica, error) {
	cfg.Host, cfg.DiskLow = host, host.DiskLow
	sm, err := newStateMachine(id, cfg, host, settings)
	if err != nil {
		return nil, err
	}
	p := &Replica{
		sm: sm, log: cfg.Log.Segments(), host: host, clock: cfg.Clock, logger: cfg.Logger,
		status:      sm.status(),
		compression: settings.Compression,
		watchers:    make(map[Watcher]struct{}),
		resumedLog:  loglimit.Limiter{Interval: reportInterval},
	}
	cfg.Watched, cfg.LateCommits = p.watched, true
	p.loop = raftgroup.NewLoop(cfg, sm.Core, (*handler)(p))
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
	s.Compression = p.compression
	p.mu.Unlock()
	if !used.IsZero() {
		s.OldestIdle = max(p.clock.Now().Sub(used), 0)
	}
	return s
}

// Size returns the log's size on disk in bytes, without indexes, or 0 if the log failed to open.
func (p *Replica) Size() (bytes int64) {
	if p.log == nil {
		return 0
	}
	for _, s := range p.log.Segments() {
		bytes += s.Bytes
	}
	return bytes
}

// Read appends to dst whole batches below the high watermark, starting with the one that contains
// from, up to maxBytes in total. With minOne the first batch is returned even if it is larger. A
// read at the high watermark returns nothing.
//
// It returns dst unchanged with raftgroup.ErrNotLeader if the replica is neither ready nor a
// follower that has committed up to from, raftgroup.ErrOffline if it is offline, ErrOutOfRange if
// from is outside the log, and ErrCorrupt if the stored data is corrupt.
func (p *Replica) Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error) {
	if p.readOnly != nil {
		return p.readOnly.read(dst, from, maxBytes, minOne)
	}
	ranges, err := p.locate(from, maxBytes, minOne)
	if err != nil {
		return dst, err
	}
	read, err := p.log.Read(dst, ranges)
	if err != nil {
		return dst, p.readError(from, err)
	}
	return read, nil
}

// Availability describes what a read would return.
type Availability struct {
	// Bytes is the size of the whole batches that fit, or of the first batch if that is larger.
	Bytes int
	// More means that further batches below the high watermark did not fit.
	More bool
	// Sealed means that the read starts before the active segment.
	Sealed bool
}

// Available describes what Read with minOne would append. It fails like Read.
func (p *Replica) Available(from batch.Offset, maxBytes int) (a Availability, err error) {
	if p.readOnly != nil {
		return p.readOnly.available(from, maxBytes)
	}
	high := p.Status().HighWatermark // not above the one that locate uses
	ranges, err := p.locate(from, maxBytes, true)
	for _, r := range ranges {
		_, next := r.Offsets()
		a.Bytes, a.More = a.Bytes+r.Length, next < high
	}
	a.Sealed = len(ranges) > 0 && from < p.log.ActiveOffset()
	return a, err
}

// Fresh returns the file ranges that Read without minOne would copy, for use with sendfile. It
// returns nil unless this process wrote all of them within the last minute, and on any error. The
// caller then falls back to Read.
func (p *Replica) Fresh(from batch.Offset, maxBytes int) []seglog.Range {
	p.mu.Lock()
	fresh := p.fresh
	p.mu.Unlock()
	if p.loop == nil || !fresh.Covers(p.clock.Now(), from) {
		return nil
	}
	ranges, err := p.locate(from, maxBytes, false)
	if err != nil || slices.ContainsFunc(ranges, func(r seglog.Range) bool { return !r.HeaderMatches() }) {
		return nil
	}
	return ranges
}

func (p *Replica) locate(from batch.Offset, maxBytes int, minOne bool) ([]seglog.Range, error) {
	high, err := p.readable(from)
	if err != nil || from >= high {
		return nil, err
	}
	ranges, err := p.log.Locate(from, high, maxBytes, minOne, nil)
	if err != nil {
		return nil, p.readError(from, err)
	}
	return ranges, nil
}

// readable returns the high watermark, or why a read at from must fail.
func (p *Replica) readable(from batch.Offset) (batch.Offset, error) {
	p.mu.Lock()
	s := p.status
	p.mu.Unlock()
	if s.Following {
		p.loop.ReportRead()
	}
	switch {
	case s.Offline != nil:
		return 0, s.offlineError()
	case !s.Ready && !s.Following:
		return 0, raftgroup.ErrNotLeader
	case s.Following && from > s.HighWatermark: // only the leader knows where the log ends
		return 0, raftgroup.ErrNotLeader
	case from < s.LogStart || from > s.NextOffset:
		return 0, ErrOutOfRange
	}
	return s.HighWatermark, nil
}

// FindTime returns the offset of the first batch whose header has a maximum timestamp of at least
// timestamp, in Unix milliseconds, or limit if there is none. It searches from the batch that
// contains from up to limit, which must not exceed the high watermark. It fails like Read.
func (p *Replica) FindTime(from, limit batch.Offset, timestamp int64) (batch.Offset, error) {
	if _, err := p.readable(from); err != nil {
		return 0, err
	}
	found, err := p.log.FindTime(from, limit, timestamp)
	if err != nil {
		return 0, p.readError(from, err)
	}
	return found, nil
}

// NewestTime returns the largest header timestamp of the batches that FindTime searches, or -1.
func (p *Replica) NewestTime(from, limit batch.Offset) (int64, error) {
	if _, err := p.readable(from); err != nil {
		return 0, err
	}
	newest, err := p.log.NewestTime(from, limit)
	if err != nil {
		return 0, p.readError(from, err)
	}
	return newest, nil
}

// EpochEnd returns the offset at which the records of epoch and all earlier leader epochs end, and
// the epoch of the last such record. If none is left, it returns epoch and the log start offset, as
// Kafka does. Both results are -1 for a future epoch. It fails like Read.
func (p *Replica) EpochEnd(epoch int32) (last int32, end batch.Offset, err error) {
	s := p.Status()
	switch {
	case s.ReadOnly: // no leader has ever replaced entries of the only replica
		return epoch, s.NextOffset, nil
	case s.Offline != nil:
		return -1, -1, s.offlineError()
	case !s.Ready && !s.Following:
		return -1, -1, raftgroup.ErrNotLeader
	case epoch < 0 || int64(epoch) > int64(s.Term):
		return -1, -1, nil
	case int64(epoch) == int64(s.Term):
		return epoch, s.HighWatermark, nil
	}
	end, term, err := p.log.EndOfTerm(batch.Term(epoch))
	switch {
	case err != nil:
		return -1, -1, p.readError(s.LogStart, err)
	case end <= s.LogStart:
		return epoch, s.LogStart, nil
	}
	return int32(term), end, nil
}

// readError translates a failed read. A segment may have been deleted since the status was checked.
func (p *Replica) readError(from batch.Offset, err error) error {
	if errors.Is(err, seglog.ErrOutOfRange) {
		if from < p.Status().LogStart {
			return ErrOutOfRange
		}
		return raftgroup.ErrNotLeader // a snapshot replaced the log, so another replica leads
	}
	if _, corrupt := errors.AsType[*seglog.CorruptionError](err); !corrupt {
		return err
	}
	p.host.ReportCorruption(err)
	return fmt.Errorf("%w: %w", ErrCorrupt, err)
}

// Watcher is notified of a status change. Changed runs on the loop goroutine and must neither block
// nor call the Replica.
type Watcher interface{ Changed() }

// Watch notifies w once, at the next change of the high watermark, log start offset, term or
// role. To miss no change, call Watch again and then read Status.
func (p *Replica) Watch(w Watcher) {
	p.mu.Lock()
	p.watchers[w] = struct{}{}
	following := p.status.Following
	p.mu.Unlock()
	if following {
		p.loop.ReportRead()
	}
}

func (p *Replica) watched() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.watchers) > 0
}

// Unwatch cancels Watch.
func (p *Replica) Unwatch(w Watcher) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.watchers, w)
}

// Close stops accepting work, waits until every accepted batch is stored and has a response, and
// closes the log. It waits neither for disk space nor for other replicas: batches that cannot
// complete fail with raftgroup.ErrStopped. The flushers must still be running or, for a stepped
// replica, have finished their work.
func (p *Replica) Close() error {
	if p.loop == nil {
		return nil
	}
	p.loop.Close()
	p.sm.clearProducerCount()
	return p.sm.Log().Close()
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
		p.sm.AwaitFlush()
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
	p.reportResumed()
	p.reportDeleted()
	p.sm.onLogStartMoved()
	p.sm.releaseRejections()
	p.setStatus(p.sm.status(), p.sm.oldestUse())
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
		before.Term == now.Term && before.Ready == now.Ready && before.Following == now.Following {
		return
	}
	for w := range p.watchers {
		w.Changed()
	}
	clear(p.watchers)
}
