package clustercmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// topicPartitions has the partitions of each topic by their indexes.
type topicPartitions map[string]map[int32]kmsg.MetadataResponseTopicPartition

// untilRebalanced is the Goal that no partition is moving. It fails if one of the moves has ended
// on the nodes where it began.
func untilRebalanced(reporter *cmdutil.Reporter, plan adminapi.Plan, list func() (topicPartitions, error)) cmdutil.Goal {
	return func(s adminapi.Status) (cmdutil.WorkLeft, error) {
		if s.Moving > 0 || plan.Count == 0 {
			return cmdutil.UntilMoved(s)
		}

		topics, err := list()
		if err != nil {
			// The wait continues, if necessary with another node.
			return cmdutil.WorkLeft{Steps: 1, Text: fmt.Sprint("checking the moves: ", adminclient.Simplify(err))}, nil
		}
		return cmdutil.WorkLeft{}, checkMoved(reporter, plan, topics)
	}
}

// listPartitions returns all partitions that the principal may describe.
func listPartitions(ctx context.Context, node *kgo.Broker) (topicPartitions, error) {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.RequestTimeout)
	defer cancel()

	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, node)
	if err != nil {
		return nil, err
	}

	topics := topicPartitions{}
	for _, t := range resp.Topics {
		if t.Topic == nil {
			continue
		}
		topics[*t.Topic] = map[int32]kmsg.MetadataResponseTopicPartition{}
		for _, p := range t.Partitions {
			topics[*t.Topic][p.Partition] = p
		}
	}
	return topics, nil
}

// checkMoved fails for a partition that is still on its old nodes. It accepts any other nodes,
// because a later move may have taken the partition there.
func checkMoved(reporter *cmdutil.Reporter, plan adminapi.Plan, topics topicPartitions) error {
	unchecked := plan.Count - len(plan.Moves)
	var unmoved []adminapi.Move
	for _, m := range plan.Moves {
		p, listed := topics[m.Topic][m.Partition]
		switch {
		case !listed:
			unchecked++
		case sameNodes(p.Replicas, m.From) && !sameNodes(p.Replicas, m.To):
			unmoved = append(unmoved, m)
		}
	}

	if unchecked > 0 {
		reporter.Printf("warning: cannot check the moves of %s: they were not listed, their topics were deleted, "+
			"or you may not describe them", cmdutil.FormatPartitions(unchecked))
	}
	if len(unmoved) == 0 {
		return nil
	}

	first := unmoved[0]
	return fmt.Errorf("the moves of %s were canceled or reversed; %s/%d is still on %s",
		cmdutil.FormatPartitions(len(unmoved)), first.Topic, first.Partition, humanize.Nodes(first.From))
}

func sameNodes(a, b []int32) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}
