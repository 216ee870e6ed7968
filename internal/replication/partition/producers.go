package partition

import (
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// evictionDivisor sets the fraction of the producer limit that is evicted at once, because finding
// the least recently used producers scans all of them.
const evictionDivisor = 64

// expire removes all producers that have been idle for the expiration time.
func (sm *stateMachine) expire(now time.Time) {
	sm.priorWindows.Expire(now)

	idle := max(sm.settings.ProducerExpiration, sm.host.ProducerExpirationMin())
	sm.removeIdle(now, seglog.KindExpire, idle, sm.pending.Producers())

	if sm.pending.Producers() > 0 {
		sm.saveLogTime(now)
	}
}

// evict removes up to most producers that have been idle for both idle and the minimum eviction
// age.
func (sm *stateMachine) evict(now time.Time, idle time.Duration, most int) {
	sm.removeIdle(now, seglog.KindEvict, max(idle, sm.settings.ProducerEvictionMinAge), most)
}

// removeIdle proposes one expire or evict entry at a time. Each scans all producers, and the loop
// has other work in between.
func (sm *stateMachine) removeIdle(now time.Time, kind seglog.Kind, idle time.Duration, most int) {
	if sm.raft.CheckReady() != nil || sm.host.MetadataStale() {
		return
	}

	list, more := sm.idleProducers(now, idle, most)
	if len(list) == 0 {
		return
	}

	c := removeProducersCommand{reason: kind, list: list}
	if rest := most - len(list); more && rest > 0 {
		c.then = func(now time.Time) { sm.removeIdle(now, kind, idle, rest) }
	}
	sm.stageCommand(c)
	sm.proposeStaged()
}

// idleProducers returns up to most of the producers that have been idle that long and have no open
// transaction, least recently used first. more means that one entry may not hold them all.
func (sm *stateMachine) idleProducers(
	now time.Time, idle time.Duration, most int,
) (list []dedupe.ExpiredProducer, more bool) {
	list = sm.pending.Idle(sm.idleBefore(now, idle), most+sm.txns.pending.Len())
	more = len(list) == dedupe.MaxExpiredPerEntry

	list = slices.DeleteFunc(list, func(e dedupe.ExpiredProducer) bool {
		_, open := sm.txns.pending.Find(e.ID)
		return open
	})
	return list[:min(len(list), max(most, 0))], more
}

// admitProducer makes room for one more producer, or returns ErrTooManyProducers. Failing is cheap,
// because the pending state caches the oldest producer's time.
func (sm *stateMachine) admitProducer(now time.Time) error {
	// At the partition's limit, an evict entry goes ahead of the batch in the same proposal.
	if over := sm.pending.Producers() - sm.settings.ProducersMax; over >= 0 {
		most := min(over+max(sm.settings.ProducersMax/evictionDivisor, 1), dedupe.MaxExpiredPerEntry)
		list, _ := sm.idleProducers(now, sm.settings.ProducerEvictionMinAge, most)
		if len(list) > 0 {
			sm.stageCommand(removeProducersCommand{reason: seglog.KindEvict, list: list})
			sm.syncProducerCount() // so that the node's limit below counts the eviction
		}
		if len(list) <= over {
			return sm.producerLimitError(now)
		}
	}

	if !sm.host.ReserveProducer() {
		err := fmt.Errorf("%w: node is at producer.id.max.per.node; new producers are accepted once the least "+
			"recently used have been idle for %v (producer.id.eviction.min.age.ms); %s",
			ErrTooManyProducers, sm.settings.ProducerEvictionMinAge, sharedlimit.Producers.Remedy)
		return &raftgroup.LocalError{Err: err, Condition: raftgroup.ProducerLimit}
	}
	sm.counted++
	return nil
}

// producerLimitError describes the partition's limit and when an eviction becomes possible.
func (sm *stateMachine) producerLimitError(now time.Time) error {
	wait := min(sm.pending.OldestClock(), sm.logTime(now)) - sm.idleBefore(now, sm.settings.ProducerEvictionMinAge)
	return fmt.Errorf("%w: partition is at producer.id.max.per.partition (%d); the least "+
		"recently used can be evicted in %v at the earliest",
		ErrTooManyProducers, sm.settings.ProducersMax, max(time.Duration(wait)*time.Millisecond, 0))
}

// syncProducerCount updates the node's producer count from the pending state.
func (sm *stateMachine) syncProducerCount() {
	if n := sm.pending.Producers() - sm.counted; n != 0 {
		sm.host.CountProducers(n)
		sm.counted += n
	}
}

// clearProducerCount subtracts the partition's producers from the node's count.
func (sm *stateMachine) clearProducerCount() {
	sm.host.CountProducers(-sm.counted)
	sm.counted = 0
}

// oldestUse returns when the least recently used producer was last used, as of the last scan. It
// returns the zero time if no producer can be evicted.
func (sm *stateMachine) oldestUse() time.Time {
	if sm.table.Producers() == 0 || sm.raft.Offline() != nil {
		return time.Time{}
	}
	age := sm.table.Clock() - sm.pending.OldestClock()
	return sm.clockApplied.Add(-time.Duration(age) * time.Millisecond)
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

func (c removeProducersCommand) addToPending(sm *stateMachine) { sm.pending.Expire(c.list) }

func (c removeProducersCommand) apply(sm *stateMachine, _ time.Time) error {
	sm.table.Expire(c.list)
	sm.priorWindows.ProducersRemoved(c.list)
	return nil
}

func (c removeProducersCommand) applied(sm *stateMachine, leads bool) {
	sm.host.ProducersRemoved(len(c.list), c.reason == seglog.KindEvict)
	if leads {
		sm.pending.ExpireApplied(c.list)
	}
	if c.then != nil {
		sm.raft.Defer(c.then)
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

func (raiseWatermarksCommand) addToPending(*stateMachine) {}

func (raiseWatermarksCommand) apply(sm *stateMachine, _ time.Time) error {
	sm.table.RaiseAllWatermarks()
	// The loss may have replaced the state, which the checksums before it then do not describe.
	sm.checksumComparison = ChecksumComparison{}
	sm.raft.SetDiverged(false)
	return nil
}
