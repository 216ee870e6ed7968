package server_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// nodeWithMirror returns a node whose topic "t" is a mirror, and a function that changes its state.
func nodeWithMirror(t *testing.T) (*fakenode.Node, func(adminapi.MirrorState)) {
	node := fakenode.New()
	source := adminapi.MirrorSource{Cluster: "old", Topic: [16]byte{1}}
	node.PlaceTopic("t", [][]int32{{fakenode.ID}}, metadata.MirrorNotes(adminapi.NewMirror{Source: source}, 1))

	return node, func(state adminapi.MirrorState) {
		topic, _ := node.Topics().ByName("t")
		node.Mu.Lock()
		defer node.Mu.Unlock()
		node.Apply(&metadata.AlterTopic{Name: "t", ID: topic.ID, Change: topic.MirrorChange(state)})
	}
}

// POLICY_VIOLATION is fatal, and the mirror may have been promoted through another node.
func TestProducerIsRejectedOnlyOnConfirmedMetadata(t *testing.T) {
	node, setState := nodeWithMirror(t)
	servertest.Run(t, server.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		for _, step := range []struct {
			refresh func() error
			want    string
		}{
			{func() error { return nil }, failedWith(kerr.PolicyViolation)},
			{func() error { return raftgroup.ErrNotLeader }, failedWith(kerr.NotLeaderForPartition)},
			{func() error { setState(adminapi.MirrorSealed); setState(adminapi.MirrorPromoted); return nil }, storedAt(0)},
		} {
			node.Mu.Lock()
			node.RefreshFunc = step.refresh
			node.Mu.Unlock()
			kafkatest.WantProduced(t, kafkatest.RoundTrip(c, kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, ""))), step.want)
		}
	})
}

func TestCopierCommitsNoOffsetWithoutALease(t *testing.T) {
	node, _ := nodeWithMirror(t)
	servertest.RunWithCoordinator(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, _ *kafkatest.Client) {
		client := h.FranzClient(t, kgo.ClientID(adminapi.CopierClientID))
		defer client.Close()
		req := &kmsg.OffsetCommitRequest{Group: "g", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "t", TopicID: kafkatest.TopicID("t"), Partitions: []kmsg.OffsetCommitRequestTopicPartition{{}}},
		}}

		for _, want := range []error{nil, kerr.NotCoordinator} {
			resp, err := req.RequestWith(t.Context(), client.Broker(fakenode.ID))
			if err == nil {
				err = kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
			}
			if !errors.Is(err, want) {
				t.Errorf("commit error = %v, want %v", err, want)
			}
			node.LeaseExpired.Store(true)
		}
	})
}

func TestCopierChangesNoConfigOfAMirrorThatIsSealedMeanwhile(t *testing.T) {
	node, setState := nodeWithMirror(t)
	node.BeforeChange = func() { setState(adminapi.MirrorSealed) }
	servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, _ *kafkatest.Client) {
		client := h.FranzClient(t, kgo.ClientID(adminapi.CopierClientID))
		defer client.Close()

		change := []kadm.AlterConfig{{Name: "retention.ms", Value: new("5")}}
		results, err := kadm.NewClient(client).AlterTopicConfigs(t.Context(), change, "t")
		if topic, _ := node.Topics().ByName("t"); err != nil || results[0].Err == nil || topic.Settings["retention.ms"] != "" {
			t.Errorf("results = %+v, %v; settings = %v", results, err, topic.Settings)
		}
	})
}

func TestCopierChangesGroupsOnlyWhileAMirrorIsCopied(t *testing.T) {
	node, setState := nodeWithMirror(t)
	servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, _ *kafkatest.Client) {
		client := h.FranzClient(t, kgo.ClientID(adminapi.CopierClientID))
		defer client.Close()
		copier := adminclient.Client{Kafka: client}

		for i, state := range []adminapi.MirrorState{adminapi.MirrorCopying, adminapi.MirrorSealed, adminapi.MirrorPromoted} {
			var want error
			if state != adminapi.MirrorCopying {
				setState(state)
				want = kerr.PolicyViolation
			}

			topic := fmt.Sprint("dlq.", i)
			owner := acl.OwnerNote(topic, acl.Client{Principal: "User:team"})
			err := copier.AlterGroupConfigs(t.Context(), "g", map[string]string{letterTopic: topic, adminapi.OwnerConfig(letterTopic): owner}, nil, false)

			stored := node.Topics().GroupSettings("g")
			if _, owned := request.Owner(stored, letterTopic); !errors.Is(err, want) || stored[letterTopic] != "dlq.0" || !owned {
				t.Errorf("%s: error = %v, want %v; stored: %v", state, err, want, stored)
			}
		}
	})
}

// The client ID proves nothing, and the copier can set a dead-letter topic without an owner.
func TestCopierOfGroupsNeedsAlterOnTheCluster(t *testing.T) {
	runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
		client := g.FranzClient(t, kgo.ClientID(adminapi.CopierClientID))
		defer client.Close()
		copier := adminclient.Client{Kafka: client}

		g.grant(acl.AlterConfigs, acl.Group("g"))
		err := copier.AlterGroupConfigs(t.Context(), "g", map[string]string{letterTopic: "dlq.a"}, nil, false)
		if !errors.Is(err, kerr.ClusterAuthorizationFailed) {
			t.Errorf("error = %v, want CLUSTER_AUTHORIZATION_FAILED", err)
		}
	})
}
