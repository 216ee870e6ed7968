package clustercmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// replicaNodes has the nodes of each partition's replicas.
type replicaNodes map[adminclient.TopicPartition][]int32

// untilRebalanced is the Goal that no partition is moving. It fails if one of the moves has ended
// on the nodes where it began.
func untilRebalanced(reporter *cmdutil.Reporter, plan adminapi.Plan, list func() (replicaNodes, error)) cmdutil.Goal {
	return func(s adminapi.Status) (cmdutil.WorkLeft, error) {
		if s.Moving > 0 || plan.Count == 0 {
			return cmdutil.UntilMoved(s)
		}

		replicas, err := list()
		if err != nil {
			// The wait continues, if necessary with another node.
			return cmdutil.WorkLeft{Steps: 1, Text: fmt.Sprint("checking the moves: ", adminclient.Simplify(err))}, nil
		}
		return cmdutil.WorkLeft{}, checkMoved(reporter, plan, replicas)
	}
}

// listReplicas returns the replicas of all partitions that the principal may describe.
func listReplicas(ctx context.Context, node *kgo.Broker) (replicaNodes, error) {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.RequestTimeout)
	defer cancel()

	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, node)
	if err != nil {
		return nil, err
	}

	replicas := replicaNodes{}
	for _, t := range resp.Topics {
		if t.Topic == nil {
			continue
		}
		for _, p := range t.Partitions {
			replicas[adminclient.TopicPartition{Topic: *t.Topic, Partition: p.Partition}] = p.Replicas
		}
	}
	return replicas, nil
}

// checkMoved fails for a partition that is still on its old nodes. It accepts any other nodes,
// because a later move may have taken the partition there.
func checkMoved(reporter *cmdutil.Reporter, plan adminapi.Plan, replicas replicaNodes) error {
	unchecked := plan.Count - len(plan.Moves)
	var unmoved []adminapi.Move
	for _, m := range plan.Moves {
		nodes, listed := replicas[adminclient.TopicPartition{Topic: m.Topic, Partition: m.Partition}]
		switch {
		case !listed:
			unchecked++
		case sameNodes(nodes, m.From) && !sameNodes(nodes, m.To):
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
		cmdutil.FormatPartitions(len(unmoved)), first.Topic, first.Partition, cmdutil.NameNodes(first.From))
}

func sameNodes(a, b []int32) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}
