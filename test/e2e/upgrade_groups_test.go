//go:build soak

package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The first release loads an offset with its own retention time, and a group whose record is far
// above that release's limits. It replicates and rewrites both, and deletes neither.
func TestRollbackAndUpgradeKeepGroupRecords(t *testing.T) {
	t.Parallel()
	released := buildRelease(t, brokerproc.FirstRelease)
	c := startAtVersion1(t, released, brokerproc.ClusterConfig{Nodes: 3, Set: []string{
		noLeaderRebalance, "offsets.topic.num.partitions=1", "offsets.retention.check.interval.ms=100", "group.initial.rebalance.delay.ms=0",
	}})
	topic := replicatedTopic(t, c, nil)
	m := &rawMember{t: t, c: dial(t, c.Node(0)), group: "large", topic: topic}
	roundtripAs[*kmsg.FindCoordinatorResponse](m, &kmsg.FindCoordinatorRequest{CoordinatorKey: m.group})
	offsets, err := rawtest.FindTopic(m.c, "__consumer_offsets")
	noError(t, err)
	findCoordinator := func() {
		eventually(t, func() (bool, string) {
			for node := range c.Nodes() {
				if m.c = dial(t, c.Node(node)); roundtripAs[*kmsg.OffsetFetchResponse](m, &kmsg.OffsetFetchRequest{Version: 2, Group: "kept"}).ErrorCode == 0 {
					return true, ""
				}
			}
			return false, "no coordinator"
		})
	}
	findCoordinator()
	formLargeGroup(m)
	commitWithRetention(m, "kept", 30*24*time.Hour, 1)
	check := func(when string) {
		findCoordinator()
		fetched := roundtripAs[*kmsg.OffsetFetchResponse](m, &kmsg.OffsetFetchRequest{Version: 2, Group: "kept"})
		if len(fetched.Topics) != 1 || fetched.Topics[0].Partitions[0].Offset != 7 || m.heartbeat() != 0 {
			t.Fatalf("%s: offsets = %+v and heartbeat code = %d, want offset 7 and 0", when, fetched, m.heartbeat())
		}
	}
	restartAllWith(t, c, released)
	check("after the rollback")
	eventually(t, func() (bool, string) {
		commitWithRetention(m, "filler", time.Hour, 100)
		start, _, err := m.c.Offsets(offsets, 0)
		return err == nil && start > 0, "the first release has not rewritten the log"
	})
	restartAllWith(t, c, oncemq(t))
	check("after the upgrade")
}

// formLargeGroup makes m the only member of a stable group with a record of 20 MiB.
func formLargeGroup(m *rawMember) {
	joined := roundtripAs[*kmsg.JoinGroupResponse](m, &kmsg.JoinGroupRequest{
		Version: 3, Group: m.group, SessionTimeoutMillis: 600_000, RebalanceTimeoutMillis: 60_000,
		ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: make([]byte, 20<<20)}},
	})
	m.id, m.generation = joined.MemberID, joined.Generation
	m.owns([]byte{0}, m.share(0))
}

// commitWithRetention commits offset 7 the given number of times, each with 4 KB of metadata.
func commitWithRetention(m *rawMember, group string, retention time.Duration, times int) {
	m.t.Helper()
	topic := kmsg.OffsetCommitRequestTopic{Topic: m.topic.Name}
	for range times {
		topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{Offset: 7, Metadata: new(fmt.Sprintf("%4000s", ""))})
	}
	resp, err := rawclient.Roundtrip[*kmsg.OffsetCommitResponse](m.c, &kmsg.OffsetCommitRequest{
		Version: 2, Group: group, Generation: -1, RetentionTimeMillis: retention.Milliseconds(), Topics: []kmsg.OffsetCommitRequestTopic{topic},
	})
	if err != nil || resp.Topics[0].Partitions[0].ErrorCode != 0 {
		m.t.Fatalf("commit: %+v, %v", resp, err)
	}
}
