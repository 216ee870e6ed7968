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

// untilRebalanced is the Goal that no partition is moving. It fails if one of the moves has ended
// on the nodes where it began.
func untilRebalanced(ctx context.Context, reporter *cmdutil.Reporter, a *cmdutil.ClusterAdmin, moves []adminapi.Move) cmdutil.Goal {
	return func(s adminapi.Status) (cmdutil.WorkLeft, error) {
		if s.Moving > 0 || len(moves) == 0 {
			return cmdutil.UntilMoved(s)
		}

		// Only the node that gave the status is known to have seen the moves end. If it fails now, the
		// wait continues with another.
		replicas, err := listReplicas(ctx, a.Node())
		if err != nil {
			return cmdutil.WorkLeft{Steps: 1, Text: fmt.Sprint("checking the moves: ", adminclient.Simplify(err))}, nil
		}
		return cmdutil.WorkLeft{}, checkMoved(reporter, moves, replicas)
	}
}

// listReplicas returns the replicas of all partitions that the principal may describe.
func listReplicas(ctx context.Context, node *kgo.Broker) (map[adminclient.TopicPartition][]int32, error) {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.RequestTimeout)
	defer cancel()

	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, node)
	if err != nil {
		return nil, err
	}

	replicas := map[adminclient.TopicPartition][]int32{}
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
func checkMoved(reporter *cmdutil.Reporter, moves []adminapi.Move, replicas map[adminclient.TopicPartition][]int32) error {
	unlisted := 0
	for _, m := range moves {
		nodes, listed := replicas[adminclient.TopicPartition{Topic: m.Topic, Partition: m.Partition}]
		switch {
		case !listed:
			unlisted++
		case sameNodes(nodes, m.From) && !sameNodes(nodes, m.To):
			return fmt.Errorf("%s/%d is still on %s, because its move was canceled or reversed; see `oncemq cluster status`",
				m.Topic, m.Partition, cmdutil.NameNodes(nodes))
		}
	}

	if unlisted > 0 {
		reporter.Printf("warning: cannot check the moves of %s, in topics that were deleted or that you may not describe",
			cmdutil.FormatPartitions(unlisted))
	}
	return nil
}

func sameNodes(a, b []int32) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}
