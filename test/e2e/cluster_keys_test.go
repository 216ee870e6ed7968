//go:build integration

package e2e

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// storeAtLeader sends a batch to the partition's leader until it is acknowledged, which must be at
// offset base. It returns the leader.
func storeAtLeader(t *testing.T, c *brokerproc.Cluster, topic rawclient.Topic, records []byte, base batch.Offset, down ...int) (leader int) {
	t.Helper()
	var a rawclient.ProduceResult
	eventually(t, func() (bool, string) {
		leader = leaderOf(t, c, topic, down...)
		conn := dialNode(t, c, leader)
		defer conn.Close()
		a = produce(t, conn, topic, records)
		return a.Code == 0, fmt.Sprintf("%+v", a)
	})
	if a.Base != base {
		t.Fatalf("node %d acknowledges the batch at offset %d, want %d", leader+1, a.Base, base)
	}
	return leader
}

// Each leader knows the keys of its predecessors, and obeys a change through any node at once.
func TestClusterKeysSurviveLeaderChanges(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	topic := replicatedTopic(t, c, nil)
	leader := storeAtLeader(t, c, topic, keyed("z"), 0)
	follower := dialNode(t, c, (leader+1)%3)
	mustAlter(t, follower, topic, "dedup.by", "header")
	id := newProducerID(t, follower)
	mixed, duplicates := keyedFrom(id, 0, "a b a"), keyedFrom(id, 3, "b a")
	storeAtLeader(t, c, topic, mixed, 1)
	storeAtLeader(t, c, topic, duplicates, scatteredBase)

	for i, word := range []string{"c", "d"} {
		killed := leader
		noError(t, c.Node(killed).Kill())
		storeAtLeader(t, c, topic, mixed, 1, killed)
		storeAtLeader(t, c, topic, duplicates, scatteredBase, killed)
		storeAtLeader(t, c, topic, keyed("a b"), 1, killed)
		leader = storeAtLeader(t, c, topic, keyed("b "+word), batch.Offset(4+2*i), killed)
		noError(t, c.Start(killed))
		awaitFullISR(t, c, topic)
	}
	storeAtLeader(t, c, topic, keyed("c"), 5)
	mustDeliver(t, c.Node(leader), topic, "0:z 1:a 2:b 5:c 7:d")
}

// A new replica gets the keys of deleted records with the snapshot.
func TestClusterKeysMoveWithTheirPartition(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: append([]string{"log.segment.entries=16"}, frequentChecks...)})
	topic := newKeyedTopic(t, dialNode(t, c, 0))
	const keys = 60
	from := storeAtLeader(t, c, topic, keyed("n0"), 0)
	conn := dialNode(t, c, from)
	for n := 1; n < keys; n++ {
		mustStore(t, conn, topic, keyed(numberedKeys(n, n+1)), batch.Offset(n))
	}
	_, err := conn.DeleteRecords(topic, 0, -1)
	noError(t, err)
	eventually(t, func() (bool, string) {
		segments, _ := filepath.Glob(filepath.Join(c.Config(from).Data, "groups", "0000000000000001", "*.log"))
		return len(segments) <= 2, fmt.Sprint(segments)
	})

	to := (from + 1) % 3
	resp := metadataOf(c, to, topic.Name)
	var move kadm.AlterPartitionAssignmentsReq
	for _, b := range resp.Brokers {
		if nodeOf(c, resp, b.NodeID) == to {
			move.Assign(topic.Name, 0, []int32{b.NodeID})
		}
	}
	moved, err := kadm.NewClient(newFranz(t, c.Node(to))).AlterPartitionAssignments(t.Context(), move)
	noError(t, err)
	noError(t, moved.Error())
	leaderOf(t, c, topic, from)

	storeAtLeader(t, c, topic, keyed(numberedKeys(0, keys)), 0, from)
	storeAtLeader(t, c, topic, keyed("n0 n60"), keys, from)
	mustDeliver(t, c.Node(to), topic, "61:n60")
}
