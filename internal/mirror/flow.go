package mirror

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/mirror/mirrorrules"
)

const (
	// The pause before a partition's next check doubles from retryPauseMin with each failure, up to
	// retryPauseMax, or for a stopped partition up to stoppedPauseMax.
	retryPauseMin   = 25 * time.Millisecond
	retryPauseMax   = time.Second
	stoppedPauseMax = 30 * time.Second
)

// flow copies the records of the partitions that it is told to track. It has fetchers for each
// broker of the source and a sender for each node of the destination.
//
// Before it copies a partition, a check compares the mirror with its source. An obstacle is an
// error that a retry is not expected to fix, and stops the partition.
type flow struct {
	cfg      Config
	clusters clusters
	workers  sync.WaitGroup
	wake     signal // a partition may be due for a check

	// mu guards what follows, and the state of all partitions, streams, fetchers and senders. It is
	// not held during a request or a conversion.
	mu             sync.Mutex
	partitions     map[topicPartition]*partition
	fetchers       map[lane]*fetcher
	senders        map[int32]*sender // by node ID
	checking       int               // partitions that are being checked
	serial         uint64            // counts the times that checks were started
	interruptions  uint64            // counts the errors that have ended a stream or a check
	bytes, records int64
	logged         map[string]time.Time // when each text was last logged; see mayLog
}

// phase is what a partition is doing. It goes through the phases in this order, and a failed check or
// a stream without pending batches leads straight back to resting.
type phase int

const (
	resting   phase = iota // until its next check is due
	checking               // a check compares the mirror with its source
	streaming              // a fetcher reads it
	draining               // its stream has ended, and has pending batches
)

// partition is the state of one partition of a mirror.
type partition struct {
	at        topicPartition
	mirror    *adminapi.Mirror
	compacted bool

	phase          phase
	stream         *stream // nil unless the phase is streaming
	pendingBatches int     // queued at a sender, or in flight
	due            time.Time
	failures       int // since the last progress

	// handoverOffset is where this copier's batches have followed those of another copier, or 0.
	// The next check compares the logs there too; see stream.rejected.
	handoverOffset batch.Offset
	diverged       batch.Offset // as in adminapi.Checkpoint, for the next check
	storedDiverged batch.Offset // the divergence that the stored checkpoint had last

	// verified means that the mirror up to end is a copy of the source's log in the given epoch, as
	// found by the check with the given serial number.
	verified bool
	epoch    int32
	serial   uint64

	end, sourceEnd, lastStable batch.Offset // -1 if unknown
	skipped                    batch.Offset // the end of the deleted records that were logged
	fault                      error
}

func newPartition(at topicPartition, mirror *adminapi.Mirror, stored storedCheckpoint) *partition {
	diverged := batch.Offset(stored.Diverged)
	return &partition{
		at:             at,
		mirror:         mirror,
		diverged:       diverged,
		storedDiverged: diverged,
		end:            -1,
		sourceEnd:      -1,
		lastStable:     -1,
	}
}

// abandon ends the stream of a partition that is no longer tracked.
func (p *partition) abandon() {
	if p.stream != nil {
		p.stream.rejected = true
		p.endStream()
	}
}

// endStream lets the partition rest once it has no pending batch.
func (p *partition) endStream() {
	if p.stream != nil {
		p.stream.fetcher.reconsider()
	}
	p.stream = nil
	p.phase = resting
	if p.pendingBatches > 0 {
		p.phase = draining
	}
}

// signal wakes a goroutine, or ends its next wait.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

func (s signal) send() {
	workqueue.Signal(s)
}

// wait reports whether the signal came before d passed or ctx ended.
func (s signal) wait(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()

	select {
	case <-s:
		return true
	case <-ctx.Done():
	case <-timer.C:
	}
	return false
}

func newFlow(cfg Config) *flow {
	return &flow{
		cfg:        cfg,
		wake:       newSignal(),
		partitions: make(map[topicPartition]*partition),
		fetchers:   make(map[lane]*fetcher),
		senders:    make(map[int32]*sender),
		logged:     make(map[string]time.Time),
	}
}

// run starts the checks that are due until ctx ends, and then waits for all goroutines.
func (f *flow) run(ctx context.Context) {
	defer f.workers.Wait()

	for ctx.Err() == nil {
		idle := f.startChecks(ctx)

		// The pause lets the partitions of a broker that has failed share their next requests.
		delay.Sleep(ctx, retryPauseMin)
		f.wake.wait(ctx, idle-retryPauseMin)
	}
}

// startChecks returns the time until the next check is due.
func (f *flow) startChecks(ctx context.Context) (idle time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()

	now := f.cfg.Now()
	idle = stoppedPauseMax
	var checks []*check
	owners := make(map[*check]*partition)

	for _, p := range f.partitions {
		if p.phase != resting {
			continue
		}

		// No pause is longer than stoppedPauseMax, so a longer wait means a clock that was set
		// back.
		if wait := p.due.Sub(now); wait > 0 && wait <= stoppedPauseMax {
			idle = min(idle, wait)
			continue
		}

		k := &check{at: p.at, mirror: p.mirror, compacted: p.compacted, handoverOffset: p.handoverOffset, diverged: p.diverged}
		checks = append(checks, k)
		owners[k] = p
		p.phase = checking
	}
	if len(checks) == 0 {
		return idle
	}

	f.checking += len(checks)
	f.serial++
	serial := f.serial

	slices.SortFunc(checks, func(a, b *check) int { return a.at.Compare(b.at) })
	f.workers.Go(func() {
		f.clusters.check(ctx, checks, func(k *check) { f.finishCheck(ctx, owners[k], k, serial) })
	})
	return idle
}

func (f *flow) finishCheck(ctx context.Context, p *partition, k *check, serial uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()

	p.phase = resting
	f.checking--

	// The flow may have dropped or replaced the partition during the check.
	if f.partitions[p.at] != p || ctx.Err() != nil {
		return
	}

	// Even a failed check may have found the ends of the logs, or a divergence.
	p.diverged = k.diverged
	if k.end >= 0 && k.end != p.end {
		p.end = k.end
		p.verified = false
	}
	if k.sourceEnd >= 0 {
		p.sourceEnd = k.sourceEnd
	}
	if k.err != nil {
		f.fail(p, k.err)
		return
	}

	p.verified = true
	p.epoch = k.sourceLeader.epoch
	p.serial = serial
	p.handoverOffset = 0
	f.startStream(ctx, p, k)
}

func (f *flow) startStream(ctx context.Context, p *partition, k *check) {
	if k.sourceStart > max(k.end, p.skipped) {
		p.skipped = k.sourceStart
		level := slog.LevelWarn
		if k.end == 0 { // a new mirror has missed nothing
			level = slog.LevelInfo
		}
		f.cfg.Logger.Log(ctx, level, "source deleted records before they were copied",
			"topic", p.at.Topic, "partition", p.at.Partition, "first_offset", k.end, "last_offset", k.sourceStart-1)
	}

	fetcher, err := f.fetcherAt(ctx, lane{address: k.sourceLeader.address})
	if err != nil {
		f.fail(p, err)
		return
	}

	p.phase = streaming
	p.stream = &stream{
		partition:   p,
		sourceID:    p.mirror.Source.Topic,
		mirrorID:    p.mirror.ID,
		sourceEpoch: k.sourceLeader.epoch,
		sender:      f.senderTo(ctx, k.mirrorLeader.node),
		converter:   mirrorrules.NewConverter(k.end, k.sourceStart),
	}
	fetcher.add(p.stream)
}

// errOvertaken means that a mirror does not end where its stream does. That is no fault, since two
// copiers may run at once.
var errOvertaken = errors.New("the mirror ends at another offset")

// fail ends the partition's stream, and schedules its next check. The caller holds f.mu.
func (f *flow) fail(p *partition, err error) {
	p.endStream()
	defer f.wake.send()

	if !errors.Is(err, errOvertaken) {
		f.interruptions++
	}

	pauseMax := retryPauseMax
	switch {
	case errors.Is(err, errOvertaken):
		p.fault = nil
	case isObstacle(err):
		f.stop(p, err)
		pauseMax = stoppedPauseMax
	default:
		p.fault = err
		f.logRetry(p)
	}

	p.failures++
	pause := delay.Backoff(p.failures, retryPauseMin, pauseMax)
	p.due = f.cfg.Now().Add(pause)
}

func (f *flow) stop(p *partition, err error) {
	// The first checks come soon, because stale metadata can look like an obstacle.
	if !isObstacle(p.fault) {
		p.failures = 0
		f.cfg.Logger.Error("partition stopped", "topic", p.at.Topic, "partition", p.at.Partition, "error", err)
	}
	p.fault = err
	p.verified = false
}

// logRetry logs an error once a minute, however many partitions have it.
func (f *flow) logRetry(p *partition) {
	// A new partition or a failover takes a few attempts.
	if p.failures < 4 && (kerr.IsRetriable(p.fault) || errors.Is(p.fault, errNoLeader)) {
		return
	}

	if text := p.fault.Error(); f.mayLog(text) {
		f.cfg.Logger.Warn("failed to copy; retrying", "topic", p.at.Topic, "partition", p.at.Partition, "error", text)
	}
}

// mayLog reports true once a minute for each text. The caller holds f.mu.
func (f *flow) mayLog(text string) bool {
	const interval, textsMax = time.Minute, 1000

	now := f.cfg.Now()
	if last, ok := f.logged[text]; ok && now.Sub(last) < interval {
		return false
	}

	if len(f.logged) >= textsMax {
		clear(f.logged)
	}
	f.logged[text] = now
	return true
}

// recovered notes that a stream works. A successful check does not show that. The caller holds
// f.mu.
func (f *flow) recovered(p *partition) {
	if isObstacle(p.fault) {
		f.cfg.Logger.Info("partition resumed", "topic", p.at.Topic, "partition", p.at.Partition, "offset", p.end)
	}
	p.fault = nil
	p.failures = 0
}

// track makes the flow copy the mirrors among the topics that are not sealed, and no others. A new
// partition inherits a divergence from its stored checkpoint.
func (f *flow) track(topics []*topic, stored map[topicPartition]storedCheckpoint) {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer f.wake.send()

	tracked := make(map[topicPartition]*partition, len(f.partitions))
	for _, t := range topics {
		if t.mirror == nil || t.mirror.State != adminapi.MirrorCopying {
			continue
		}
		for _, at := range t.partitions() {
			p := f.partitions[at]
			if p == nil || p.mirror.ID != t.mirror.ID {
				p = newPartition(at, t.mirror, stored[at])
			}
			p.compacted = t.mayBeCompacted

			// Kafka before 3.1 fetches by name, so the stream may not notice another topic ID.
			if t.replaced && p.stream != nil {
				f.fail(p, t.err)
			}
			tracked[at] = p
		}
	}

	for at, p := range f.partitions {
		if tracked[at] != p {
			p.abandon()
		}
	}
	f.partitions = tracked
}

// adoptDivergences starts a partition afresh if its stored checkpoint has a divergence that is new
// to it. Another copier may have found it, or the checkpoints were unreadable when track ran.
func (f *flow) adoptDivergences(stored map[topicPartition]storedCheckpoint) {
	f.mu.Lock()
	defer f.mu.Unlock()

	for at, p := range f.partitions {
		diverged := batch.Offset(stored[at].Diverged)
		if diverged == 0 || diverged == p.storedDiverged || p.diverged > 0 {
			p.storedDiverged = diverged
			continue
		}

		// A check that is running does not know the divergence, so its result must not count.
		p.abandon()
		fresh := newPartition(at, p.mirror, stored[at])
		fresh.compacted = p.compacted
		f.partitions[at] = fresh
		f.wake.send()
	}
}

// endStaleStreams ends the streams of leaders that have a successor in ends. A Kafka broker that
// has lost its controller keeps responding to fetches, without new records or an error.
func (f *flow) endStaleStreams(ends positions) {
	f.mu.Lock()
	defer f.mu.Unlock()

	for at, end := range ends {
		p := f.partitions[at]
		if p == nil || p.stream == nil || end.Err != nil {
			continue
		}

		if p.stream.sourceEpoch < end.Value.epoch {
			p.verified = false
			f.fail(p, f.clusters.source.failed("fetch from", kerr.FencedLeaderEpoch))
		}
	}
}

// restart checks a partition again, because its mirror has lost the offsets from end on.
func (f *flow) restart(at topicPartition, end batch.Offset) {
	f.mu.Lock()
	defer f.mu.Unlock()

	p := f.partitions[at]
	if p == nil {
		return
	}
	f.cfg.Logger.Warn("mirror has lost its end; copying it again", "topic", at.Topic, "partition", at.Partition, "end", end, "previous_end", p.end)

	p.end = end
	p.verified = false
	if p.stream != nil {
		p.stream.rejected = true
		f.fail(p, errOvertaken)
	}
}

// snapshot is a copy of the flow's state.
type snapshot struct {
	partitions     map[topicPartition]partition
	serial         uint64
	interruptions  uint64
	bytes, records int64
}

func (f *flow) snapshot() snapshot {
	f.mu.Lock()
	defer f.mu.Unlock()

	s := snapshot{
		partitions:    make(map[topicPartition]partition, len(f.partitions)),
		serial:        f.serial,
		interruptions: f.interruptions,
		bytes:         f.bytes,
		records:       f.records,
	}
	for at, p := range f.partitions {
		s.partitions[at] = *p
	}
	return s
}

// all reports whether the partitions are tracked and meet a condition.
func (f *flow) all(partitions []topicPartition, condition func(*partition) bool) bool {
	f.mu.Lock()
	defer f.mu.Unlock()

	return !slices.ContainsFunc(partitions, func(at topicPartition) bool {
		p := f.partitions[at]
		return p == nil || !condition(p)
	})
}
