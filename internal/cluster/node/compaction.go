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
func (c *cleaning) startCompactionChecks() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wanted = true
	if !c.deciding {
		c.deciding = true
		c.pool.Go(c.runCompactionChecks)
	}
}

// runCompactionChecks calls applyCompaction every log.cleaner.backoff.ms, until no topic is
// compacted or the node is closed.
func (c *cleaning) runCompactionChecks() {
	for deciding := true; deciding; {
		select {
		case <-c.node.running.Done():
			return
		case <-c.backoffChanged:
		case <-time.After(max(c.node.settings().CleanerBackoff, compactionCheckIntervalMin)):
		}
		topics := c.compactedTopics()
		if c.node.ready.Load() && cleanerpool.Threads(c.node.settings()) > 0 {
			c.applyCompaction(topics)
		}
		c.mu.Lock()
		deciding = len(topics) > 0 || c.wanted
		c.deciding, c.wanted = deciding, false
		c.mu.Unlock()
	}
}

func (c *cleaning) compactedTopics() []*partitionSet {
	return slices.DeleteFunc(c.node.placer.all(), func(set *partitionSet) bool {
		return set.deleted.Load() || !set.settings.Load().Compaction.Compact
	})
}

// applyCompaction lets the local leaders raise their targets and floors, as far as a poll allows. As
// in applyRetention, the logs are read before the metadata is confirmed.
func (c *cleaning) applyCompaction(topics []*partitionSet) {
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
	p, err := c.node.takePoll(c.node.running)
	if err != nil {
		c.node.env.Logger.Debug("compaction check skipped", "error", err)
		return
	}
	for _, l := range led {
		topic, exists := p.view.ByID(l.topic)
		if !exists || slices.Contains(eachNodeFor(p, topic, func(s *partition.Settings) bool { return s.Compaction.Compact }), false) {
			continue
		}
		if now, ok := p.now(c.node.deciders(p, topic, l.index)); ok {
			limits := eachNodeFor(p, topic, func(s *partition.Settings) batch.Offset { return l.extent.CleanableBefore(s, now) })
			retentions := eachNodeFor(p, topic, func(s *partition.Settings) time.Duration { return s.Compaction.DeleteRetention })
			l.replica.ApplyCompaction(slices.Min(limits), slices.Max(retentions))
		}
	}
}
