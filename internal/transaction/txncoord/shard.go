package txncoord

import (
	"encoding/hex"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/transaction/txnrules"
)

const (
	// The limits of the time between two checks for expired IDs, which is otherwise the expiration.
	expiryIntervalMin, expiryIntervalMax = time.Second, 10 * time.Minute
	// clockRetryInterval is the wait after a failed attempt to read the other nodes' clocks.
	clockRetryInterval = time.Second
)

// shard is the coordination.Machine of one partition. Apart from stats, its state belongs to the
// shard's goroutine.
type shard struct {
	*coordination.Shard
	c     *Coordinator
	rules *txnrules.Machine
	stats atomic.Pointer[txnrules.Stats] // never nil once loaded

	expiryDue coordination.Time // 0 while the node is asked for a cutoff
}

func (c *Coordinator) newShard(s *coordination.Shard) *shard {
	rules := txnrules.New(txnrules.Env{
		Partition:    s.Index(),
		Term:         s.Term(),
		PreviousTerm: c.noteLoad(s.Index(), s.Term()),
		Settings:     c.settings,
		Random:       c.random,
		WallClock:    func() txnrules.Timestamp { return txnrules.Timestamp(c.config.Node.ClusterTime().UnixMilli()) },
		Accepted:     func() txn.Connection { return txn.Connection(c.accepted.Load()) },
	})
	return &shard{Shard: s, c: c, rules: rules}
}

// Replay implements coordination.Machine.
func (s *shard) Replay(r coordination.Record) error { return s.rules.Replay(txnrules.Record(r)) }

// FinishReplay implements coordination.Machine.
func (s *shard) FinishReplay(now coordination.Time) {
	s.rules.FinishReplay(txnrules.Time(now))
	s.scheduleExpiry(now)

	// Coordinator.Stats reads the stats as soon as the shard counts as loaded.
	s.AfterFlush()
	s.logMove("coordinator loaded transactional IDs")

	// The recorded ages of transactions lack the time for which they had no coordinator.
	if s.rules.Stats().Ongoing > 0 {
		s.Go(s.countDowntime)
	}
}

// countDowntime tells the rules what time the cluster's clocks have reached. It runs on a goroutine
// of its own.
func (s *shard) countDowntime() {
	for {
		reached, err := s.c.config.Node.ReachedTime(s.Context())
		if err == nil {
			s.Post(func(now coordination.Time) {
				s.rules.CountDowntime(txnrules.Time(now), txnrules.Timestamp(reached.UnixMilli()))
			})
			return
		}

		if !s.Sleep(clockRetryInterval) {
			return
		}
	}
}

// Unload implements coordination.Machine.
func (s *shard) Unload(deposed bool) {
	if deposed {
		s.logMove("coordinator unloaded transactional IDs")
	}
}

// logMove leaves out empty partitions, since most of them are in a small cluster.
func (s *shard) logMove(message string) {
	if stats := s.rules.Stats(); stats.IDs > 0 {
		s.c.config.Log.Info(message, "topic", metadata.TransactionsTopic, "partition", s.Index(),
			"transactional_ids", stats.IDs, "ongoing", stats.Ongoing, "ending", stats.Ending)
	}
}

// TakeRecords implements coordination.Machine.
func (s *shard) TakeRecords() []coordination.Record {
	var records []coordination.Record
	for _, r := range s.rules.TakeRecords() {
		records = append(records, coordination.Record(r))
	}

	// No marker may leave before its decision is committed, or the next coordinator could decide
	// otherwise.
	effects := s.rules.TakeEffects()
	if len(effects.Markers) > 0 || len(effects.Decisions) > 0 || len(effects.Reached) > 0 {
		s.AfterCommit(func() { s.carryOut(effects) })
	}
	return records
}

func (s *shard) carryOut(effects txnrules.Effects) {
	for _, d := range effects.Markers {
		s.writeMarker(d)
	}
	for _, d := range effects.Decisions {
		s.c.count(d)
	}

	s.c.evictions.Add(int64(effects.Evictions))
	for _, reached := range effects.Reached {
		s.c.limitLog.Write(s.c.config.Log, coordination.MonotonicNow(), reached, "partition", s.Index())
	}
}

// LiveRecords implements coordination.Machine.
func (s *shard) LiveRecords(from string, record func(coordination.Record) bool) string {
	return s.rules.LiveRecords(from, func(r txnrules.Record) bool { return record(coordination.Record(r)) })
}

// Bytes implements coordination.Machine.
func (s *shard) Bytes() int64 { return s.rules.Bytes() }

// Deadline implements coordination.Machine.
func (s *shard) Deadline() coordination.Time {
	due := coordination.Time(s.rules.Deadline())

	mayExpire := s.expiryDue != 0 && s.rules.Stats().IDs > 0
	if mayExpire && (due == 0 || s.expiryDue < due) {
		return s.expiryDue
	}
	return due
}

// Advance implements coordination.Machine.
func (s *shard) Advance(now coordination.Time) {
	s.rules.Advance(txnrules.Time(now))
	if s.expiryDue != 0 && s.expiryDue <= now {
		s.expire(now)
	}
}

// BeforeRequest implements coordination.Machine.
func (s *shard) BeforeRequest() {}

// AfterFlush implements coordination.Machine.
func (s *shard) AfterFlush() {
	stats := s.rules.Stats()
	s.stats.Store(&stats)
}

func (s *shard) writeMarker(d txnrules.Delivery) {
	s.c.config.WriteMarker(d.Participant, d.Marker, func(err error) {
		s.Post(func(now coordination.Time) {
			s.rules.MarkerDone(txnrules.Time(now), d, err)
			if err != nil {
				s.noteFailure(d, err)
			}
		})
	})
}

// noteFailure logs markers that keep failing, because consumers and the producer wait for them.
func (s *shard) noteFailure(d txnrules.Delivery, err error) {
	// Markers fail for a moment in every failover of a participant.
	if s.rules.Stats().Stalled == 0 {
		return
	}
	suppressed, ok := s.c.markerLines.Allow(coordination.MonotonicNow())
	if !ok {
		return
	}

	name := hex.EncodeToString(d.Participant.Topic[:])
	if topic, known := s.c.config.Node.Topics().ByID(d.Participant.Topic); known {
		name = topic.Name
	}
	s.c.config.Log.Warn("failed to write transaction marker; retrying",
		"topic", name, "partition", d.Participant.Partition, "producer_id", int64(d.Marker.ProducerID),
		"commit", d.Marker.Commit, "error", err, "suppressed", suppressed)
}

// count notes a committed decision.
func (c *Coordinator) count(d txnrules.Decision) {
	switch d.Verdict {
	case txnrules.Committed:
		c.commits.Add(1)

	case txnrules.Aborted:
		c.aborts.Add(1)
		if !d.Fenced {
			return
		}
		if suppressed, ok := c.fenceLines.Allow(coordination.MonotonicNow()); ok {
			c.config.Log.Info("transaction aborted by a new producer or an operator",
				"transactional_id", d.TransactionalID, "producer_id", int64(d.Pair.ID),
				"epoch", int(d.Pair.Epoch), "suppressed", suppressed)
		}

	case txnrules.TimedOut:
		c.timeouts.Add(1)
		if suppressed, ok := c.timeoutLines.Allow(coordination.MonotonicNow()); ok {
			c.config.Log.Warn("transaction timed out and was aborted",
				"transactional_id", d.TransactionalID, "producer_id", int64(d.Pair.ID),
				"epoch", int(d.Pair.Epoch), "timeout", d.Timeout, "suppressed", suppressed)
		}
	}
}

func (s *shard) scheduleExpiry(now coordination.Time) {
	interval := min(max(s.c.config.IDExpiration, expiryIntervalMin), expiryIntervalMax)
	s.expiryDue = now + coordination.Time(interval.Milliseconds())
}

// expire asks the node for a cutoff, unless nothing could expire or there is no space for
// tombstones.
func (s *shard) expire(now coordination.Time) {
	expiration := s.c.config.IDExpiration
	if s.c.runtime.DiskFull() || len(s.rules.Idle(txnrules.Time(now), expiration)) == 0 {
		s.scheduleExpiry(now)
		return
	}

	// This node's clock and settings may be wrong, so the cutoff comes from the other nodes too.
	// The shard serves requests while they are asked.
	s.expiryDue = 0
	s.Go(func() {
		cutoff, err := s.c.config.Node.TransactionExpiryCutoff(s.Context())
		s.Post(func(now coordination.Time) {
			s.scheduleExpiry(now)
			if err != nil {
				s.c.config.Log.Debug("expiry of transactional IDs postponed", "partition", s.Index(), "error", err)
				return
			}
			s.rules.Expire(txnrules.Time(now), expiration, txnrules.Timestamp(cutoff.UnixMilli()))
		})
	})
}
