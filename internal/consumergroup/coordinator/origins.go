package coordinator

import (
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/coordination"
)

// committed returns the offsets of a consumer group. Until the metadata is refreshed, this node may
// have a topic's predecessor, and would take the group's commits for those of a deleted topic.
func (s *shard) committed(q OffsetQuery) ([]store.Committed, error) {
	read := s.groups.Committed
	if q.Stable {
		read = s.groups.Stable
	}

	rows := read(q.Group, q.Partitions)
	if !s.sweeping.refreshed && slices.ContainsFunc(rows, func(c store.Committed) bool { return c.Added }) {
		return nil, ErrLoading
	}
	return rows, nil
}

// CommitStarts is store.Store.CommitStarts. The topic IDs must come from this node's Topics.
func (c *Coordinator) CommitStarts(caller Caller, groupID string, starts []store.Commit) error {
	_, err := c.commitInSteps(caller, groupID, starts, func(s *shard, step []store.Commit, respond func(rowResults)) {
		s.groups.CommitStarts(s.now(), groupID, step)
		respond(rowResults{rows: make([]error, len(step))})
	})
	return err
}

// adoption is the state of store.Store.AdoptGroups on a shard.
type adoption int

const (
	// adoptionDue means that groups may have begun to read while no origin could be written.
	adoptionDue adoption = iota
	adoptionRunning
	adoptionDone
)

// setCatalog passes the topics to the store, and starts the adoption once origins can be written.
func (s *shard) setCatalog(view *metadata.View, diskFull bool) {
	writable := s.sweeping.refreshed && !diskFull && view.Version() >= metadata.Version6
	s.groups.SetCatalog(viewTopics{view}, writable)

	switch {
	case !writable && s.adoption == adoptionDone:
		s.adoption = adoptionDue
	case writable && s.adoption == adoptionDue:
		s.adoption = adoptionRunning
		s.adopt("")
	}
}

// adopt runs one step of the adoption. The next one follows its commit, so that requests do not wait
// behind the records of all groups.
func (s *shard) adopt(from string) {
	if s.c.shards.DiskFull() {
		s.adoption = adoptionDue
		return
	}

	next := s.groups.AdoptGroups(from, stepItems)
	if next == "" {
		s.adoption = adoptionDone
		return
	}
	s.AfterCommit(func() { s.Post(func(coordination.Time) { s.adopt(next) }) })
}

// awaitOrigins makes a shard notice cluster version 6 at once, even if it gets no request. A partition
// that is added before the adoption does not count as added for the existing groups.
func (s *shard) awaitOrigins() {
	if s.c.node.Topics().Version() >= metadata.Version6 {
		return
	}

	s.Go(func() {
		for {
			changed := s.c.node.Changed()
			if s.c.node.Topics().Version() >= metadata.Version6 {
				s.Post(func(coordination.Time) { s.BeforeRequest() })
				return
			}

			select {
			case <-changed:
			case <-s.Context().Done():
				return
			}
		}
	})
}
