package node

import (
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// eventBreakdown is what the summary of a burst of events reports.
var eventBreakdown = loglimit.Breakdown{
	Count: []string{"topic", "leader", "removed", "added", "reason", "peer"},
	Sum:   []string{"segments", "bytes"},
}

// initEventLog sets up the operator log. Replica loops and the transport log through n.events,
// which neither blocks them nor lets thousands of partitions flood the log.
func (n *Node) initEventLog() {
	n.summarizer = loglimit.NewSummarizer(n.env.Logger, monotonic.Now, eventBreakdown)
	n.events = n.summarizer.Logger()
	n.metadataLog.init(n.events)
}

// groupAttrs returns the topic and partition of a Raft group as log attributes, or nil. It scans
// all partitions.
func (n *Node) groupAttrs(group seglog.GroupID) []any {
	if !n.metadataOpen.Load() {
		return nil
	}
	for _, t := range n.Topics().All() {
		for i, p := range t.Partitions {
			if p.Group == uint64(group) {
				return []any{"topic", t.Name, "partition", i}
			}
		}
	}
	return nil
}

// formatNodes formats node IDs as Kafka's tools do: 1,2,3.
func formatNodes(nodes []int32) string {
	ids := make([]string, len(nodes))
	for i, node := range nodes {
		ids[i] = strconv.Itoa(int(node))
	}
	return strings.Join(ids, ",")
}
