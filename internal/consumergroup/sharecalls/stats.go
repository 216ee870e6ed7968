package sharecalls

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

const (
	// countedMax limits the groups that have counters of their own.
	countedMax = 1000
	// idleRoundsMax is the number of report intervals for which counters outlast their group's last
	// partition on the node, so that a scrape sees their final values.
	idleRoundsMax = 4
	// statesTimeout is how long a scrape waits for the partitions.
	statesTimeout = time.Second
)

// Counts are a group's records by share.Outcome.
type Counts [share.Outcomes]int64

// Stats describes the share groups in the partitions that a node leads.
type Stats struct {
	Partitions []PartitionStats
	// Unlisted counts the pairs of a group and a partition that Partitions lacks.
	Unlisted int64
	// Counts is by group. The empty name stands for those beyond a limit, and those that are not UTF-8.
	Counts map[string]Counts
}

// PartitionStats describes one group in one partition.
type PartitionStats struct {
	Topic     string
	Partition int32
	share.Progress
	// Age is that of the oldest unfinished record, or 0 without a lag.
	Age time.Duration
}

// row is a PartitionStats with its source. Of log, only the offsets are set.
type row struct {
	PartitionStats
	partition led
	log       share.LeaderProgress
}

// Stats lists about limit pairs of a group and a partition, first those that have state. It leaves out
// the partitions that do not respond in time, and the groups whose names are not UTF-8. It takes at most
// two seconds, and wakes no Raft group.
func (s *Service) Stats(ctx context.Context, limit int) Stats {
	listed, unlisted := s.list(ctx)
	partitions := s.ledPartitions(listed)
	states, known := askStates(ctx, partitions, limit)

	var rows, stateless []row
	for i, p := range partitions {
		if !known[i] {
			unlisted += int64(max(p.groups, len(listed[p.id])))
			continue
		}

		with, without := rowsOf(p, states[i], listed[p.id])
		rows = append(rows, with...)
		stateless = append(stateless, without...)
	}

	unlisted += int64(len(rows) + len(stateless))
	rows = append(rows, stateless[:min(len(stateless), max(limit-len(rows), 0))]...)
	rows = slices.DeleteFunc(rows, func(r row) bool { return !utf8.ValidString(r.Group) })
	s.setAges(ctx, rows)

	stats := Stats{Unlisted: unlisted - int64(len(rows)), Counts: s.counters.snapshot()}
	for i := range rows {
		stats.Partitions = append(stats.Partitions, rows[i].PartitionStats)
	}
	return stats
}

// askStates returns the progress of about limit groups, by partition, and for which partitions that is
// known. They are asked in parallel, so one that hangs takes no time from the others.
func askStates(ctx context.Context, partitions []led, limit int) (states [][]share.Progress, known []bool) {
	ctx, cancel := context.WithTimeoutCause(ctx, statesTimeout, leadercall.ErrTimeout)
	defer cancel()

	states = make([][]share.Progress, len(partitions))
	known = make([]bool, len(partitions))
	var asking sync.WaitGroup
	for i, p := range partitions {
		switch {
		case p.groups == 0:
			known[i] = true
		case limit > 0:
			asking.Go(func() {
				var err error
				states[i], err = p.Progress(ctx)
				known[i] = err == nil
			})
		}
		limit -= p.groups
	}
	asking.Wait()
	return states, known
}

// rowsOf returns the rows of a partition's groups with and without state. It consumes listed.
func rowsOf(p led, states []share.Progress, listed map[string]listedPosition) (with, without []row) {
	status := p.Status()
	log := share.LeaderProgress{LogStart: status.LogStart, HighWatermark: status.HighWatermark, Gaps: status.Gaps}
	newRow := func(group string, progress share.Progress) row {
		progress.Group = group
		return row{PartitionStats: PartitionStats{Topic: p.topic, Partition: p.id.Partition, Progress: progress}, partition: p, log: log}
	}

	for _, state := range states {
		leader := log
		leader.Progress = state

		progress := state
		if stored, found := listed[state.Group]; found && !stored.stale {
			progress = leader.For(stored.Position)
		}
		with = append(with, newRow(state.Group, progress))
		delete(listed, state.Group)
	}

	for _, group := range slices.Sorted(maps.Keys(listed)) {
		without = append(without, newRow(group, log.For(listed[group].Position)))
	}
	return with, without
}

// counters has the Counts of the groups in a node's partitions. The zero value is ready for concurrent
// use.
type counters struct {
	mu     sync.Mutex
	groups map[string]*counter
}

type counter struct {
	Counts
	idleRounds int
}

func (c *counters) add(group string, outcome share.Outcome, records int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.use(group).Counts[outcome] += records
}

// keep notes that a group is in a local partition. Its counters then exist before they first rise,
// which a rate would otherwise miss.
func (c *counters) keep(group string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.use(group)
}

func (c *counters) use(group string) *counter {
	if c.groups[group] == nil && (len(c.groups) >= countedMax || !utf8.ValidString(group)) {
		group = ""
	}

	found := c.groups[group]
	if found == nil {
		found = new(counter)
		if c.groups == nil {
			c.groups = map[string]*counter{}
		}
		c.groups[group] = found
	}
	found.idleRounds = 0
	return found
}

// sweep starts a round of reports, and forgets the groups that have had no part in the last ones.
func (c *counters) sweep() {
	c.mu.Lock()
	defer c.mu.Unlock()

	maps.DeleteFunc(c.groups, func(_ string, g *counter) bool {
		g.idleRounds++
		return g.idleRounds > idleRoundsMax
	})
}

func (c *counters) snapshot() map[string]Counts {
	c.mu.Lock()
	defer c.mu.Unlock()

	all := make(map[string]Counts, len(c.groups))
	for name, g := range c.groups {
		all[name] = g.Counts
	}
	return all
}
