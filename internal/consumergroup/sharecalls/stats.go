package sharecalls

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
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
	// Unlisted counts the pairs of a group and a partition that Partitions lacks. It is an estimate if a
	// coordinator's listing is full.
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
	all := s.list(ctx)
	listed := map[metadata.PartitionID]int{}
	eachListed(all, func(at pair, _ share.Position, _ bool) { listed[at.partition]++ })

	partitions := s.ledPartitions(listed)
	states, known := askStates(ctx, partitions, limit)

	t := table{limit: limit, blanks: map[metadata.PartitionID]row{}, withState: map[pair]int{}}
	for i, p := range partitions {
		if known[i] {
			t.addStates(p, states[i])
		} else {
			t.leftOut += int64(max(p.groups, listed[p.id]))
		}
	}
	eachListed(all, t.addListed)

	pairs := t.leftOut + int64(len(t.rows))
	for _, l := range all {
		pairs += l.Unlisted
	}
	rows := slices.DeleteFunc(t.rows, func(r row) bool { return !utf8.ValidString(r.Group) })
	s.setAges(ctx, rows)
	markPaused(s.parts.Node.Topics(), rows)

	stats := Stats{Unlisted: pairs - int64(len(rows)), Counts: s.counters.snapshot()}
	for i := range rows {
		stats.Partitions = append(stats.Partitions, rows[i].PartitionStats)
	}
	return stats
}

// markPaused shows a pause also in the partitions that have no state for the group.
func markPaused(view *metadata.View, rows []row) {
	for i := range rows {
		if view.SharePaused(rows[i].Group) {
			rows[i].Stop = share.Paused
		}
	}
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

// table collects the rows of a scrape. Beyond its limit, it only counts the pairs without state.
type table struct {
	rows    []row
	limit   int
	leftOut int64

	// blanks has a row without a group for each partition, and withState the indexes in rows.
	blanks    map[metadata.PartitionID]row
	withState map[pair]int
}

// addStates adds a partition and the groups that have state in it.
func (t *table) addStates(p led, states []share.Progress) {
	status := p.Status()
	r := row{
		PartitionStats: PartitionStats{Topic: p.topic, Partition: p.id.Partition},
		partition:      p,
		log:            share.LeaderProgress{LogStart: status.LogStart, HighWatermark: status.HighWatermark, Gaps: status.Gaps},
	}
	t.blanks[p.id] = r

	for _, state := range states {
		r.Progress = state
		t.withState[pair{group: state.Group, partition: p.id}] = len(t.rows)
		t.rows = append(t.rows, r)
	}
}

// addListed applies a coordinator's position, if its partition was added. A partition's state may be
// newer than a stale position.
func (t *table) addListed(at pair, p share.Position, stale bool) {
	blank, added := t.blanks[at.partition]
	i, hasState := t.withState[at]

	switch {
	case !added || hasState && stale:
	case hasState:
		t.rows[i] = t.rows[i].at(at.group, p)
	case len(t.rows) < t.limit:
		t.rows = append(t.rows, blank.at(at.group, p))
	default:
		t.leftOut++
	}
}

// at returns the row of a group whose coordinator has a position.
func (r row) at(group string, p share.Position) row {
	leader := r.log
	leader.Progress = r.Progress

	r.Progress = leader.For(p)
	r.Group = group
	return r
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
