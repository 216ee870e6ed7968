package partition

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

const oneDay = 24 * time.Hour

func oneWeek(s *Settings) {
	s.SegmentAge = 7 * oneDay
	s.Retention = 7 * oneDay
}

// A topic gets one record a day, right after a start. A segment is rolled after a week and expires a
// week later, whether the node is up or down in between.
func TestSlowTopicExpiresAcrossRestarts(t *testing.T) {
	for name, uptime := range map[string]time.Duration{"mostly up": 23 * time.Hour, "mostly down": time.Minute} {
		t.Run(name, func(t *testing.T) {
			s := openWith(t, memfs.New(), 1, oneWeek)
			for day := range batch.Sequence(40) {
				s.fill(7, day, 1)
				s.clock.Advance(uptime)
				s.maintain(raftgroup.TaskRetention)

				status := s.partition.Status()
				if kept := status.HighWatermark - status.LogStart; kept > 15 || kept < min(status.HighWatermark, 7) {
					t.Fatalf("day %d: the log has the records of %d days, want 7 to 15", day, kept)
				}

				s.clock.Advance(oneDay - uptime)
				s = s.reopen(oneWeek)
			}
			s.close()
		})
	}
}

func TestSegmentRollsByAgeAcrossFailovers(t *testing.T) {
	c := newCluster(t, 1, func(c *cluster) { c.configure = oneWeek })
	for day := range batch.Sequence(8) {
		leader := c.leader()
		leader.stored(next(7, day))
		c.Skip(oneDay - time.Hour)

		for _, n := range c.nodes {
			n.p.ScheduleMaintenance(raftgroup.TaskRetention)
			c.Run()
			if rolled := n.p.log.ActiveOffset() > 0; rolled != (day == 7) {
				t.Fatalf("day %d: node %d has rolled = %v, want a roll only on day 7", day, n.ID, rolled)
			}
		}

		successor, _ := c.others(leader)
		leader.TransferTo(successor.Node)
	}
}

// Old timestamps cause one roll at a start, and none while the replica runs. Timestamps in the future
// delay no roll by more than the downtime.
func TestTimestampsDoNotMultiplySegments(t *testing.T) {
	s := openWith(t, memfs.New(), 1, oneWeek)
	sequence := batch.Sequence(0)
	write := func(age time.Duration, segments int) {
		t.Helper()
		s.accepted(withTimestamp(next(7, sequence), s.clock.Now().Add(-age)))
		sequence++
		s.partition.ScheduleMaintenance(raftgroup.TaskRetention) // without a limit, it deletes nothing
		s.settle()
		s.checkFiles(segments)
	}

	write(365*oneDay, 1)
	write(365*oneDay, 1)
	s = s.reopen(oneWeek)
	write(365*oneDay, 2)
	write(-365*oneDay, 2)

	s = s.reopen(oneWeek)
	s.clock.Advance(7*oneDay - time.Second)
	write(0, 2)
	s.clock.Advance(time.Second)
	write(0, 3)
	s.close()
}
