package partition

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// maxClockInterval is the maximum age of the latest clock entry when a batch is proposed.
	maxClockInterval = 60 * time.Second
	// evictionDivisor sets the fraction of the producer limit that is evicted at once, because
	// finding the least recently used producers scans all of them.
	evictionDivisor = 64
)

// clockInterval returns the age at which the next batch gets a new clock entry. Idle times are
// wrong by up to that much, so it is short when producers expire quickly.
func (s *Settings) clockInterval() time.Duration {
	soonest := min(s.ProducerExpiration, s.ProducerEvictionMinAge)
	return max(min(maxClockInterval, soonest/4), time.Millisecond)
}

// logTime returns the partition's time in milliseconds: the latest applied clock entry plus the
// monotonic time since this leader applied it. Time before this replica became leader does not
// count, because an earlier leader, such as one with a younger process, may have counted less and
// accepted batches under the same clock entry. Until a clock entry is applied, it returns the
// proposed one, or -1.
func (p *stateMachine) logTime(now time.Time) int64 {
	applied := p.table.Clock()
	if applied < 0 {
		return p.pending.Clock()
	}
	return applied + now.Sub(p.clockApplied).Milliseconds()
}

// stageClock stages a checksum and a clock entry if the latest clock entry is interval old. A
// partition's first clock entry is wall time.
//
// A clock entry expires idempotency keys by the window in the log, so a change of the key settings
// goes first. The caller must have current metadata.
func (p *stateMachine) stageClock(now time.Time, interval time.Duration) {
	ms := p.logTime(now)
	if ms < 0 {
		ms = max(now.UnixMilli(), 0)
	} else if ms-p.pending.Clock() < interval.Milliseconds() {
		return
	}
	if p.pendingKeys().Held() > 0 {
		p.stageKeySettings()
	}
	p.stageChecksum()
	p.stageCommand(binary.BigEndian.AppendUint64(nil, uint64(ms)), command{kind: seglog.KindClock, clock: ms})
}

// idleBefore returns the log time up to which a producer has certainly been idle for idle. A
// producer's time is that of the clock entry before its last batch, which was up to one clock
// interval old. For batches of earlier leaders or settings that interval is unknown, so the maximum
// is assumed.
func (p *stateMachine) idleBefore(now time.Time, idle time.Duration) int64 {
	newest := p.logTime(now) - idle.Milliseconds()
	if old := newest - maxClockInterval.Milliseconds(); old < p.inheritedClock {
		return old
	}
	return newest - p.settings.clockInterval().Milliseconds()
}

// expire removes all producers that have been idle for the expiration time.
func (p *stateMachine) expire(now time.Time) {
	p.priorWindows.Expire(now)
	p.removeIdle(now, seglog.KindExpire, max(p.settings.ProducerExpiration, p.host.ProducerExpirationMin()), p.pending.Producers())
}

// evict removes up to most producers that have been idle for both idle and the minimum eviction
// age.
func (p *stateMachine) evict(now time.Time, idle time.Duration, most int) {
	p.removeIdle(now, seglog.KindEvict, max(idle, p.settings.ProducerEvictionMinAge), most)
}

// removeIdle proposes one expire or evict entry at a time. Each scans all producers, and the loop
// has other work in between.
func (p *stateMachine) removeIdle(now time.Time, kind seglog.Kind, idle time.Duration, most int) {
	if p.raft.CheckReady() != nil || p.host.MetadataStale() {
		return
	}
	list := p.pending.Idle(p.idleBefore(now, idle), most)
	if len(list) == 0 {
		return
	}
	c := command{kind: kind, remove: list}
	if rest := most - len(list); len(list) == dedupe.MaxExpiredPerEntry && rest > 0 {
		c.applied = func() {
			p.raft.Defer(func(now time.Time) { p.removeIdle(now, kind, idle, rest) })
		}
	}
	p.stageCommand(dedupe.AppendExpired(nil, list), c)
	p.proposeStaged()
}

// admitProducer makes room for one more producer, or returns ErrTooManyProducers. At the
// partition's limit it stages an evict entry ahead of the batch in the same proposal. Failing is
// cheap, because the pending state caches the oldest producer's time.
func (p *stateMachine) admitProducer(now time.Time) error {
	if over := p.pending.Producers() - p.settings.ProducersMax; over >= 0 {
		most := min(over+max(p.settings.ProducersMax/evictionDivisor, 1), dedupe.MaxExpiredPerEntry)
		list := p.pending.Idle(p.idleBefore(now, p.settings.ProducerEvictionMinAge), most)
		if len(list) > 0 {
			p.stageCommand(dedupe.AppendExpired(nil, list), command{kind: seglog.KindEvict, remove: list})
			p.syncProducerCount()
		}
		if len(list) <= over {
			return p.producerLimitError(now)
		}
	}
	if !p.host.ReserveProducer() {
		return fmt.Errorf("%w: node is at producer.id.max.per.node; new producers are accepted once the least recently used "+
			"have been idle for %v (producer.id.eviction.min.age.ms)", ErrTooManyProducers, p.settings.ProducerEvictionMinAge)
	}
	p.counted++
	return nil
}

// producerLimitError describes the partition's limit and when an eviction becomes possible.
func (p *stateMachine) producerLimitError(now time.Time) error {
	wait := min(p.pending.OldestClock(), p.logTime(now)) - p.idleBefore(now, p.settings.ProducerEvictionMinAge)
	return fmt.Errorf("%w: partition is at producer.id.max.per.partition (%d); the least "+
		"recently used can be evicted in %v at the earliest", ErrTooManyProducers, p.settings.ProducersMax, max(time.Duration(wait)*time.Millisecond, 0))
}

// syncProducerCount updates the node's producer count from the pending state.
func (p *stateMachine) syncProducerCount() {
	if n := p.pending.Producers() - p.counted; n != 0 {
		p.host.CountProducers(n)
		p.counted += n
	}
}

// clearProducerCount subtracts the partition's producers from the node's count.
func (p *stateMachine) clearProducerCount() {
	p.host.CountProducers(-p.counted)
	p.counted = 0
}

// oldestUse returns when the least recently used producer was last used, as of the last scan. It
// returns the zero time if no producer can be evicted.
func (p *stateMachine) oldestUse() time.Time {
	if p.table.Producers() == 0 || p.raft.Offline() != nil {
		return time.Time{}
	}
	age := p.table.Clock() - p.pending.OldestClock()
	return p.clockApplied.Add(-time.Duration(age) * time.Millisecond)
}
