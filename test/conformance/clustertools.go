package main

import (
	"context"
	_ "embed"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

//go:embed clustertools.txt
var clusterToolsScript string

// startCluster starts the four nodes that clustertools.txt expects.
func startCluster(ctx context.Context, binary, dir string) (*target, error) {
	cluster, err := brokerproc.StartCluster(brokerproc.ClusterConfig{
		Binary: binary, Dir: dir, Nodes: 4, Set: []string{
			"auto.leader.rebalance.enable=false", "offsets.topic.num.partitions=1", "group.consumer.assignment.interval.ms=0",
		},
	})
	if err != nil {
		return nil, err
	}
	t, err := awaitCluster(ctx, "OnceMQ", cluster)
	if err == nil {
		t.actions = clusterActions(cluster)
	}
	return t, err
}

// clusterActions returns the commands that the top of clustertools.txt describes.
func clusterActions(cluster *brokerproc.Cluster) map[string]action {
	epochs := map[string]int32{}
	return map[string]action{
		"oncemq": func(ctx context.Context, args []string) ([]string, error) {
			out, err := exec.CommandContext(ctx, cluster.Config(0).Binary, args...).CombinedOutput()
			return strings.FieldsFunc(string(out), func(r rune) bool { return r == '\n' }), err
		},
		"kill-node": func(_ context.Context, args []string) ([]string, error) {
			id, err := strconv.Atoi(args[0])
			if err != nil {
				return nil, err
			}
			return nil, cluster.Node(id - 1).Kill()
		},
		"heartbeat": func(ctx context.Context, args []string) ([]string, error) {
			return sendHeartbeat(ctx, cluster.Addr(0), args[0], args[1], epochs)
		},
	}
}

// sendHeartbeat sends a member's next heartbeat to the consumer group that is named after a topic,
// and prints the size of a new assignment. epochs has the members that have joined.
func sendHeartbeat(ctx context.Context, broker, topic, member string, epochs map[string]int32) (lines []string, _ error) {
	client, err := kgo.NewClient(kgo.SeedBrokers(broker))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group, req.MemberID, req.MemberEpoch = topic, member, epochs[member]
	if req.MemberEpoch == 0 {
		req.RebalanceTimeoutMillis = int32(time.Hour.Milliseconds())
		req.SubscribedTopicNames, req.Topics = []string{topic}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return nil, err
	}
	epochs[member] = resp.MemberEpoch
	if resp.Assignment != nil {
		for _, t := range resp.Assignment.Topics {
			lines = append(lines, fmt.Sprint("partitions: ", len(t.Partitions)))
		}
	}
	return lines, kerr.ErrorForCode(resp.ErrorCode)
}
