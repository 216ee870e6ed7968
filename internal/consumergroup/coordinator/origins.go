package coordinator

import (
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/coordination"
)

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
