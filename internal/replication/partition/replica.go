package partition

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Partition is a partition's replica on this node. Its methods are safe for concurrent use. One that could not be opened
// (OpenOffline) has a status and nothing else.
type Replica struct {
	sm      *stateMachine // of the loop
	loop    *raftgroup.Loop[*Submission]
	log     *seglog.Log
	host    Host
	clock   raftgroup.Clock
	logger  *slog.Logger
	tasks   raftgroup.TaskQueue
	args    taskArgs
	scanner producerScanner

	mu        sync.Mutex
	status    Status           // without OldestIdle
	oldestUse time.Time        // zero: nobody can be forgotten
	fresh     seglog.Freshness // changed by the loop alone
	watchers  map[Watcher]struct{}

	lastResumedLog time.Time // when reportResumed wrote last; of the loop
}

// OpenPartition starts the replica whose log was opened as cfg.Log. It is ready some time later: see Opened.
func Open(id seglog.ReplicaID, cfg raftgroup.Config, host Host, settings *Settings) (*Replica, error) {
	cfg.Host = host
	sm, err := newStateMachine(id, cfg, host, settings)
	if err != nil {
		return nil, err
	}
	p := &Replica{
		sm: sm, log: cfg.Log.Segments(), host: host, clock: cfg.Clock, logger: cfg.Logger,
		status:   sm.status(),
		watchers: make(map[Watcher]struct{}),
	}
	p.loop = raftgroup.NewLoop(cfg, sm.Core, (*handler)(p))
	p.loop.Start()
	return p, nil
}

// Opened waits until the replica is ready, in a group of several until it runs; it returns why it will not, or the context's
// error.
func (p *Replica) WaitOpen(ctx context.Context) error {
	if p.loop == nil {
		return p.offline()
	}
	return p.loop.WaitOpen(ctx)
}

// Submit hands a batch over. Submissions of one caller are decided in the order of its calls. Submit does not wait for
// the disk; it waits while the partition holds 32 MiB that it has not answered yet. When it returns an error the
// partition is closed, and neither Taken nor Done is called. A partition that could not be opened calls both before
// it returns.
func (p *Replica) Submit(s *Submission) error {
	if p.loop == nil {
		s.Done.ReleaseBuffer()
		s.Done.Done(Ack{Base: -1, LogStart: -1, Err: p.offline()})
		return nil
	}
	if !p.loop.Submit(s, s.held()) {
		return raftgroup.ErrStopped
	}
	return nil
}

// OpenOffline returns a partition that cannot be opened because of err: it answers every submission and every read with
// ErrOffline and err. term is the newest that is recorded of it, 0 when there is none. Its Close does nothing.
func OpenOffline(term batch.Term, err error) *Replica {
	return &Replica{
		status:   Status{Term: term, Offline: err},
		watchers: make(map[Watcher]struct{}),
	}
}

// offline is the error of a partition that cannot store or read, nil while it can.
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

// Status returns the state of the partition as last published. An answer is delivered after the status that it
// follows from is published.
func (p *Replica) Status() Status {
	p.mu.Lock()
	s, used := p.status, p.oldestUse
	p.mu.Unlock()
	if !used.IsZero() {
		s.OldestIdle = max(p.clock.Now().Sub(used), 0)
	}
	return s
}

// Size is how many bytes the log has on the disk, its indexes not counted; 0 when it could not be opened.
func (p *Replica) Size() (bytes int64) {
	if p.log == nil {
		return 0
	}
	for _, s := range p.log.Segments() {
		bytes += s.Bytes
	}
	return bytes
}

// Read appends to dst whole batches below the high watermark, beginning with the one that holds from, of at most
// maxBytes together; with minOne the first is given even when it is larger. At the high watermark there is nothing. It
// fails with ErrNotLeader while the partition is not ready, with ErrOutOfRange when from lies outside the log, with
// ErrOffline when the partition cannot read, and with ErrDamaged when the disk gives back something else than was
// stored: dst is as it was then.
func (p *Replica) Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error) {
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

// Available returns how many bytes Read would append, the first batch counted even when it is larger than maxBytes. It
// fails as Read does.
func (p *Replica) Available(from batch.Offset, maxBytes int) (int, error) {
	ranges, err := p.locate(from, maxBytes, true)
	total := 0
	for _, r := range ranges {
		total += r.Length
	}
	return total, err
}

// Fresh returns where the batches lie that Read would append without minOne, for a reader that has the kernel send them. It returns
// nil unless this process has stored all of them within the last minute, and whenever anything is amiss: Read knows what to do then.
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

// readable returns the high watermark, and an error when nothing can be read from an offset on.
func (p *Replica) readable(from batch.Offset) (batch.Offset, error) {
	p.mu.Lock()
	s := p.status
	p.mu.Unlock()
	switch {
	case s.Offline != nil:
		return 0, s.offlineError()
	case !s.Ready:
		return 0, raftgroup.ErrNotLeader
	case from < s.LogStart || from > s.NextOffset:
		return 0, ErrOutOfRange
	}
	return s.HighWatermark, nil
}

// FindTime returns the offset of the first batch that has a record of at least so many milliseconds since 1970, by its header, from
// the one that holds from on and below limit, which is at most the high watermark; limit when there is none. It fails as Read does.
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

// NewestTime returns the largest timestamp of the same batches as FindTime, by their headers; -1 when there is none.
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

// EpochEnd says where the records of a leader epoch end, and of all before it: at the offset end, and the last of them is of the
// epoch last. Where none is left it is the log start and the epoch that was asked for, as in Kafka. Both are -1 for an epoch
// that has not begun. It fails as Read does.
func (p *Replica) EpochEnd(epoch int32) (last int32, end batch.Offset, err error) {
	s := p.Status()
	switch {
	case s.Offline != nil:
		return -1, -1, s.offlineError()
	case !s.Ready:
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

// readError says what a failed read means. A segment may have been removed between the look at the status and the read.
func (p *Replica) readError(from batch.Offset, err error) error {
	if errors.Is(err, seglog.ErrOutOfRange) {
		if from < p.Status().LogStart {
			return ErrOutOfRange
		}
		return raftgroup.ErrNotLeader // a snapshot has taken the place of the log, so another replica leads
	}
	if _, corrupt := errors.AsType[*seglog.CorruptionError](err); !corrupt {
		return err
	}
	p.host.ReportCorruption(err)
	return fmt.Errorf("%w: %w", ErrCorrupt, err)
}

// Watcher is told of a change. Changed is called on the partition's goroutine: it must not wait, nor call the partition.
type Watcher interface{ Changed() }

// Watch has w told of the next change of Status that a reader may care about: high watermark, log start, term, readiness. Who
// wants to hear of the one after it watches again, and looks at the Status after that. Unwatch ends it.
func (p *Replica) Watch(w Watcher) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.watchers[w] = struct{}{}
}

// Unwatch ends what Watch began.
func (p *Replica) Unwatch(w Watcher) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.watchers, w)
}

// Close lets nothing further in, waits until all that was accepted is stored and answered, and closes the log. On a disk
// that is full it does not wait for room: what was accepted and is not stored is answered with ErrStopped. In a group of
// several it does not wait for the others either. The flushers must still run, or, when it is Stepped, have carried out
// what was submitted to them.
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

// admit implements shell.
func (h *handler) Admit(now time.Time, submissions []*Submission) {
	p := (*Replica)(h)
	if p.fresh.Due(now) {
		end := p.log.NextOffset()
		p.mu.Lock()
		p.fresh.Record(now, end)
		p.mu.Unlock()
	}
	p.sm.produce(now, submissions)
}

// publish implements shell: first the status, then the answers that follow from it.
func (h *handler) Publish() {
	p := (*Replica)(h)
	p.sm.syncProducerCount()
	p.reportResumed()
	p.sm.onLogStartMoved()
	p.sm.releaseRejections()
	p.setStatus(p.sm.status(), p.sm.oldestUse())
	released := p.sm.freed
	p.sm.freed = 0
	for i := range p.sm.responses {
		a := &p.sm.responses[i]
		released += a.size
		a.done.Done(a.ack)
		*a = response{}
	}
	p.sm.responses = p.sm.responses[:0]
	if released > 0 {
		p.loop.Release(released)
	}
	for _, end := range p.sm.afterTurn {
		end()
	}
	clear(p.sm.afterTurn)
	p.sm.afterTurn = p.sm.afterTurn[:0]
}

// reportInterval is how often it is logged, at most, that producers began in the middle.
const reportInterval = time.Minute

// reportResumed logs how many producers began in the middle since it was logged last.
func (p *Replica) reportResumed() {
	if p.sm.resumed == 0 {
		return
	}
	now := p.clock.Now()
	if !p.lastResumedLog.IsZero() && now.Sub(p.lastResumedLog) < reportInterval {
		return
	}
	p.logger.Info("producers that may have been forgotten here began in the middle of their sequences", "producers", p.sm.resumed)
	p.lastResumedLog, p.sm.resumed = now, 0
}

func (p *Replica) setStatus(now Status, oldestUse time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.status
	p.status, p.oldestUse = now, oldestUse
	if before.HighWatermark == now.HighWatermark && before.LogStart == now.LogStart &&
		before.Term == now.Term && before.Ready == now.Ready {
		return
	}
	for w := range p.watchers {
		w.Changed()
	}
	clear(p.watchers)
}
