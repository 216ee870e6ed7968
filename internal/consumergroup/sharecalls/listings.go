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

// listing is the reply of one coordinator.
type listing struct {
	share.Listing
	// stale means that the reply is from an earlier scrape.
	stale bool
}

// list asks all coordinators about this node's partitions.
func (s *Service) list(ctx context.Context) (all []listing) {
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

	latest := make(map[metadata.PartitionID]share.Listing, len(coordinators))
	for i, from := range coordinators {
		l := replies[i].listing
		if errs[i] != nil {
			l = s.listings.latest[from]
		}

		latest[from] = l
		all = append(all, listing{Listing: l, stale: errs[i] != nil})
	}
	s.listings.latest = latest
	return all
}

// coordinators returns the partitions of __consumer_offsets.
func (s *Service) coordinators() (all []metadata.PartitionID) {
	if topic, exists := s.parts.Node.Topics().ByName(metadata.OffsetsTopic); exists {
		for i := range int32(len(topic.Partitions)) {
			all = append(all, metadata.PartitionID{Topic: topic.ID, Partition: i})
		}
	}
	return all
}

// pair is a group in a partition.
type pair struct {
	group     string
	partition metadata.PartitionID
}

// eachListed calls visit for every pair in the listings. They may have far more pairs than a scrape has
// series, so nothing should be kept for each.
func eachListed(all []listing, visit func(at pair, p share.Position, stale bool)) {
	for _, l := range all {
		for _, r := range l.Readers {
			for _, p := range r.Partitions {
				visit(pair{group: r.Group, partition: metadata.PartitionID{Topic: r.Topic, Partition: p.Index}}, p.Position, l.stale)
			}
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
