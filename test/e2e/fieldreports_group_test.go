package e2e

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

// A second consumer joined and never got partitions: it was taken for silent while it waited, or the group waited on for a member that
// had gone, or JoinGroup v0, which has no rebalance timeout, was given none (nisshi-io/nisshi issue 625, redpanda-data/redpanda issue
// 3300, kafka4beam/brod pull 465, streamnative/kop pull 380). Right is: the first member hears 27, both are told the next generation
// and one leader, and when the second dies the first has all partitions again a session later. `go run ./test/conformance` does it with
// different clients in one group.
func TestSecondConsumerGetsPartitions(t *testing.T) {
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir(), Set: quickGroups})
	for _, version := range []int16{0, 5} {
		t.Run(fmt.Sprint("v", version), func(t *testing.T) {
			c, group := dial(t, b), freshName()
			topic := newTopic(t, c, 3)
			for p := range int32(3) {
				storeNoise(t, c, topic, p, 10, 10)
			}
			first := &rawMember{t: t, c: c, version: version, group: group, topic: topic, session: patience}
			second := &rawMember{t: t, c: dial(t, b), version: version, group: group, topic: topic, session: time.Second}
			first.awaitCoordinator()
			first.join()
			first.joined(1, first)
			first.owns([]byte{0, 1, 2}, first.share(0, 1, 2))

			begun := time.Now()
			second.join()
			first.awaitRebalance()
			eventually(t, func() (bool, string) { // the second waits for longer than its session
				return first.heartbeat() == 27 && time.Since(begun) > second.session*3/2, "the rebalance has ended without the first member"
			})
			first.join()
			first.joined(2, first)
			second.joined(2, first)
			first.owns([]byte{0, 1}, first.share(0, 1), second.share(2))
			second.owns([]byte{2})
			if took := time.Since(begun); took > 5*time.Second {
				t.Errorf("stable after %v", took)
			}

			noError(t, second.c.Close())
			begun = time.Now()
			first.awaitRebalance()
			first.join()
			first.joined(3, first)
			first.owns([]byte{0, 1, 2}, first.share(0, 1, 2))
			if took := time.Since(begun); took > second.session+time.Second {
				t.Errorf("the first member has all partitions after %v", took)
			}
			if committed := first.consume(0) + first.consume(1) + first.consume(2); committed != 30 {
				t.Errorf("%d records are committed", committed)
			}
		})
	}
}

// rawMember is a member of a group on a connection of its own. An assignment is one byte for each partition.
type rawMember struct {
	t          *testing.T
	c          *rawclient.Client
	version    int16 // of JoinGroup
	group, id  string
	topic      rawclient.Topic
	session    time.Duration
	generation int32
}

func askAs[A kmsg.Response](m *rawMember, req kmsg.Request) A {
	m.t.Helper()
	a, err := rawclient.Roundtrip[A](m.c, req)
	noError(m.t, err)
	return a
}

func (m *rawMember) awaitCoordinator() {
	eventually(m.t, func() (bool, string) {
		found := askAs[*kmsg.FindCoordinatorResponse](m, &kmsg.FindCoordinatorRequest{CoordinatorKey: m.group})
		return found.ErrorCode == 0 && m.heartbeat() == 25, "no coordinator"
	})
}

// join does not wait for the generation.
func (m *rawMember) join() {
	m.t.Helper()
	req := &kmsg.JoinGroupRequest{
		Version: m.version, Group: m.group, MemberID: m.id, ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}},
		SessionTimeoutMillis: int32(m.session.Milliseconds()), RebalanceTimeoutMillis: int32(patience.Milliseconds()),
	}
	if m.id == "" && m.version >= 4 {
		a := askAs[*kmsg.JoinGroupResponse](m, req)
		if req.MemberID = a.MemberID; a.ErrorCode != 79 {
			m.t.Fatalf("join without an id: %+v", a)
		}
	}
	noError(m.t, m.c.Send(req))
}

func (m *rawMember) joined(generation int32, leader *rawMember) {
	m.t.Helper()
	answer, err := m.c.Receive()
	noError(m.t, err)
	a := answer.(*kmsg.JoinGroupResponse)
	if m.id, m.generation = a.MemberID, a.Generation; a.ErrorCode != 0 || a.Generation != generation || a.LeaderID != leader.id {
		m.t.Fatalf("join: %+v, want generation %d and leader %s", a, generation, leader.id)
	}
}

func (m *rawMember) share(partitions ...byte) kmsg.SyncGroupRequestGroupAssignment {
	return kmsg.SyncGroupRequestGroupAssignment{MemberID: m.id, MemberAssignment: partitions}
}

func (m *rawMember) owns(want []byte, assigns ...kmsg.SyncGroupRequestGroupAssignment) {
	m.t.Helper()
	a := askAs[*kmsg.SyncGroupResponse](m, &kmsg.SyncGroupRequest{Group: m.group, Generation: m.generation, MemberID: m.id, GroupAssignment: assigns})
	if a.ErrorCode != 0 || !slices.Equal(a.MemberAssignment, want) {
		m.t.Fatalf("sync: %+v, want partitions %v", a, want)
	}
}

func (m *rawMember) heartbeat() int16 {
	return askAs[*kmsg.HeartbeatResponse](m, &kmsg.HeartbeatRequest{Group: m.group, Generation: m.generation, MemberID: m.id}).ErrorCode
}

func (m *rawMember) awaitRebalance() {
	m.t.Helper()
	eventually(m.t, func() (bool, string) {
		code := m.heartbeat()
		return code == 27, fmt.Sprint("heartbeat: code ", code)
	})
}

// consume reads a partition to its end, commits that, and returns what the group has committed then.
func (m *rawMember) consume(partition int32) int64 {
	_, end, err := m.c.ReadLog(rawclient.FetchVersion, m.topic, partition)
	noError(m.t, err)
	askAs[*kmsg.OffsetCommitResponse](m, &kmsg.OffsetCommitRequest{
		Version: 2, Group: m.group, Generation: m.generation, MemberID: m.id,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: m.topic.Name, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: partition, Offset: int64(end)}}}},
	})
	return askAs[*kmsg.OffsetFetchResponse](m, &kmsg.OffsetFetchRequest{
		Version: 1, Group: m.group, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: m.topic.Name, Partitions: []int32{partition}}},
	}).Topics[0].Partitions[0].Offset
}
