package sim

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// Swarm is the configuration drawn from a seed: the cluster, its load and its faults. Each kind of
// fault is absent in about half of the seeds, so that no fault hides another.
type Swarm struct {
	Nodes, Partitions, Replicas, MinInSync int
	// Founders is the number of nodes that found a cluster whose replicas move; the others join. With
	// 0 they never move. FewestReplicas is the lowest replication factor of a move.
	Founders, FewestReplicas int
	// Mean times between reassignments of partitions and of the metadata group, decommissions,
	// rebuilds of intact replicas, emptied disks and returns of retired disks. 0 disables each.
	Move, MoveMetadata, Decommission, Rebuild, Wipe, Return time.Duration
	// Strike is how many of 1,000 steps of moves and repairs get a fault, and SlowRounds how many
	// steps of a move take seconds.
	Strike, SlowRounds int
	// Safety is the length of the phase with faults.
	Safety time.Duration

	// Latency is the maximum delay of messages and requests. Loss, Duplicate and Reorder are per
	// 1,000 Raft messages.
	Latency                  time.Duration
	Loss, Duplicate, Reorder int

	// Mean times between two faults of a kind in the whole cluster. 0 disables the fault.
	// process crash, power loss of one machine, of all machines
	Crash, Power, Blackout time.Duration
	Pause, Cut, Reset      time.Duration // process pause, network partition, connection reset
	Full, SyncFailure      time.Duration // full disk, failed fsync
	Hang                   time.Duration // stalled disk
	Rot                    time.Duration // corrupt byte on a node that is down
	Depose                 time.Duration // leader is deposed and soon leads again
	ClockJump, Transfer    time.Duration
	Stop                   time.Duration // clean shutdown
	Leap                   time.Duration // time skip while a machine is down
	Rest                   time.Duration // all clients idle until producers may expire
	Lull                   time.Duration // all clients idle until the Raft groups sleep
	MaxDowntime            time.Duration // longest that a node is down, paused or partitioned
	Unsynced               int           // percentage of unsynced data that survives a power loss

	// Maximum scheduling delays of a loop turn, a flush and a background job.
	Turn, Flush, Job time.Duration

	// WALBytes bounds the size of the write-ahead log, which each start draws anew; 0 disables it.
	// WALFaults scales the faults that are aimed at its writes, checkpoints and replays.
	WALBytes  int64
	WALFaults int
	// FlushFaults is how many of 1,000 calls of the flushers fail, or are the first to find no space.
	FlushFaults int
	// DirectBytes, if not 0, is the size from which a write of a segment may be direct.
	DirectBytes int64

	// FreeUnitBytes, if not 0, is the step in which removed files are freed. Interrupt is the mean time
	// between the faults that are aimed at such a step.
	FreeUnitBytes int64
	Interrupt     time.Duration

	// BacklogBytes limits the appends that a node has received and not written.
	BacklogBytes int64
	// RoundBytes, if not 0, is the size of a round of catch-up and of a step of large flushes, so that
	// a small log takes several.
	RoundBytes int

	SegmentBytes   int64
	SegmentEntries int
	// mean intervals of retention, expiry and DeleteRecords
	Retain, Expire, Delete time.Duration
	Settings               partition.Settings
	Producers, Anonymous   int // idempotent and other producers per partition
	// rules version that the last partition switches to, or 0
	Rules                           uint16
	Upgrade                         time.Duration // node n may use the newest rules from n times this on; 0 for a new cluster
	Wrap                            bool          // producers start just below the sequence wrap
	Untimed                         bool          // batches have a uselessTimestamp, and only the retention time deletes them
	Think                           time.Duration // mean time between two actions of a client
	RequestTimeout, DeliveryTimeout time.Duration

	// With Settings.Compaction: the mean intervals of the leaders' checks, of consumers that read a
	// whole partition, and of pauses of a cleaner.
	Compact, Restore, SlowCleaner time.Duration
	PassStep                      time.Duration // maximum delay of a step of a pass
	PassFaults                    int           // how many of 1,000 steps of passes get a fault
	Keys                          int64         // in use at a time

	// Resend is how many of 1,000 batches, and of the records of the others, repeat earlier messages.
	// With 0 the partitions have no idempotency keys; otherwise they begin with Settings.Keys.
	Resend      int
	Reconfigure time.Duration // mean time between changes of the key settings
	KeyFaults   int           // scales the faults that are aimed at keys frames, flushes and merges
	KeyMemory   int64         // dedup.memory.bytes
	CountFrom   time.Duration // node n writes counts of records to the log from n times this on
	HashFrom    time.Duration // the same for keyed checksums and digests, in addition to CountFrom

	// Race is how many of 1,000 batches are also sent to another partition at once. With 0 the topic
	// never has topic scope, dedup.conflict=dead-letter or headers in another case.
	Race            int
	LatePartitions  int           // how many of the Partitions are added under load
	CallFaults      int           // how many of 1,000 queries and replies are lost, late, repeated or misdirected
	RoundFaults     int           // how many of 1,000 rounds and commits of keys get a fault
	ConflictsOutage time.Duration // mean time between outages of the conflicts topic
	Rescope         time.Duration // mean time between changes of dedup.scope

	// Transactional is the number of transactional producers, not counting zombies. With them,
	// CallFaults applies to joins and markers.
	Transactional int
	TxnTimeout    time.Duration
	RequestFaults int // how many of 1,000 of their requests and responses are lost or late
	// Mean times between failovers of the coordinator, losses of its log, and periods in which a
	// partition gets no markers.
	Failover, Forget, Withhold time.Duration
	// Mean times between starts of a second producer with the same transactional ID, and exits of a
	// producer whose ID is not used again.
	Zombie, Abandon time.Duration

	// ShareGroups has the first settings of each share group, which has ShareMembers in each partition.
	ShareGroups  []share.Settings
	ShareMembers int
	ShareFaults  int // how many of 1,000 joins, reports and writes of dead letters fail or are late
	// ShareCrowded gives each partition a place for only one group.
	ShareCrowded bool
	// Mean times between resets and deletions of a start offset, outages of the coordinator or the
	// dead-letter topic, and periods in which a node's metadata is stale.
	ResetOffsets, DeleteOffsets, ShareOutage, Stale time.Duration
	// ShareStoresDelays stands for cluster version 6, without which no group is ordered or paused.
	ShareStoresDelays bool
	ShareKeys         uint64 // the number of record keys that ordered groups see
	// The sizes of a node's sharequeue.Budget.
	ShareHintBytes, ShareUnfinishedBytes int64
	// Mean times between changes of share.order, pauses, and an operator's visits to held keys.
	SwitchOrder, PauseShares, AttendHolds time.Duration
}

// draw draws a Swarm. The seed itself says whether its replicas move, whether its partitions are
// compacted, whether they have idempotency keys and share them, and whether they have transactions
// or share groups.
func draw(rng *rand.Rand, seed uint64) *Swarm {
	d := drawer{rng}
	s := &Swarm{
		Nodes: 3, Partitions: 1 + rng.IntN(3), Replicas: 3, MinInSync: 1 + rng.IntN(3),
		Safety:      d.span(6*time.Second, 20*time.Second),
		Latency:     d.span(200*time.Microsecond, 10*time.Millisecond),
		MaxDowntime: d.span(500*time.Millisecond, 6*time.Second), Unsynced: rng.IntN(101),
		Turn: d.span(20*time.Microsecond, time.Millisecond), Flush: d.span(100*time.Microsecond, 5*time.Millisecond),
		Job:          d.span(time.Millisecond, 50*time.Millisecond),
		SegmentBytes: 1024 + rng.Int64N(16<<10), SegmentEntries: 8 + rng.IntN(200),
		Producers: 1 + rng.IntN(4), Anonymous: rng.IntN(2), Think: d.span(2*time.Millisecond, 60*time.Millisecond),
		RequestTimeout: d.span(300*time.Millisecond, 3*time.Second), DeliveryTimeout: d.span(3*time.Second, 15*time.Second),
	}
	if rng.IntN(4) == 0 {
		s.Nodes = 5
		s.Replicas = 3 + 2*rng.IntN(2)
	}
	d.faults(s)
	d.settings(s)
	d.sleep(s)
	if movesReplicas(seed) {
		d.moves(s)
	}
	if rng.IntN(5) > 0 {
		s.WALBytes, s.WALFaults = 16<<10<<rng.IntN(6), d.rate(60)
	}
	if compacts(seed) {
		d.compaction(s)
	}
	if deduplicates(seed) {
		d.keys(s)
	}
	if sharesKeys(seed) {
		d.topic(s)
	}
	if transacts(seed) {
		d.transactions(s)
	}
	if seed > ShareSeeds {
		d.shares(s)
	}
	if seed > ShareSeeds && seed%5 == 0 {
		s.crowd()
	}
	s.Settings.RejectReuse = seed%4 < 2
	s.BacklogBytes = math.MaxInt64
	if seed%11 == 10 {
		s.BacklogBytes = 2 << 10
	}
	if seed%3 == 1 {
		s.RoundBytes = 128 << (seed / 3 % 4)
	}
	s.freeing(seed)
	s.flushFaults(seed)
	s.directWrites(seed)
	return s
}

// floor returns the producer ID block below which producers may have expired. Only those may start
// at a nonzero sequence.
func (s *Swarm) floor() uint32 {
	if s.Wrap {
		return producerIDBlock + 1
	}
	return 0
}

type drawer struct{ *rand.Rand }

// span draws a duration.
func (d drawer) span(low, high time.Duration) time.Duration {
	return low + time.Duration(d.Int64N(int64(high-low)))
}

// maybe returns span half of the time, and otherwise 0.
func (d drawer) maybe(low, high time.Duration) time.Duration {
	t := d.span(low, high)
	if d.IntN(2) == 0 {
		return 0
	}
	return t
}

// rate returns 1 to most half of the time, and otherwise 0.
func (d drawer) rate(most int) int {
	r := 1 + d.IntN(most)
	if d.IntN(2) == 0 {
		return 0
	}
	return r
}

func (d drawer) faults(s *Swarm) {
	s.Loss, s.Duplicate, s.Reorder = d.rate(60), d.rate(60), d.rate(100)
	s.Crash, s.Power = d.maybe(time.Second, 6*time.Second), d.maybe(time.Second, 6*time.Second)
	s.Pause, s.Cut, s.Reset = d.maybe(time.Second, 6*time.Second), d.maybe(700*time.Millisecond, 4*time.Second), d.maybe(time.Second, 6*time.Second)
	s.Full, s.SyncFailure = d.maybe(2*time.Second, 8*time.Second), d.maybe(3*time.Second, 10*time.Second)
	s.ClockJump, s.Transfer = d.maybe(time.Second, 5*time.Second), d.maybe(300*time.Millisecond, 4*time.Second)
	s.Blackout = d.maybe(5*time.Second, 15*time.Second)
	s.Stop = d.maybe(time.Second, 6*time.Second)
	s.Leap = d.maybe(4*time.Second, 12*time.Second)
	s.Hang, s.Depose = d.maybe(2*time.Second, 8*time.Second), d.maybe(500*time.Millisecond, 4*time.Second)
	s.Rot = d.maybe(200*time.Millisecond, time.Second)
	if s.Rot > 0 { // one replica may be lost permanently
		s.MinInSync = min(s.MinInSync, s.Replicas/2+1)
	}
	s.Wrap = d.IntN(4) == 0
	if d.IntN(8) == 0 {
		s.Rules = dedupe.RulesVersion + uint16(d.IntN(2))
	}
	if d.IntN(4) == 0 {
		s.Flush *= 20
	}
	if d.IntN(4) == 0 {
		s.Job *= 40
	}
}

func (d drawer) sleep(s *Swarm) {
	if s.Lull = d.maybe(time.Second, 5*time.Second); s.Lull > 0 {
		s.Safety *= 2
	}
	if d.IntN(10) == 0 {
		d.Uint32N(uint32(s.Nodes)) // unused; without these two draws every seed would change
	}
}

func (d drawer) moves(s *Swarm) {
	s.Nodes, s.Replicas, s.Rules, s.MinInSync = 3+d.IntN(3), 1+d.IntN(3), 0, 1+d.IntN(3)
	s.Founders, s.FewestReplicas = []int{1, 3, 3}[d.IntN(3)], []int{1, 1, 3}[d.IntN(3)]
	s.Think = max(s.Think, 15*time.Millisecond)
	s.Move, s.MoveMetadata = d.span(300*time.Millisecond, 3*time.Second), d.maybe(time.Second, 6*time.Second)
	s.Strike, s.SlowRounds = d.rate(120), d.rate(150)
	if s.Nodes > 3 {
		s.Decommission = d.maybe(2*time.Second, 10*time.Second)
	}
	// A move needs several majorities in a row, so most seeds have fewer faults at random times.
	d.fewerFaults(s)
	// No repair is promised for corruption with fewer than three replicas, or while one is lost.
	if s.Rot > 0 && d.IntN(3) > 0 {
		s.Founders, s.Replicas, s.FewestReplicas = 3, 3, 3
		return
	}
	s.Rot, s.Rebuild = 0, d.maybe(time.Second, 4*time.Second)
	if d.IntN(4) > 0 {
		s.Wipe, s.Return = d.span(time.Second, 6*time.Second), d.maybe(100*time.Millisecond, time.Second)
	}
}

func (d drawer) fewerFaults(s *Swarm) {
	for _, mean := range []*time.Duration{&s.Crash, &s.Power, &s.Blackout, &s.Stop, &s.Pause, &s.Cut, &s.Hang, &s.Full, &s.SyncFailure} {
		*mean *= time.Duration(1 + d.IntN(6))
	}
}

func (d drawer) settings(s *Swarm) {
	s.Retain, s.Expire, s.Delete = d.maybe(200*time.Millisecond, 2*time.Second), d.maybe(200*time.Millisecond, 2*time.Second),
		d.maybe(500*time.Millisecond, 4*time.Second)
	s.Upgrade = d.maybe(500*time.Millisecond, 4*time.Second)
	s.Settings = partition.Settings{
		MaxMessageBytes: 1 << 20, ProducerExpiration: 24 * time.Hour, ProducerEvictionMinAge: 15 * time.Minute, ProducersMax: 1000,
		TimestampBeforeMax: math.MaxInt64, TimestampAfterMax: math.MaxInt64,
		Retention: -1, RetentionBytes: -1, SegmentAge: 24 * time.Hour,
		LagMax: d.span(500*time.Millisecond, 10*time.Second),
	}
	if s.Expire > 0 {
		s.Leap, s.Rest = 0, d.span(2*time.Second, 8*time.Second)
		// A client gives up and reinitializes before it can expire.
		s.DeliveryTimeout, s.MaxDowntime = d.span(time.Second, 3*time.Second), d.span(300*time.Millisecond, 1500*time.Millisecond)
		s.Settings.ProducerExpiration, s.Settings.ProducerEvictionMinAge = 8*time.Second, 5*time.Second
		if d.IntN(2) == 0 {
			s.DeliveryTimeout, s.MaxDowntime, s.Expire = s.DeliveryTimeout*2/5, s.MaxDowntime*2/5, s.Expire/5
			s.Settings.ProducerExpiration, s.Settings.ProducerEvictionMinAge = 3200*time.Millisecond, 2*time.Second
		}
		s.Settings.ProducersMax = s.Producers + 3 + d.IntN(10)
	}
	if s.Retain > 0 {
		s.Settings.RetentionBytes = 1024 + d.Int64N(24<<10)
		s.Settings.SegmentAge = d.span(500*time.Millisecond, 5*time.Second)
		if s.Untimed = s.Delete == 0 && d.IntN(2) == 0; s.Untimed {
			s.Settings.Retention, s.Settings.RetentionBytes = d.span(500*time.Millisecond, 3*time.Second), -1
		}
	}
	s.Settings.LogAppendTime = !s.Untimed && d.IntN(3) == 0
}

// backdated is a timestamp that is older than any retention.
const backdated = 1

// uselessTimestamp returns the timestamp of the batches of Untimed. Only batches without one are
// safe from a wrong clock, because the simulated nodes do not compare their clocks.
func (s *Swarm) uselessTimestamp() int64 {
	if s.ClockJump > 0 {
		return -1
	}
	return backdated
}

func (d drawer) compaction(s *Swarm) {
	s.Compact, s.Restore = d.span(30*time.Millisecond, 200*time.Millisecond), 150*time.Millisecond
	s.SlowCleaner = d.maybe(time.Second, 4*time.Second)
	s.PassStep, s.PassFaults, s.Keys = d.span(200*time.Microsecond, 5*time.Millisecond), d.rate(4), 3+d.Int64N(30)
	s.Think, s.Untimed = max(s.Think, 15*time.Millisecond), false
	c := &s.Settings.Compaction
	c.Compact, c.DeleteRetention, c.MinDirtyRatio = true, d.span(100*time.Millisecond, time.Second), d.Float64()/3
	c.MinLag = d.maybe(time.Millisecond, 300*time.Millisecond)
	c.MaxLag = c.MinLag + d.span(100*time.Millisecond, 2*time.Second)
	if c.NoDelete = d.IntN(3) > 0; c.NoDelete { // deletion leaves little to compact
		s.Retain, s.Delete, s.Settings.Retention, s.Settings.RetentionBytes = 0, 0, -1, -1
	}
}

// String describes the swarm, omitting disabled faults.
func (s *Swarm) String() string {
	text := fmt.Sprintf("%d nodes, %d partitions of %d replicas, min.insync %d, %v of faults, latency %v, loss %d, duplicate %d, reorder %d",
		s.Nodes, s.Partitions, s.Replicas, s.MinInSync, s.Safety, s.Latency, s.Loss, s.Duplicate, s.Reorder)
	if s.Founders > 0 {
		text += fmt.Sprintf(", %d founders, strike %d, slow rounds %d", s.Founders, s.Strike, s.SlowRounds)
	}
	if s.WALBytes > 0 {
		text += fmt.Sprintf(", WAL of about %d bytes, WAL faults %d", s.WALBytes, s.WALFaults)
	}
	if s.FlushFaults > 0 {
		text += fmt.Sprintf(", flush faults %d", s.FlushFaults)
	}
	if s.DirectBytes > 0 {
		text += fmt.Sprintf(", direct writes from %d bytes", s.DirectBytes)
	}
	if s.FreeUnitBytes > 0 {
		text += fmt.Sprintf(", files freed in steps of %d bytes", s.FreeUnitBytes)
	}
	if s.Settings.Compaction.Compact {
		text += fmt.Sprintf(", compaction %+v every %v, pass faults %d", s.Settings.Compaction, s.Compact, s.PassFaults)
	}
	if s.Resend > 0 {
		text += fmt.Sprintf(", keys %+v in %+v, resend %d, key faults %d", s.Settings.Keys, s.Settings.KeyIndex, s.Resend, s.KeyFaults)
	}
	if s.Race > 0 {
		text += fmt.Sprintf(", race %d, %d late partitions, call faults %d, round faults %d", s.Race, s.LatePartitions, s.CallFaults, s.RoundFaults)
	}
	if s.Transactional > 0 {
		text += fmt.Sprintf(", %d transactional producers with timeout %v, request faults %d, call faults %d", s.Transactional, s.TxnTimeout, s.RequestFaults, s.CallFaults)
	}
	if len(s.ShareGroups) > 0 {
		text += fmt.Sprintf(", share groups %+v of %d members, share faults %d", s.ShareGroups, s.ShareMembers, s.ShareFaults)
		text += fmt.Sprintf(", stored delays %t, %d ordered keys, budgets of %d and %d bytes",
			s.ShareStoresDelays, s.ShareKeys, s.ShareHintBytes, s.ShareUnfinishedBytes)
	}
	if s.ShareCrowded {
		text += ", one share group in a partition at a time"
	}
	for _, k := range s.kinds() {
		if *k.mean > 0 {
			text += fmt.Sprintf(", %s every %v", k.name, k.mean.Round(time.Millisecond))
		}
	}
	return text + fmt.Sprintf(", downtime up to %v, turn %v, flush %v, job %v, segments of %d bytes or %d entries",
		s.MaxDowntime, s.Turn, s.Flush, s.Job, s.SegmentBytes, s.SegmentEntries)
}

// kind is a periodic fault or maintenance task.
type kind struct {
	name string
	mean *time.Duration
}

func (s *Swarm) kinds() []kind {
	return []kind{
		{"crash", &s.Crash}, {"power", &s.Power}, {"blackout", &s.Blackout}, {"stop", &s.Stop}, {"pause", &s.Pause}, {"cut", &s.Cut},
		{"reset", &s.Reset}, {"full", &s.Full}, {"sync", &s.SyncFailure}, {"clock", &s.ClockJump}, {"transfer", &s.Transfer},
		{"leap", &s.Leap}, {"rest", &s.Rest}, {"lull", &s.Lull}, {"hang", &s.Hang}, {"rot", &s.Rot}, {"depose", &s.Depose},
		{"retain", &s.Retain}, {"expire", &s.Expire}, {"delete", &s.Delete}, {"interrupt", &s.Interrupt},
		{"move", &s.Move}, {"quorum", &s.MoveMetadata}, {"decommission", &s.Decommission}, {"rebuild", &s.Rebuild},
		{"wipe", &s.Wipe}, {"return", &s.Return}, {"slowcleaner", &s.SlowCleaner}, {"reconfigure", &s.Reconfigure},
		{"rescope", &s.Rescope}, {"letters", &s.ConflictsOutage},
		{"failover", &s.Failover}, {"forget", &s.Forget}, {"withhold", &s.Withhold}, {"zombie", &s.Zombie}, {"abandon", &s.Abandon},
		{"resetoffsets", &s.ResetOffsets}, {"deleteoffsets", &s.DeleteOffsets}, {"shareoutage", &s.ShareOutage}, {"stale", &s.Stale},
		{"switchorder", &s.SwitchOrder}, {"pauseshares", &s.PauseShares}, {"holds", &s.AttendHolds},
	}
}

// Keep disables all but the named faults and maintenance tasks, and enables those if the seed had
// not. Message, WAL and flush faults are unchanged. Use it to minimize a failure or to target a
// scenario.
func (s *Swarm) Keep(names []string) {
	for _, k := range s.kinds() {
		switch {
		case !slices.Contains(names, k.name):
			*k.mean = 0
		case *k.mean == 0:
			*k.mean = 2 * time.Second
		}
	}
}
