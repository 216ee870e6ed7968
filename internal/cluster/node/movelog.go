package node

import (
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// partitionsMoved logs the replica changes that have started or completed between two versions of a
// topic.
func (m *metadataLog) partitionsMoved(old, t *metadata.Topic) {
	for i, before := range old.Partitions {
		if now := t.Partitions[i]; !before.Equal(now) {
			m.logMove("partition", before.Placement(), now.Placement(), "topic", t.Name, "partition", i)
		}
	}
}

// quorumMoved is like partitionsMoved for the metadata group.
func (m *metadataLog) quorumMoved(before, now metadata.Placement) {
	if m.live.Load() {
		m.logMove("metadata group", before, now)
	}
}

func (m *metadataLog) logMove(subject string, before, now metadata.Placement, attrs ...any) {
	attrs = append(attrs, "replicas", formatNodes(metadata.NodesOf(now.Wanted)))
	if len(now.Observers) > 0 {
		attrs = append(attrs, "observers", formatNodes(metadata.NodesOf(now.Observers)))
	}
	if len(now.Lost) > 0 {
		attrs = append(attrs, "replacing", formatNodes(metadata.NodesOf(now.Lost)))
	}
	switch {
	case now.Settled() && !before.Settled():
		m.log.Info(subject+" reassignment completed", attrs...)
	case !now.Settled() && (!slices.Equal(before.Wanted, now.Wanted) || before.Settled()):
		m.log.Info(subject+" reassignment started", append(attrs, "previous_replicas", formatNodes(metadata.NodesOf(before.Wanted)))...)
	}
}
