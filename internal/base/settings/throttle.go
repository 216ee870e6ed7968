package settings

import (
	"errors"
	"fmt"
	"math"
	"strings"
)

// The topic settings that select replicas for Kafka's replication throttle. Values does not hold
// them; see Throttles.
const (
	LeaderThrottledReplicas   = "leader.replication.throttled.replicas"
	FollowerThrottledReplicas = "follower.replication.throttled.replicas"
)

// Unthrottled is the default of Values.LeaderThrottledRate and Values.FollowerThrottledRate.
const Unthrottled = math.MaxInt64

const allReplicas = "*"

var throttledReplicaSettings = []Setting{
	{Name: FollowerThrottledReplicas, Type: list, put: func(*Values, int64) {},
		Help: "New replicas to which follower.replication.throttled.rate applies, as PARTITION:NODE, or * for all."},
	{Name: LeaderThrottledReplicas, Type: list, put: func(*Values, int64) {},
		Help: "Leaders to which leader.replication.throttled.rate applies, as PARTITION:NODE, or * for all."},
}

// parseReplicaList returns the canonical form of a list of replicas. A list that is too long for the
// cluster metadata becomes *: only replicas that move are throttled anyway.
func parseReplicaList(value string) (string, error) {
	if value == allReplicas {
		return value, nil
	}
	var items []string
	for item := range strings.SplitSeq(value, ",") {
		if item = strings.TrimSpace(item); item == "" {
			continue
		}
		left, right, _ := strings.Cut(item, ":")
		partition, partitionErr := ParseInt(left, 0, math.MaxInt32)
		node, nodeErr := ParseInt(right, 0, math.MaxInt32)
		if partitionErr != nil || nodeErr != nil {
			return "", errors.New("must be * or a list of PARTITION:NODE, such as 0:1,0:2")
		}
		items = append(items, fmt.Sprintf("%d:%d", partition, node))
	}
	if value = strings.Join(items, ","); len(value) > valueBytesMax {
		return allReplicas, nil
	}
	return value, nil
}

// Throttles reports whether the stored value of LeaderThrottledReplicas or FollowerThrottledReplicas
// includes a partition's replica on a node.
func Throttles(replicas string, partition, node int32) bool {
	return replicas == allReplicas || replicas != "" && strings.Contains(","+replicas+",", fmt.Sprintf(",%d:%d,", partition, node))
}
