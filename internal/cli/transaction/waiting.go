package transaction

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// topicDetails is the metadata of topics by name.
type topicDetails = adminclient.Results[string, kadm.TopicDetail]

func lacksMarkers(t adminclient.Transaction) bool { return t.Open() && t.State != txn.StateOngoing }

// lookUpAwaited returns the topics on which a transaction lacks markers.
func lookUpAwaited(ctx context.Context, c *cmdutil.Connection, t adminclient.Transaction) topicDetails {
	if !lacksMarkers(t) || len(t.Topics) == 0 {
		return nil
	}

	var names []string
	for _, topic := range t.Topics {
		names = append(names, topic.Topic)
	}
	return c.LookupTopics(ctx, names)
}

// explainWait returns lines that say what an open transaction waits for.
func explainWait(t adminclient.Transaction, awaited topicDetails) []string {
	switch {
	case !t.Open():
		return nil
	case !lacksMarkers(t):
		return []string{"waiting for its producer to commit or abort, or for its timeout"}
	case len(t.Topics) == 0:
		return []string{"waiting for markers on topics that were deleted or that you may not describe"}
	}

	lines := []string{"waiting for markers on these partitions; until then, no other transaction of this ID can begin or end"}
	for _, topic := range t.Topics {
		detail := awaited[topic.Topic]
		if detail.Err != nil {
			lines = append(lines, fmt.Sprintf("%s: cannot get its leaders: %v", topic.Topic, adminclient.Simplify(detail.Err)))
			continue
		}

		for _, index := range topic.Partitions {
			if problem := problemOf(detail.Value.Partitions[index]); problem != "" {
				lines = append(lines, fmt.Sprintf("%s/%d: %s", topic.Topic, index, problem))
			}
		}
	}
	return lines
}

// problemOf says what may keep a partition from storing a marker, as far as its metadata shows.
func problemOf(p kadm.PartitionDetail) string {
	switch {
	case p.Leader < 0:
		return "no leader; nodes with a replica: " + humanize.IDs(p.Replicas)
	case len(p.ISR) < len(p.Replicas):
		return fmt.Sprintf("only %d of %d replicas in sync", len(p.ISR), len(p.Replicas))
	}
	return ""
}
