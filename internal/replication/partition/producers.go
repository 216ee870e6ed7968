package partition

import (
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// evictionDivisor sets the fraction of the producer limit that is evicted at once, because finding
// the least recently used producers scans all of them.
const evictionDivisor = 64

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
	list, more := p.idleProducers(now, idle, most)
	if len(list) == 0 {
		return
	}
	c := removeProducersCommand{reason: kind, list: list}
	if rest := most - len(list); more && rest > 0 {
		c.then = func(now time.Time) { p.removeIdle(now, kind, idle, rest) }
	}
	p.stageCommand(c)
	p.proposeStaged()
}

// idleProducers returns up to most of the producers that have been idle that long and have no open
// transaction, least recently used first. more means that one entry may not hold them all.
func (p *stateMachine) idleProducers(now time.Time, idle time.Duration, most int) (list []dedupe.ExpiredProducer, more bool) {
	list = p.pending.Idle(p.idleBefore(now, idle), most+p.txns.pending.Len())
	more = len(list) == dedupe.MaxExpiredPerEntry
	list = slices.DeleteFunc(list, func(e dedupe.ExpiredProducer) bool {
		_, open := p.txns.pending.Find(e.ID)
		return open
	})
	return list[:min(len(list), max(most, 0))], more
}

// admitProducer makes room for one more producer, or returns ErrTooManyProducers. At the
// partition's limit it stages an evict entry ahead of the batch in the same proposal. Failing is
// cheap, because the pending state caches the oldest producer's time.
func (p *stateMachine) admitProducer(now time.Time) error {
	if over := p.pending.Producers() - p.settings.ProducersMax; over >= 0 {
		most := min(over+max(p.settings.ProducersMax/evictionDivisor, 1), dedupe.MaxExpiredPerEntry)
		list, _ := p.idleProducers(now, p.settings.ProducerEvictionMinAge, most)
		if len(list) > 0 {
			p.stageCommand(removeProducersCommand{reason: seglog.KindEvict, list: list})
			p.syncProducerCount()
		}
		if len(list) <= over {
			return p.producerLimitError(now)
		}
	}
	if !p.host.ReserveProducer() {
		err := fmt.Errorf("%w: node is at producer.id.max.per.node; new producers are accepted once the least recently used "+
			"have been idle for %v (producer.id.eviction.min.age.ms)", ErrTooManyProducers, p.settings.ProducerEvictionMinAge)
		return &localError{err, raftgroup.ProducerLimit}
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

// removeProducersCommand expires or evicts producers. The two differ only in the metric that counts
// them.
type removeProducersCommand struct {
	reason seglog.Kind // KindExpire or KindEvict
	list   []dedupe.ExpiredProducer
	// then, if not nil, runs on the proposer in the turn after the entry is applied.
	then func(now time.Time)
}

func decodeExpire(payload []byte) (command, error) {
	list, err := dedupe.ParseExpired(payload)
	return removeProducersCommand{reason: seglog.KindExpire, list: list}, err
}

func decodeEvict(payload []byte) (command, error) {
	list, err := dedupe.ParseExpired(payload)
	return removeProducersCommand{reason: seglog.KindEvict, list: list}, err
}

func (c removeProducersCommand) kind() seglog.Kind { return c.reason }

func (c removeProducersCommand) appendTo(dst []byte) []byte { return dedupe.AppendExpired(dst, c.list) }

func (c removeProducersCommand) track(p *stateMachine) { p.pending.Expire(c.list) }

func (c removeProducersCommand) apply(p *stateMachine, _ time.Time) error {
	p.table.Expire(c.list)
	p.priorWindows.ProducersRemoved(c.list)
	return nil
}

func (c removeProducersCommand) applied(p *stateMachine, leads bool) {
	p.host.ProducersRemoved(len(c.list), c.reason == seglog.KindEvict)
	if leads {
		p.pending.ExpireApplied(c.list)
	}
	if c.then != nil {
		p.raft.Defer(c.then)
	}
}

// raiseWatermarksCommand records that any unknown producer may have written before. No leader
// proposes it: package raftlog appends it to a log that may have lost batches.
type raiseWatermarksCommand struct{}

func decodeRaiseWatermarks(payload []byte) (command, error) {
	if len(payload) != 0 {
		return nil, errPayload
	}
	return raiseWatermarksCommand{}, nil
}

func (raiseWatermarksCommand) kind() seglog.Kind { return seglog.KindRaiseWatermarks }

func (raiseWatermarksCommand) appendTo(dst []byte) []byte { return dst }

func (raiseWatermarksCommand) track(*stateMachine) {}

func (raiseWatermarksCommand) apply(p *stateMachine, _ time.Time) error {
	p.table.RaiseAllWatermarks()
	// The loss may have replaced the state, which the checksums before it then do not describe.
	p.comparison = Comparison{}
	p.raft.SetDiverged(false)
	return nil
}
