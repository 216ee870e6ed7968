package admin_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// electRequest builds an ElectLeaders request for partitions of topic "t", or for all partitions if
// none is given.
func electRequest(version int16, partitions ...int32) *kmsg.ElectLeadersRequest {
	req := kmsg.NewPtrElectLeadersRequest()
	req.Version, req.TimeoutMillis = version, 5000
	if len(partitions) > 0 {
		req.Topics = []kmsg.ElectLeadersRequestTopic{{Topic: "t", Partitions: partitions}}
	}
	return req
}

// formatElections formats the top-level error code, then each partition with its own.
func formatElections(resp *kmsg.ElectLeadersResponse) string {
	s := []string{fmt.Sprint(resp.ErrorCode)}
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			s = append(s, fmt.Sprintf("%s/%d:%d", topic.Topic, p.Partition, p.ErrorCode))
		}
	}
	return strings.Join(s, " ")
}

func TestElectLeaders(t *testing.T) {
	node := fakenode.ThreeNodes()
	node.ElectFunc = func(_ string, index int32) error {
		return map[int32]error{
			1: errcode.ErrElectionNotNeeded, 2: errcode.ErrPreferredNotAvailable, 3: errcode.ErrNoLeader, 4: fmt.Errorf("ask: %w", context.DeadlineExceeded),
		}[index]
	}
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for v := int16(0); v <= 2; v++ {
			ask := func(req *kmsg.ElectLeadersRequest) *kmsg.ElectLeadersResponse {
				return kafkatest.Ask[*kmsg.ElectLeadersResponse](c, req)
			}
			resp := ask(electRequest(v, 0, 1, 2, 3, 4, 5, -1))
			if got := formatElections(resp); got != "0 t/0:0 t/1:84 t/2:80 t/3:5 t/4:7 t/5:3 t/-1:3" {
				t.Errorf("v%d: %s", v, got)
			}
			for _, p := range resp.Topics[0].Partitions {
				if (p.ErrorMessage == nil) != (p.ErrorCode == 0) {
					t.Errorf("v%d: %+v", v, p)
				}
			}
			unknown := electRequest(v, 0)
			unknown.Topics[0].Topic = "u"
			if got := formatElections(ask(unknown)); got != "0 u/0:3" {
				t.Errorf("v%d: %s", v, got)
			}
			// A request for all partitions omits those that need no election.
			node.Elected = nil
			if got := formatElections(ask(electRequest(v))); got != "0 t/3:5 t/4:7" {
				t.Errorf("v%d: all partitions: response = %s, want 0 t/3:5 t/4:7", v, got)
			}
			slices.Sort(node.Elected)
			if got := strings.Join(node.Elected, " "); got != "t/3 t/4" {
				t.Errorf("v%d: elected = %s, want t/3 t/4", v, got)
			}
			none := electRequest(v, 0)
			none.Topics = []kmsg.ElectLeadersRequestTopic{}
			if got := formatElections(ask(none)); got != "0" {
				t.Errorf("v%d: no partitions: response = %s, want 0", v, got)
			}
			if v == 0 {
				continue
			}
			// An unclean election is rejected for each partition that would need it.
			node.Elected = nil
			unclean, all, invalid := electRequest(v, 3, 0, 5), electRequest(v), electRequest(v, 0)
			unclean.ElectionType, all.ElectionType, invalid.ElectionType = 1, 1, 2
			for req, want := range map[*kmsg.ElectLeadersRequest]string{unclean: "0 t/3:42 t/0:84 t/5:3", all: "0 t/3:42", invalid: "42 t/0:42"} {
				if got := formatElections(ask(req)); got != want || len(node.Elected) > 0 {
					t.Errorf("v%d: type %d: response = %s, elected = %v; want %s and no election", v, req.ElectionType, got, node.Elected, want)
				}
			}
			if text := *ask(unclean).Topics[0].Partitions[0].ErrorMessage; !strings.Contains(text, "can lose acknowledged records") {
				t.Errorf("v%d: unclean election: message = %q, want the reason", v, text)
			}
		}
	})
}

// Node errors and concurrently completed elections are reported as Kafka reports them.
func TestElectLeadersErrors(t *testing.T) {
	node := fakenode.ThreeNodes()
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for err, want := range map[error]string{
			raftgroup.ErrStopped: "0 t/3:7 t/4:7", raftgroup.ErrNotLeader: "0 t/3:5 t/4:5", errcode.ErrElectionNotNeeded: "0", nil: "0 t/3:0 t/4:0",
		} {
			node.ElectFunc = func(string, int32) error { return err }
			if got := formatElections(kafkatest.Ask[*kmsg.ElectLeadersResponse](c, electRequest(2))); got != want {
				t.Errorf("%v: %s, want %s", err, got, want)
			}
		}
	})
}

func TestFranzElectsLeaders(t *testing.T) {
	node := fakenode.ThreeNodes()
	h := servertest.Start(t, request.Config{}, node)
	defer h.Stop()
	admin := kadm.NewClient(h.FranzClient(t))
	defer admin.Close()
	set := kadm.TopicsSet{}
	set.Add("t", 0, 4)
	results, err := admin.ElectLeaders(t.Context(), kadm.ElectPreferredReplica, set)
	if err != nil || results["t"][0].Err != nil || results["t"][4].Err != nil || len(results["t"]) != 2 {
		t.Errorf("%+v, %v", results, err)
	}
	slices.Sort(node.Elected)
	if got := strings.Join(node.Elected, " "); got != "t/0 t/4" {
		t.Errorf("elected = %s, want t/0 t/4", got)
	}
}
