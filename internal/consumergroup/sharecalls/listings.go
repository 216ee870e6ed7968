package sharecalls

import (
	"context"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// A partition has no state for a group that has yet to fetch or has given way, and an outdated one
// after a reset. So each scrape asks the coordinators where their groups start in the partitions that
// this node leads. Only the leader reports a group's lag in a partition, with or without state, and
// no two nodes need to agree on who does.

const (
	// listingTimeout limits the calls of one scrape, and listingCalls those in flight to each node.
	listingTimeout = 500 * time.Millisecond
	listingCalls   = 16
)

// listings has the latest reply of each partition of __consumer_offsets. It stands in while a
// coordinator is unavailable, because a missing lag would look like no backlog.
type listings struct {
	mu     sync.Mutex
	latest map[metadata.PartitionID]share.Listing // never modified
}

// listedGroups has the positions that the coordinators have listed, by partition and group.
type listedGroups map[metadata.PartitionID]map[string]listedPosition

type listedPosition struct {
	share.Position
	// stale means that the position is from an earlier scrape.
	stale bool
}

// list asks all coordinators about this node's partitions. It also returns how many pairs of a group
// and a partition they have left out.
func (s *Service) list(ctx context.Context) (listed listedGroups, unlisted int64) {
	ctx, cancel := context.WithTimeoutCause(ctx, listingTimeout, leadercall.ErrTimeout)
	defer cancel()

	coordinators := s.coordinators()
	replies := make([]reply, len(coordinators))
	errs := make([]error, len(coordinators))
	s.forEachLeader(coordinators, listingCalls, func(i int) {
		errs[i] = ctx.Err()
		if errs[i] == nil {
			replies[i], errs[i] = s.calls.Call(ctx, request{op: opList, to: coordinators[i], leader: s.hub.Self()})
		}
	})

	s.listings.mu.Lock()
	defer s.listings.mu.Unlock()

	listed = listedGroups{}
	latest := make(map[metadata.PartitionID]share.Listing, len(coordinators))
	for i, from := range coordinators {
		l := replies[i].listing
		if errs[i] != nil {
			l = s.listings.latest[from]
		}

		latest[from] = l
		listed.add(l, errs[i] != nil)
		unlisted += l.Unlisted
	}
	s.listings.latest = latest
	return listed, unlisted
}

// coordinators returns the partitions of __consumer_offsets, or none below cluster version 5.
func (s *Service) coordinators() (all []metadata.PartitionID) {
	view := s.parts.Node.Topics()
	if topic, exists := view.ByName(metadata.OffsetsTopic); exists && view.Version() >= metadata.Version5 {
		for i := range int32(len(topic.Partitions)) {
			all = append(all, metadata.PartitionID{Topic: topic.ID, Partition: i})
		}
	}
	return all
}

func (listed listedGroups) add(l share.Listing, stale bool) {
	for _, r := range l.Readers {
		for _, p := range r.Partitions {
			id := metadata.PartitionID{Topic: r.Topic, Partition: p.Index}
			if listed[id] == nil {
				listed[id] = map[string]listedPosition{}
			}
			listed[id][r.Group] = listedPosition{Position: p.Position, stale: stale}
		}
	}
}

// serveListing lists the groups of a local coordinator in the partitions of the calling node.
func (s *Service) serveListing(ctx context.Context, q request) (reply, error) {
	if topic, exists := s.parts.Node.Topics().ByName(metadata.OffsetsTopic); !exists || topic.ID != q.to.Topic {
		return reply{}, errOtherOffsetsTopic
	}

	l, err := s.parts.Coordinator.ListShares(ctx, q.to.Partition, func(topic [16]byte, index int32) bool {
		return s.hub.Leader(metadata.PartitionID{Topic: topic, Partition: index}).Node == q.leader
	})
	return reply{listing: l}, err
}
