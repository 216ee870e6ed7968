package sharecalls

import (
	"context"
	"maps"
	"sync"
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

const (
	// countedMax limits the groups that have counters of their own.
	countedMax = 1000
	// idleRoundsMax is the number of report intervals for which counters outlast their group's last
	// partition on the node, so that a scrape sees their final values.
	idleRoundsMax = 4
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
}

// Stats lists about limit pairs of a group and a partition, in topic name order. It leaves out the
// partitions that have not responded when ctx ends, and the groups whose names are not UTF-8.
func (s *Service) Stats(ctx context.Context, limit int) Stats {
	partitions := s.ledPartitions()
	stats := Stats{Counts: s.counters.snapshot()}

	// The partitions are asked in parallel, so one that hangs takes no time from the others.
	results := make([][]share.Progress, len(partitions))
	var asking sync.WaitGroup
	for i, p := range partitions {
		if stats.Unlisted < int64(limit) {
			asking.Go(func() { results[i], _ = p.Progress(ctx) })
		}
		stats.Unlisted += int64(p.groups)
	}
	asking.Wait()

	for i, p := range partitions {
		for _, g := range results[i] {
			if utf8.ValidString(g.Group) {
				stats.Partitions = append(stats.Partitions, PartitionStats{Topic: p.topic, Partition: p.index, Progress: g})
			}
		}
	}
	stats.Unlisted = max(stats.Unlisted-int64(len(stats.Partitions)), 0) // a group may just have joined
	return stats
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
