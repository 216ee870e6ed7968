package groups_test

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// someDeliveries says that offset 3 has been delivered twice, and that 4 to 8 are finished.
const someDeliveries = "\x01\x09\x03\x01\x00\x02\x05\x03\x00"

// addMirror creates the mirror copy, whose leader has the offsets 0 to 9.
func (s *shareClient) addMirror() {
	notes := metadata.MirrorNotes(adminapi.NewMirror{Source: adminapi.MirrorSource{Cluster: "old", Topic: [16]byte{1}}}, 1)
	s.Node.Mu.Lock()
	defer s.Node.Mu.Unlock()

	s.Node.PlaceTopic("copy", [][]int32{{fakenode.ID}}, notes)
	s.Node.Shares[fakenode.Key{Topic: kafkatest.TopicID("copy")}] = share.LeaderProgress{HighWatermark: 10}
}

// importDeliveries sets the start offset 3 in partition 0 of a topic.
func (s *shareClient) importDeliveries(clientID, topic, deliveries string) string {
	p := kmsg.AlterShareGroupOffsetsRequestTopicPartition{StartOffset: 3}
	wire.SetDeliveries(&p.UnknownTags, deliveries)
	req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: "s"}
	req.Topics = []kmsg.AlterShareGroupOffsetsRequestTopic{{Topic: topic, Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{p}}}

	client := s.FranzClient(s.t, kgo.ClientID(clientID))
	defer client.Close()
	resp, err := req.RequestWith(s.t.Context(), client.SeedBrokers()[0])
	if err != nil || resp.ErrorCode != 0 {
		s.t.Fatalf("response = %+v, error %v", resp, err)
	}
	return codeName(resp.Topics[0].Partitions[0].ErrorCode)
}

func (s *shareClient) exportRows(topics ...kmsg.DescribeShareGroupOffsetsRequestGroupTopic) kmsg.DescribeShareGroupOffsetsResponseGroup {
	query := kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: "s", Topics: topics}
	wire.SetDeliveries(&query.UnknownTags, "")
	req := &kmsg.DescribeShareGroupOffsetsRequest{Version: 1, Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{query}}
	return kafkatest.Ask[*kmsg.DescribeShareGroupOffsetsResponse](s.c, req).Groups[0]
}

// export returns the deliveries of the first partition, "untold", or the name of the group's error.
func (s *shareClient) export(topics ...kmsg.DescribeShareGroupOffsetsRequestGroupTopic) string {
	g := s.exportRows(topics...)
	if g.ErrorCode != 0 {
		return codeName(g.ErrorCode)
	}
	if deliveries, told := wire.DeliveriesOf(&g.Topics[0].Partitions[0].UnknownTags); told {
		return deliveries
	}
	return "untold"
}

func TestOnlyTheCopierSetsDeliveries(t *testing.T) {
	runShares(t, func(s *shareClient) {
		s.finalize()
		s.addMirror()
		s.want(s.importDeliveries("app", "t", someDeliveries), "INVALID_REQUEST")
		s.want(s.importDeliveries(adminapi.CopierClientID, "t", someDeliveries), "POLICY_VIOLATION")
		s.want(s.importDeliveries(adminapi.CopierClientID, "copy", someDeliveries[:6]), "INVALID_REQUEST")
		s.want(s.offsets(), "")

		s.want(s.importDeliveries(adminapi.CopierClientID, "copy", someDeliveries), "NONE")
		s.want(s.offsets(), "copy/0: start 3, lag 2, locked 0, dead letters 0")
		s.want(s.export(), someDeliveries)
		s.want(s.export(kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: "copy", Partitions: []int32{0}}), someDeliveries)
	})
}

// A node that lacks version 6 could be asked to join, or to apply the frame.
func TestDeliveriesNeedClusterVersion6(t *testing.T) {
	runShares(t, func(s *shareClient) {
		s.addMirror()
		s.want(s.importDeliveries(adminapi.CopierClientID, "copy", someDeliveries), "NONE")
		s.want(s.offsets(), "copy/0: start 3, lag 7, locked 0, dead letters 0")
		s.want(s.export(), "untold")
	})
}

// wideExport returns how many partitions of the topic wide a client gets with deliveries of a size.
func (s *shareClient) wideExport(size int) (partitions int) {
	client := s.FranzClient(s.t)
	defer client.Close()

	groups := adminclient.GroupSet{adminclient.AnyCoordinator: {"s"}}
	for _, p := range adminclient.New(client, adminclient.Timeouts{Request: time.Minute}).ExportShareGroups(s.t.Context(), groups)["s"].Value {
		if p.Deliveries != nil && len(*p.Deliveries) == size {
			partitions++
		}
	}
	return partitions
}

// A response has room for eight of the largest deliveries, and the client asks again for the others.
func TestDeliveriesBeyondOneResponseAreExportedInPages(t *testing.T) {
	runShares(t, func(s *shareClient) {
		const partitions = 9
		s.finalize()
		topic := s.Node.AddTopic("wide", partitions)
		largest := share.Deliveries(strings.Repeat("x", share.DeliveriesBytesMax))
		setLeader := func(index int32, id share.StateID) {
			s.Node.Mu.Lock()
			defer s.Node.Mu.Unlock()
			position := share.Position{ID: id, Deliveries: largest}
			s.Node.Shares[fakenode.Key{Topic: topic.ID, Index: index}] = share.LeaderProgress{Progress: share.Progress{Position: position}}
		}

		// The states of leaders that have missed a reset use up the room without being sent.
		for i := range int32(partitions) {
			s.alter(i, 0, "wide")
			<-s.events
			setLeader(i, share.StateID{1})
		}
		if got := s.wideExport(0); got != partitions {
			s.t.Errorf("%d partitions have the coordinator's position, want %d", got, partitions)
		}

		for i := range int32(partitions) {
			stored, err := s.Coordinator.ReportShare(s.t.Context(), share.Report{Group: "s", Topic: topic.ID, Partition: i})
			if err != nil {
				s.t.Fatal(err)
			}
			setLeader(i, stored.ID)
		}
		if got := s.wideExport(len(largest)); got != partitions {
			s.t.Errorf("%d partitions have their leader's deliveries, want %d", got, partitions)
		}

		repeated := kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: "wide", Partitions: make([]int32, 1000)}
		s.want(codeName(s.exportRows(repeated).Topics[0].Partitions[8].ErrorCode), "COORDINATOR_LOAD_IN_PROGRESS")
	})
}
