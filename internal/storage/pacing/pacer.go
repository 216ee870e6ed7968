package pacing

import (
	"math"
	"sync"
	"time"
)

const (
	// StepBytes is what a large write puts into one sync on a disk that syncs within stepLatency. A
	// slower disk gets as many times more, or its latency would limit the throughput.
	StepBytes   = 512 << 10
	stepLatency = time.Millisecond

	// idleStepBytes is a step of background work on an idle disk. Larger ones would hardly be faster,
	// and the first write after a quiet time waits for one.
	idleStepBytes = 8 << 20

	// A sync is slow if it takes slowFactor times as long as usual, and at least slowMin. Background
	// work then rests for restPerSlowSync times the duration of that sync.
	slowFactor      = 3
	slowMin         = 5 * time.Millisecond
	restPerSlowSync = 2

	// smoothing is about the number of syncs in the moving average.
	smoothing = 16
	// usualGrowth is the time in which the usual duration may double.
	usualGrowth = 5 * time.Minute
	// idleAfter is the time without small syncs after which a disk is idle.
	idleAfter = 10 * time.Second
)

// Config is what a Pacer needs.
type Config struct {
	// Now reads a monotonic clock, and After is like time.After on that clock.
	Now   func() time.Time
	After func(time.Duration) <-chan time.Time
	// NearlyFull, if set, reports whether the disk needs the space that background work frees. It
	// must not block.
	NearlyFull func() bool
}

// Pacer paces the background work on one disk. Its methods are safe for concurrent use.
//
// The usual duration of a sync is the lowest moving average of the last minutes. An ordinary average
// would rise with the delay that background work causes, and so permit ever more of it.
//
// Suppose that syncs usually take 1 ms, and that one takes 8 ms during a compaction. All background
// work then rests until 16 ms after that sync. If slow syncs are rare, so are the rests. If all syncs
// are slow, each Task is left with the share of time that restPerWork guarantees.
type Pacer struct {
	cfg Config

	mu        sync.Mutex
	average   time.Duration
	usual     time.Duration
	syncedAt  time.Time // the end of the last small sync, or zero
	restUntil time.Time
	rested    time.Duration
}

// New returns a Pacer that has seen no sync.
func New(cfg Config) *Pacer { return &Pacer{cfg: cfg} }

// Now reads the Pacer's clock, for ObserveSync. A nil Pacer returns the zero time.
func (p *Pacer) Now() time.Time {
	if p == nil {
		return time.Time{}
	}
	return p.cfg.Now()
}

// ObserveSync records that the sync of a small write, which began at a reading of Now, has just
// ended. A nil Pacer does nothing.
func (p *Pacer) ObserveSync(began time.Time) {
	if p == nil {
		return
	}
	now := p.cfg.Now()
	took := now.Sub(began)

	p.mu.Lock()
	defer p.mu.Unlock()
	p.updateUsual(now, took)

	// The rest is limited, because a disk that has hung for a minute is no reason to rest for two.
	until := now.Add(min(restPerSlowSync*took, restMax))
	if took >= max(slowFactor*p.usual, slowMin) && until.After(p.restUntil) {
		p.restUntil = until
	}
}

// updateUsual adds a sync to the averages. The caller must hold mu.
func (p *Pacer) updateUsual(now time.Time, took time.Duration) {
	if p.syncedAt.IsZero() {
		p.average = took
		p.usual = took
		p.syncedAt = now
	}

	elapsed := min(now.Sub(p.syncedAt), usualGrowth)
	growth := float64(max(p.usual, stepLatency)) * elapsed.Seconds() / usualGrowth.Seconds()

	p.average += (took - p.average) / smoothing
	p.usual = min(p.average, p.usual+time.Duration(math.Ceil(growth)))
	p.syncedAt = now
}

// WriteStep returns how many bytes a large write should put into one sync. That is a multiple of
// StepBytes, or math.MaxInt64 if there has been no small sync lately or the Pacer is nil.
func (p *Pacer) WriteStep() int64 {
	if p == nil {
		return math.MaxInt64
	}
	now := p.cfg.Now()

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.syncedAt.IsZero() || now.Sub(p.syncedAt) > idleAfter {
		return math.MaxInt64
	}
	return StepBytes * max(int64(p.usual/stepLatency), 1)
}

// BackgroundStep is WriteStep for background work, which takes steps of 8 MiB on an idle disk.
func (p *Pacer) BackgroundStep() int64 {
	if step := p.WriteStep(); step < math.MaxInt64 {
		return step
	}
	return idleStepBytes
}

// Rested returns the total time that Tasks have rested for slow syncs.
func (p *Pacer) Rested() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.rested
}

// takeRest returns how long a Task should rest from now on, up to limit, and counts that time.
func (p *Pacer) takeRest(now time.Time, limit time.Duration) time.Duration {
	if p.nearlyFull() {
		return 0
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	rest := max(min(p.restUntil.Sub(now), limit), 0)
	p.rested += rest
	return rest
}

func (p *Pacer) nearlyFull() bool { return p.cfg.NearlyFull != nil && p.cfg.NearlyFull() }
