package sharecalls

import (
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

const (
	reportInterval = 30 * time.Second
	// burstReports is about the number of reports that start together. The bursts are spread over half
	// of reportInterval, and are at most burstPauseMax apart.
	burstReports  = 256
	burstPauseMax = time.Second
)

// led is a partition with share groups that the node leads.
type led struct {
	Replica
	id     metadata.PartitionID
	topic  string
	groups int // that have state
}

// ledPartitions returns the partitions that the node leads, in topic name order, if they have the state
// of share groups or listed counts a group in them.
func (s *Service) ledPartitions(listed map[metadata.PartitionID]int) (all []led) {
	for _, t := range s.parts.Node.Topics().All() {
		for i := range int32(len(t.Partitions)) {
			id := metadata.PartitionID{Topic: t.ID, Partition: i}
			replica, status, err := s.leader(id)
			if err == nil && (status.ShareGroups > 0 || listed[id] > 0) {
				all = append(all, led{Replica: replica, id: id, topic: t.Name, groups: status.ShareGroups})
			}
		}
	}
	return all
}

func (s *Service) runMaintenance() {
	workqueue.Repeat(s.calls.Running(), reportInterval, nil, s.maintain)
}

// maintain has every group of every local leader report. If they all did at once, the limits would
// reject the same ones each time. A queue for the reports would not do, because a group cannot join
// a partition while its report is in flight.
func (s *Service) maintain() {
	s.counters.sweep()

	partitions := s.ledPartitions(nil)
	total := 0
	for _, p := range partitions {
		total += p.groups
	}
	pause := min(reportInterval/2/time.Duration(total/burstReports+1), burstPauseMax)

	started := 0
	for _, p := range partitions {
		if started >= burstReports {
			started = 0
			if !delay.Sleep(s.calls.Running(), pause) { //nolint:forbidigo // this package is a shell
				return
			}
		}

		p.Maintain()
		started += p.groups
	}
}
