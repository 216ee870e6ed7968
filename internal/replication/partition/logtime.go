package partition

import (
	"encoding/binary"
	"time"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Producers and idempotency keys expire by age, and once they have, a retry is stored twice. A node
// whose wall clock jumps a week ahead must not cause that, and all replicas must agree on what has
// expired. So ages are measured in log time, which the leader writes into the log as clock entries.
//
// A clock entry precedes a batch whenever the latest one is an interval old, and a producer's time
// is that of the clock entry before its last batch. Between clock entries the leader adds monotonic
// time, counted at most from when it started serving. Log time therefore stops while there is no
// leader, and falls back to the latest clock entry on failover. Both only delay an expiry.
//
// An idle time can also be too long, by at most one interval. With a clock entry at second 0 and a
// batch at second 59, the producer looks idle for 70 s at second 70. idleBefore allows for that.

// maxClockInterval is the maximum age of the latest clock entry when a batch is proposed.
const maxClockInterval = 60 * time.Second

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
func (sm *stateMachine) logTime(now time.Time) int64 {
	applied := sm.table.Clock()
	if applied < 0 {
		return sm.pending.Clock()
	}
	return applied + sm.sinceClock(now).Milliseconds()
}

// mirrorClock is what sinceClock needs in a partition with idempotency keys.
type mirrorClock struct {
	// active follows keyrules.Settings.Mirror at the end of each turn.
	active bool
	// lastBatch is when this replica last accepted a mirrored batch.
	lastBatch time.Time
}

// sinceClock returns the log time that has passed since the latest applied clock entry.
//
// On a mirror that holds idempotency keys, that time ends with the last mirrored batch. An outage of
// the source would otherwise expire the keys that the resend after a forced promotion needs. A
// planned promotion shows that the source was only quiet, and its keys have aged in that time.
func (sm *stateMachine) sinceClock(now time.Time) time.Duration {
	if m := &sm.mirrorClock; m.active && sm.keys.Applied().Held() > 0 && !sm.settings.PlannedPromotion {
		return max(m.lastBatch.Sub(sm.clockApplied), 0)
	}
	return now.Sub(sm.clockApplied)
}

// followPromotion lets the log time of a promoted mirror continue from the value of sinceClock.
func (sm *stateMachine) followPromotion() {
	if mirror := sm.settings.Keys.Mirror; mirror != sm.mirrorClock.active {
		now := sm.raft.Now()
		sm.clockApplied = now.Add(-sm.sinceClock(now))
		sm.mirrorClock.active = mirror
	}
}

// stageClock stages a checksum and a clock entry if the latest clock entry is interval old. The
// caller must have current metadata.
func (sm *stateMachine) stageClock(now time.Time, interval time.Duration) {
	ms := sm.logTime(now)
	if ms < 0 {
		ms = max(now.UnixMilli(), 0) // a partition's first clock entry is wall time
	} else if ms-sm.pending.Clock() < interval.Milliseconds() {
		return
	}

	// A clock entry expires idempotency keys by the window in the log, so a change of the key
	// settings goes first.
	if sm.keys.Pending().Held() > 0 {
		sm.keys.StageSettings()
	}

	sm.stageChecksum()
	sm.stageCommand(clockCommand{ms})
}

// saveLogTime proposes a clock entry on a partition that gets no batches, so that the next restart
// or failover does not undo the aging of its producers. Each entry wakes all replicas, so they get
// rarer the longer a leader serves: about 20 in its first day, and 15 more in its first month. A
// change of leader then loses at most a fifth of that leader's time, plus the time between two calls.
func (sm *stateMachine) saveLogTime(now time.Time) {
	// On a full disk, at most one entry waits.
	if sm.raft.CheckReady() != nil || sm.host.MetadataStale() || sm.pending.Clock() != sm.table.Clock() {
		return
	}

	sm.stageClock(now, max(now.Sub(sm.servingSince)/5, maxClockInterval))
	sm.proposeStaged()
}

// idleBefore returns the log time up to which a producer has certainly been idle for idle. A
// producer's time is that of the clock entry before its last batch, which was up to one clock
// interval old. For batches of earlier leaders or settings that interval is unknown, so the maximum
// is assumed.
func (sm *stateMachine) idleBefore(now time.Time, idle time.Duration) int64 {
	newest := sm.logTime(now) - idle.Milliseconds()
	if old := newest - maxClockInterval.Milliseconds(); old < sm.inheritedClock {
		return old
	}
	return newest - sm.settings.clockInterval().Milliseconds()
}

// clockCommand sets the log time, in milliseconds.
type clockCommand struct{ ms int64 }

func decodeClock(payload []byte) (command, error) {
	ms, err := decodeNumber(payload)
	return clockCommand{ms}, err
}

func (clockCommand) kind() seglog.Kind { return seglog.KindClock }

func (c clockCommand) appendTo(dst []byte) []byte {
	return binary.BigEndian.AppendUint64(dst, uint64(c.ms))
}

func (c clockCommand) addToPending(sm *stateMachine) {
	sm.pending.SetClock(c.ms)
	if sm.keys != nil {
		sm.keys.Pending().Expire(sm.pending.Clock())
	}
}

func (c clockCommand) apply(sm *stateMachine, now time.Time) error {
	if sm.logTime(now)-c.ms > maxClockInterval.Milliseconds() { // a follower has counted through a failover
		sm.table.RewindArrivals()
	}

	sm.table.SetClock(c.ms)
	sm.keys.Applied().Expire(sm.table.Clock())
	sm.clockApplied = now

	// The entry is another leader's, whose clock interval is unknown; see idleBefore.
	if !sm.raft.Ready() {
		sm.inheritedClock = sm.table.Clock()
	}
	return nil
}
