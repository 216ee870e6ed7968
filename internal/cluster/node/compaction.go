package node

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/cleanerpool"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// compactionCheckIntervalMin keeps a tiny log.cleaner.backoff.ms from flooding the peers with polls.
const compactionCheckIntervalMin = 50 * time.Millisecond

// startCompactionChecks starts runCompactionChecks unless it runs. Call it after the placer has got
// the settings of a compacted topic.
func (n *Node) startCompactionChecks() {
	c := &n.cleaning
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wanted = true
	if !c.deciding {
		c.deciding = true
		c.pool.Go(n.runCompactionChecks)
	}
}

// runCompactionChecks calls applyCompaction every log.cleaner.backoff.ms, until no topic is
// compacted or the node is closed.
func (n *Node) runCompactionChecks() {
	c := &n.cleaning
	for deciding := true; deciding; {
		select {
		case <-n.running.Done():
			return
		case <-c.backoffChanged:
		case <-time.After(max(n.settings().CleanerBackoff, compactionCheckIntervalMin)):
		}
		topics := n.compactedTopics()
		if n.ready.Load() && cleanerpool.Threads(n.settings()) > 0 {
			n.applyCompaction(topics)
		}
		c.mu.Lock()
		deciding = len(topics) > 0 || c.wanted
		c.deciding, c.wanted = deciding, false
		c.mu.Unlock()
	}
}

func (n *Node) compactedTopics() []*partitionSet {
	return slices.DeleteFunc(n.placer.all(), func(set *partitionSet) bool {
		return set.deleted.Load() || !set.settings.Load().Compaction.Compact
	})
}

// applyCompaction lets the local leaders raise their targets and floors, as far as a poll allows. As
// in applyRetention, the logs are read before the metadata is confirmed.
func (n *Node) applyCompaction(topics []*partitionSet) {
	var led []ledPartition
	for _, set := range topics {
		for _, index := range set.occupied() {
			if r := set.slot(index).replica.Load(); r != nil {
				if extent, leads := r.Extent(); leads {
					led = append(led, ledPartition{set.topic.ID, index, r, extent})
				}
			}
		}
	}
	if len(led) == 0 {
		return
	}
	p, err := n.takePoll(n.running)
	if err != nil {
		n.env.Logger.Debug("compaction check skipped", "error", err)
		return
	}
	for _, l := range led {
		topic, exists := p.view.ByID(l.topic)
		if !exists || slices.Contains(eachNodeFor(p, topic, func(s *partition.Settings) bool { return s.Compaction.Compact }), false) {
			continue
		}
		if now, ok := p.now(n.deciders(p, topic, l.index)); ok {
			limits := eachNodeFor(p, topic, func(s *partition.Settings) batch.Offset { return l.extent.CleanableBefore(s, now) })
			retentions := eachNodeFor(p, topic, func(s *partition.Settings) time.Duration { return s.Compaction.DeleteRetention })
			l.replica.ApplyCompaction(slices.Min(limits), slices.Max(retentions))
		}
	}
}
