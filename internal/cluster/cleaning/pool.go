package cleaning

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

const (
	// overtakeAfter is how long all cleaner threads must have been busy with their passes before
	// an extra one serves the small partitions, and those whose readers wait.
	overtakeAfter = 5 * time.Second
	// A partition is small if its pass reads at most smallPassBytes, or 1/smallPassDivisor of what
	// each running pass reads.
	smallPassBytes, smallPassDivisor = 256 << 20, 8
	// extraMapDivisor divides log.cleaner.dedupe.buffer.size to give the extra thread's allowance.
	extraMapDivisor = 8
	// The delay after a failed pass starts at log.cleaner.backoff.ms and doubles, within these
	// limits.
	passRetryMin, passRetryMax = 100 * time.Millisecond, 10 * time.Minute
	// postponedRetry is the delay after a pass that could not start yet.
	postponedRetry = time.Second
)

// cleanable is a replica as the pool sees it.
type cleanable interface {
	// State does not block. Due is false once the replica is closed.
	State() partition.Cleaning
	// Clean runs one pass with a key map of at most mapBytes.
	Clean(ctx context.Context, mapBytes int64) error
	Logger() *slog.Logger
}

// job is a replica that may have something to clean.
type job struct {
	replica cleanable
	state   partition.Cleaning
	stale   bool   // state must be read again
	round   uint64 // see pool.round
	serial  uint64 // breaks ties

	started   time.Time // of the running pass; zero without one
	notBefore time.Time
	delay     time.Duration // after the last pass, if that failed
}

func (j *job) passBytes() int64 { return j.state.PendingBytes + j.state.PrefixBytes }

func (j *job) dirtyRatio() float64 {
	return float64(j.state.PendingBytes) / float64(max(j.passBytes(), 1))
}

// precedes reports whether j is cleaned before other.
func (j *job) precedes(other *job) bool {
	if j.state.ReadersWait != other.state.ReadersWait {
		return j.state.ReadersWait
	}
	return cmp.Or(cmp.Compare(j.round, other.round), cmp.Compare(other.dirtyRatio(), j.dirtyRatio()), cmp.Compare(j.serial, other.serial)) < 0
}

// pool runs the passes of a node's replicas, log.cleaner.threads at a time. It has no
// goroutine while there is nothing to clean.
//
// Replicas whose readers wait come first. The others are served in rounds, the dirtiest first
// within a round, so a busy partition cannot put a quiet one off forever.
//
// A pass over a large partition may take an hour. With one cleaner thread, a partition of 1 MiB
// would wait that long. So once all threads have been busy for 5 s, one extra thread with an eighth
// of the memory serves the small partitions and those whose readers wait.
type pool struct {
	settings func() *settings.Values // call SettingsChanged after a change

	ctx  context.Context
	stop context.CancelFunc
	wake chan struct{} // capacity 1
	done sync.WaitGroup

	mu sync.Mutex
	// jobs is nil unless dispatch runs.
	jobs map[cleanable]*job
	// round is that of the latest pass. New work joins the next round, so that dirtier partitions
	// cannot put a pass off forever.
	round, serial uint64
	regular       map[*job]struct{} // the passes of the regular threads
	extra         bool              // the extra thread is busy
}

// Init prepares the zero pool. current returns the effective broker settings and must not block.
func (p *pool) Init(current func() *settings.Values) {
	p.settings = current
	p.ctx, p.stop = context.WithCancel(context.Background())
	p.wake = make(chan struct{}, 1)
}

// Close cancels the running passes and waits for them.
func (p *pool) Close() {
	p.mu.Lock()
	p.stop()
	p.mu.Unlock()
	p.done.Wait()
}

// Go runs a task for which close waits, unless the pool is closed.
func (p *pool) Go(task func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() == nil {
		p.done.Go(task)
	}
}

// Add has a replica cleaned until nothing is due. It does not block.
func (p *pool) Add(replica cleanable) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() != nil {
		return
	}
	if p.jobs == nil {
		p.jobs, p.regular = map[cleanable]*job{}, map[*job]struct{}{}
		p.done.Go(p.dispatch)
	}
	if p.jobs[replica] == nil {
		p.serial++
		p.jobs[replica] = &job{replica: replica, round: p.round + 1, serial: p.serial}
	}
	p.jobs[replica].stale = true
	workqueue.Signal(p.wake)
}

// SettingsChanged makes the pool read the settings again. It does not block.
func (p *pool) SettingsChanged() { workqueue.Signal(p.wake) }

// Idle reports whether the pool holds no replica.
func (p *pool) Idle() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.jobs == nil
}

// dispatch starts passes until no job is left or the pool is closed.
func (p *pool) dispatch() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-p.ctx.Done():
			return
		case <-p.wake:
		case <-timer.C:
		}
		wait, idle := p.startPasses(monotonic.Now())
		if idle {
			return
		}
		timer.Reset(wait)
	}
}

// startPasses fills the free threads and returns how long nothing else can start without an event.
func (p *pool) startPasses(now time.Time) (wait time.Duration, idle bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	wait = passRetryMax
	for replica, j := range p.jobs {
		if j.stale && j.started.IsZero() {
			j.state, j.stale = replica.State(), false
		}
		if !j.state.Due {
			delete(p.jobs, replica)
		} else if j.notBefore.After(now) {
			wait = min(wait, j.notBefore.Sub(now))
		}
	}
	if len(p.jobs) == 0 {
		p.jobs, p.regular = nil, nil
		return 0, true
	}
	v := p.settings()
	threads, extraBytes := regularThreads(v), v.CleanerMapBytes/extraMapDivisor
	for len(p.regular) < threads {
		j := p.next(now, func(*job) bool { return true })
		if j == nil {
			return wait, false
		}
		p.regular[j] = struct{}{}
		p.start(j, now, (v.CleanerMapBytes-extraBytes)/int64(threads))
	}
	var early time.Duration
	small := int64(1 << 62)
	for j := range p.regular {
		early, small = max(early, overtakeAfter-now.Sub(j.started)), min(small, j.passBytes()/smallPassDivisor)
	}
	if early > 0 {
		return min(wait, early), false
	}
	j := p.next(now, func(j *job) bool {
		// Even a node without cleaner threads must not keep readers waiting.
		return j.state.ReadersWait || threads > 0 && j.passBytes() <= max(small, smallPassBytes)
	})
	if j != nil && !p.extra {
		p.extra = true
		p.start(j, now, extraBytes)
	}
	return wait, false
}

// next returns the first of the waiting jobs that are eligible, or nil.
func (p *pool) next(now time.Time, eligible func(*job) bool) (first *job) {
	for _, j := range p.jobs {
		if j.started.IsZero() && !j.notBefore.After(now) && eligible(j) && (first == nil || j.precedes(first)) {
			first = j
		}
	}
	return first
}

func (p *pool) start(j *job, now time.Time, mapBytes int64) {
	j.started, p.round = now, max(p.round, j.round)
	p.done.Go(func() {
		err := j.replica.Clean(p.ctx, mapBytes)
		if delay := p.finish(j, err); isFailure(err) {
			j.replica.Logger().Warn("failed to compact partition; retrying", "error", err, "retry_in", delay)
		}
	})
}

// finish frees the thread of a pass, and returns the delay until the replica's next one.
func (p *pool) finish(j *job, err error) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, regular := p.regular[j]; regular {
		delete(p.regular, j)
	} else {
		p.extra = false
	}
	switch {
	case err == nil:
		j.delay = 0
	case errors.Is(err, partition.ErrPostponed):
		j.delay = postponedRetry
	case !isFailure(err):
		j.delay = passRetryMin
	case datadir.IsDiskFull(err): // compaction may be the only way to free space
		j.delay = max(p.settings().CleanerBackoff, passRetryMin)
	default:
		j.delay = delay.NextBackoff(j.delay, max(p.settings().CleanerBackoff, passRetryMin), passRetryMax)
	}
	j.started, j.notBefore, j.stale, j.round = time.Time{}, monotonic.Now().Add(j.delay), true, p.round+1
	workqueue.Signal(p.wake)
	return j.delay
}

// regularThreads returns the number of regular cleaner threads, which is 0 if the cleaner is
// disabled.
func regularThreads(v *settings.Values) int {
	if !v.CleanerEnabled {
		return 0
	}
	return v.CleanerThreads
}

// isFailure reports whether a pass that ended with err has failed, and was not merely interrupted.
func isFailure(err error) bool {
	return err != nil && !errors.Is(err, partition.ErrInterrupted) && !errors.Is(err, context.Canceled)
}
