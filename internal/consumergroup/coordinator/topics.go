package coordinator

import (
	"maps"
	"math"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/coordination"
)

// BeforeRequest implements coordination.Machine. It passes the node's current topics and limits to
// the groups, so that a request runs with metadata at least as new as its sender has seen.
//
// The topics are withheld until the shard has confirmed the metadata, because this node may not
// know a topic yet that the previous coordinator has assigned. Consumer groups also go without them
// while the disk is full, because new targets may be too large to append.
func (s *shard) BeforeRequest() {
	s.view = s.c.node.Topics()

	s.groups.SetTopics(nil)
	s.shares.SetWriteError(nil)
	diskFull := s.c.shards.DiskFull()
	if diskFull {
		s.shares.SetWriteError(ErrDiskFull)
	}

	if s.sweeping.refreshed {
		s.shares.SetTopics(viewTopics{s.view})
	}
	if s.sweeping.refreshed && !diskFull {
		s.groups.SetTopics(viewTopics{s.view})
	}
	s.setCatalog(s.view, diskFull)
}

// viewTopics implements consumer.Topics, sharegroup.Topics and store.Catalog. A view also holds the
// ACLs, so a change of rights resolves the regexes again.
type viewTopics struct{ view *metadata.View }

func (t viewTopics) ByName(name string) (id [16]byte, partitions int32) {
	if topic, ok := t.view.ByName(name); ok {
		return topic.ID, int32(len(topic.Partitions))
	}
	return id, 0
}

func (t viewTopics) IsMirror(name string) bool {
	topic, ok := t.view.ByName(name)
	return ok && topic.IsMirror()
}

func (t viewTopics) IsPromoted(name string) bool {
	topic, ok := t.view.ByName(name)
	if ok {
		_, ok = topic.Promotion()
	}
	return ok
}

// wasMirrorAfter reports whether a topic is a mirror, or was promoted after a time. No consumer can
// commit in a mirror, so the retention of its offsets must begin at the promotion.
func (t viewTopics) wasMirrorAfter(name string, at time.Time) bool {
	topic, ok := t.view.ByName(name)
	if !ok {
		return false
	}

	p, promoted := topic.Promotion()
	return topic.IsMirror() || promoted && p.Time > at.UnixMilli()
}

func (t viewTopics) Names() []string {
	all := t.view.All()
	names := make([]string, len(all))
	for i, topic := range all {
		names[i] = topic.Name
	}
	return names
}

// sweeping finds and deletes the offsets of deleted topics. Until then they are not served, because
// readers compare topic IDs. One sweep runs at a time.
type sweeping struct {
	due store.Time
	// refreshed is set once the metadata was refreshed after the load. From then on Node.Topics
	// includes the creation of every topic that a stored offset or assignment names.
	refreshed bool
}

type sweepResult struct {
	deleted map[store.Topic]bool
	err     error // of the metadata refresh
}

// refreshRetry is the time until a shard repeats its first sweep after a failure, in milliseconds.
const refreshRetry = 1000

// sweep looks for offsets of deleted topics. It refreshes the metadata first, so that a topic this
// node has not seen yet is not mistaken for a deleted one.
func (s *shard) sweep() {
	s.sweeping.due = math.MaxInt64
	topics := s.groups.Topics()
	s.Go(func() {
		if err := s.c.node.Refresh(s.Context()); err != nil {
			s.Post(func(coordination.Time) { s.finishSweep(sweepResult{err: err}) })
			return
		}
		view := s.c.node.Topics()
		maps.DeleteFunc(topics, func(t store.Topic, _ bool) bool {
			known, ok := view.ByName(t.Name)
			return ok && known.ID == t.ID
		})
		s.Post(func(coordination.Time) { s.finishSweep(sweepResult{deleted: topics}) })
	})
}

// finishSweep deletes the offsets of deleted topics and schedules the next sweep.
func (s *shard) finishSweep(result sweepResult) {
	now := s.now()
	if result.err == nil && !s.c.shards.DiskFull() { // else the next sweep finds them again
		s.shares.SetTopics(viewTopics{s.c.node.Topics()})
		s.shares.FollowTopics(now)
		if len(result.deleted) > 0 {
			s.groups.DeleteTopicOffsets(result.deleted)
		}
	}
	s.sweeping.due = now + store.Time(s.c.config.SweepInterval.Milliseconds())
	switch {
	case s.sweeping.refreshed:
	case result.err == nil:
		s.sweeping.refreshed = true
		s.BeforeRequest() // for the origins, which must not wait for a request
		close(s.confirmed)
	default:
		s.sweeping.due = min(s.sweeping.due, now+refreshRetry)
	}
}
