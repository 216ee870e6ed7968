package coordinator

import (
	"math"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/sharegroup"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// clockCheckInterval is the time between checks for a wall clock step, in milliseconds.
const clockCheckInterval = 10_000

// shard holds the consumer groups of one partition of __consumer_offsets, as a
// coordination.Machine. Unless noted, its fields belong to the goroutine of the Shard.
type shard struct {
	// Safe for any goroutine. confirmed is closed when sweeping.refreshed is set.
	*coordination.Shard
	c         *Coordinator
	confirmed chan struct{}

	groups     *consumer.Groups
	shares     *sharegroup.Groups // on the store of groups
	view       *metadata.View     // of the last BeforeRequest
	sweeping   sweeping
	adoption   adoption
	expiryDue  store.Time // when the next round of offset expiry is due
	clockCheck store.Time // when the next check for a wall clock step is due

	joining          joining
	transactionCheck store.Time // when the next check of the open transactions is due
}

func (c *Coordinator) newShard(s *coordination.Shard) *shard {
	groups := c.newGroups()
	return &shard{
		Shard: s, c: c, confirmed: make(chan struct{}), groups: groups, shares: c.newShares(groups.Store),
		joining: joining{byProducer: map[batch.ProducerID][]*join{}},
	}
}

func (s *shard) now() store.Time { return store.Time(s.Now()) }

// Replay implements coordination.Machine.
func (s *shard) Replay(r coordination.Record) error {
	if sharegroup.IsRecord(store.Record(r)) {
		return s.shares.Replay(store.Record(r))
	}
	return s.groups.Replay(store.Record(r))
}

// FinishReplay implements coordination.Machine.
func (s *shard) FinishReplay(now coordination.Time) {
	s.groups.FinishReplay(store.Time(now))
	s.shares.FinishReplay(store.Time(now))
	s.sweeping.due = store.Time(now)
	s.scheduleExpiry()
	s.awaitOrigins()
	s.logMove("coordinator loaded consumer groups")
}

// Unload implements coordination.Machine.
func (s *shard) Unload(deposed bool) {
	if deposed {
		s.logMove("coordinator unloaded consumer groups")
	}
}

// TakeRecords implements coordination.Machine.
func (s *shard) TakeRecords() []coordination.Record {
	s.holdEvents()
	s.logRejections()
	taken := s.groups.TakeRecords()
	records := make([]coordination.Record, len(taken))
	for i, r := range taken {
		records[i] = coordination.Record(r)
	}
	return records
}

func (s *shard) logRejections() {
	for _, r := range s.groups.TakeRejections() {
		s.c.limitLog.Write(s.c.events, coordination.MonotonicNow(), r.Event,
			"partition", s.Index(), "largest_group", loglimit.Text(r.LargestGroup))
	}
}

// LiveRecords implements coordination.Machine.
func (s *shard) LiveRecords(from string, record func(coordination.Record) bool) string {
	return s.groups.LiveRecords(from, func(r store.Record) bool { return record(coordination.Record(r)) })
}

// Bytes implements coordination.Machine.
func (s *shard) Bytes() int64 { return s.groups.Bytes() }

// Deadline implements coordination.Machine.
func (s *shard) Deadline() coordination.Time {
	due := min(s.sweeping.due, s.expiryDue, s.clockCheck, s.transactionCheck)
	if at := s.groups.Deadline(); at != 0 {
		due = min(due, at)
	}
	return coordination.Time(max(due, 1))
}

// Advance implements coordination.Machine.
func (s *shard) Advance(at coordination.Time) {
	now := store.Time(at)
	s.groups.Advance(now)
	if s.sweeping.due <= now {
		s.sweep()
		s.warnOfLimit()
	}
	if s.expiryDue <= now {
		s.askCutoff()
	}
	if s.transactionCheck <= now {
		s.checkTransactions(now)
	}
	if s.clockCheck <= now {
		s.BeforeRequest() // an adoption may be due on a shard that gets no requests
		s.groups.CorrectTimestamps(now)
		s.clockCheck = now + clockCheckInterval
	}
}

// workersMax limits the steps of tasks that run at once on a node.
const workersMax = 2

// AfterFlush implements coordination.Machine. It runs the new tasks of the shard's groups, each on
// its own goroutine. consumer.Groups limits their number.
func (s *shard) AfterFlush() {
	for _, task := range s.groups.TakeTasks() {
		s.Go(func() { s.runTask(task) })
	}
}

// runTask waits for its turn before each step, so that a slow regex cannot hold up other tasks.
func (s *shard) runTask(task consumer.Task) {
	for done := false; !done; {
		select {
		case s.c.workers <- struct{}{}:
		case <-s.Context().Done():
			return
		}
		done = task.Step()
		<-s.c.workers
	}
	s.Post(func(now coordination.Time) { s.groups.Finish(store.Time(now), task) })
}

type cutoffResult struct {
	now, cutoff time.Time
	err         error
}

// scheduleExpiry sets the time of the next round.
func (s *shard) scheduleExpiry() {
	s.expiryDue = s.now() + store.Time(s.c.config.Offsets.ExpiryInterval())
}

// askCutoff starts a round of offset expiry, unless there is nothing that could expire or no space
// for tombstones. It asks the node for a new cutoff, outside the shard's goroutine. One round runs
// at a time.
func (s *shard) askCutoff() {
	if s.groups.Len() == 0 || s.c.shards.DiskFull() {
		s.scheduleExpiry()
		return
	}
	s.expiryDue = math.MaxInt64
	s.Go(func() {
		now, cutoff, err := s.c.node.OffsetExpiryCutoff(s.Context())
		s.Post(func(coordination.Time) { s.expire(cutoffResult{now, cutoff, err}) })
	})
}

// expire ends a round.
func (s *shard) expire(result cutoffResult) {
	s.scheduleExpiry()
	if result.err != nil {
		s.c.log.Debug("offset expiry postponed", "partition", s.Index(), "error", result.err)
		return
	}

	s.BeforeRequest() // for the current topics, which the node has confirmed for the cutoff
	horizon := store.Horizon{
		Now:       store.Timestamp(result.now.UnixMilli()),
		Cutoff:    store.Timestamp(result.cutoff.UnixMilli()),
		Unlimited: result.now.Sub(result.cutoff) == math.MaxInt64,

		// No consumer could commit while the cluster was only a backup, or the topic a mirror.
		Keeps: func(topic string) bool {
			return s.view.RestoredAfter(result.cutoff.UnixMilli()) || viewTopics{s.view}.wasMirrorAfter(topic, result.cutoff)
		},
	}
	s.shares.ExpireOrigins(s.now(), horizon)
	s.groups.Expire(s.now(), horizon)
}
