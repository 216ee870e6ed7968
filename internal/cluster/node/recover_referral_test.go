package node

import (
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// Node 1 is dead. Node 2 has lost two committed entries, and node 3 has only the first of them.
func TestSurvivorThatLostMetadataRefersRecoveryToNewerOne(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
		m.net.Isolate(m.founders[1])
		m.createOn("later", nil, 0)
		advance(time.Second)
		end, _ := datadir.EndOfLog(m.nodes[2].metadata.Segments())
		m.kill(0)
		m.nodes[1].metadata.Receive(&pb.Message{ // as if node 2 had acknowledged both
			Type: pb.MsgHeartbeat.Enum(), From: new(uint64(replicaOn(1))), To: new(uint64(replicaOn(2))),
			Term: new(uint64(end.Term)), Commit: new(uint64(end.Index + 1)),
		})
		advance(time.Second)
		m.stopAll()
		m.net.Reconnect(m.founders[1])
		_, err := m.recoverMetadata(2, 1)
		wantErrorText(t, err, metadata.ErrCannotRecover, "run this command there first")

		m.mustRecoverMetadata(1, 1)
		second, third := m.launchFounder(1), m.launchFounder(2)
		advance(15 * time.Second)
		second.stop()
		third.stop()
		m.mustRecoverMetadata(2, 1)
		m.mustRestart(1, 2)
		m.awaitTopic(1, "later")
	})
}
