//go:build integration

package e2e

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Regression test for a second consumer that never got partitions, because its session expired
// while it waited, the group waited for a departed member, or JoinGroup v0 got no rebalance timeout
// (nisshi-io/nisshi issue 625, redpanda-data/redpanda issue 3300, kafka4beam/brod pull 465,
// streamnative/kop pull 380). The first member gets REBALANCE_IN_PROGRESS, both join the next
// generation under one leader, and one session timeout after the second dies the first owns all
// partitions. `go run ./test/conformance` repeats this with mixed clients.
func TestSecondConsumerGetsPartitions(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir(), Set: quickGroups})
	for _, version := range []int16{0, 5} {
		t.Run(fmt.Sprint("v", version), func(t *testing.T) {
			c, group := dial(t, b), freshName()
			topic := newTopic(t, c, 3)
			for p := range int32(3) {
				storeNoise(t, c, topic, p, 10, 10)
			}
			first := &rawMember{t: t, c: c, version: version, group: group, topic: topic, session: waitTimeout}
			second := &rawMember{t: t, c: dial(t, b), version: version, group: group, topic: topic, session: time.Second}
			first.awaitCoordinator()
			first.join()
			first.joined(1, first)
			first.owns([]byte{0, 1, 2}, first.share(0, 1, 2))

			began := time.Now()
			second.join()
			first.awaitRebalance()
			eventually(t, func() (bool, string) {
				// make the second member wait longer than its session timeout
				return first.heartbeat() == 27 && time.Since(began) > second.session*3/2, "rebalance completed without the first member"
			})
			first.join()
			first.joined(2, first)
			second.joined(2, first)
			first.owns([]byte{0, 1}, first.share(0, 1), second.share(2))
			second.owns([]byte{2})
			if took := time.Since(began); took > 5*time.Second {
				tooSlow(t, "group became stable after %v", took)
			}

			noError(t, second.c.Close())
			began = time.Now()
			first.awaitRebalance()
			first.join()
			first.joined(3, first)
			first.owns([]byte{0, 1, 2}, first.share(0, 1, 2))
			if took := time.Since(began); took > second.session+time.Second {
				tooSlow(t, "first member regained all partitions after %v", took)
			}
			if committed := first.consume(0) + first.consume(1) + first.consume(2); committed != 30 {
				t.Errorf("committed records = %d, want 30", committed)
			}
		})
	}
}

// rawMember is a consumer group member with its own connection. An assignment is one byte per
// partition.
type rawMember struct {
	t          *testing.T
	c          *rawclient.Client
	version    int16 // JoinGroup version
	group, id  string
	topic      rawclient.Topic
	session    time.Duration
	generation int32
}

func roundtripAs[A kmsg.Response](m *rawMember, req kmsg.Request) A {
	m.t.Helper()
	a, err := rawclient.Roundtrip[A](m.c, req)
	noError(m.t, err)
	return a
}

func (m *rawMember) awaitCoordinator() {
	eventually(m.t, func() (bool, string) {
		found := roundtripAs[*kmsg.FindCoordinatorResponse](m, &kmsg.FindCoordinatorRequest{CoordinatorKey: m.group})
		return found.ErrorCode == 0 && m.heartbeat() == 25, "no coordinator"
	})
}

// join sends JoinGroup without waiting for the rebalance to complete.
func (m *rawMember) join() {
	m.t.Helper()
	req := &kmsg.JoinGroupRequest{
		Version: m.version, Group: m.group, MemberID: m.id, ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}},
		SessionTimeoutMillis: int32(m.session.Milliseconds()), RebalanceTimeoutMillis: int32(waitTimeout.Milliseconds()),
	}
	if m.id == "" && m.version >= 4 {
		a := roundtripAs[*kmsg.JoinGroupResponse](m, req)
		if req.MemberID = a.MemberID; a.ErrorCode != 79 {
			m.t.Fatalf("join without a member ID = %+v, want MEMBER_ID_REQUIRED", a)
		}
	}
	noError(m.t, m.c.Send(req))
}

func (m *rawMember) joined(generation int32, leader *rawMember) {
	m.t.Helper()
	resp, err := m.c.Receive()
	noError(m.t, err)
	a := resp.(*kmsg.JoinGroupResponse)
	if m.id, m.generation = a.MemberID, a.Generation; a.ErrorCode != 0 || a.Generation != generation || a.LeaderID != leader.id {
		m.t.Fatalf("join: %+v, want generation %d and leader %s", a, generation, leader.id)
	}
}

func (m *rawMember) share(partitions ...byte) kmsg.SyncGroupRequestGroupAssignment {
	return kmsg.SyncGroupRequestGroupAssignment{MemberID: m.id, MemberAssignment: partitions}
}

func (m *rawMember) owns(want []byte, assigns ...kmsg.SyncGroupRequestGroupAssignment) {
	m.t.Helper()
	a := roundtripAs[*kmsg.SyncGroupResponse](m, &kmsg.SyncGroupRequest{Group: m.group, Generation: m.generation, MemberID: m.id, GroupAssignment: assigns})
	if a.ErrorCode != 0 || !slices.Equal(a.MemberAssignment, want) {
		m.t.Fatalf("sync: %+v, want partitions %v", a, want)
	}
}

func (m *rawMember) heartbeat() int16 {
	return roundtripAs[*kmsg.HeartbeatResponse](m, &kmsg.HeartbeatRequest{Group: m.group, Generation: m.generation, MemberID: m.id}).ErrorCode
}

func (m *rawMember) awaitRebalance() {
	m.t.Helper()
	eventually(m.t, func() (bool, string) {
		code := m.heartbeat()
		return code == 27, fmt.Sprint("heartbeat: code ", code)
	})
}

// consume reads a partition to its end, commits that offset and returns the committed offset.
func (m *rawMember) consume(partition int32) int64 {
	_, end, err := m.c.ReadLog(rawclient.FetchVersion, m.topic, partition)
	noError(m.t, err)
	roundtripAs[*kmsg.OffsetCommitResponse](m, &kmsg.OffsetCommitRequest{
		Version: 2, Group: m.group, Generation: m.generation, MemberID: m.id, RetentionTimeMillis: -1,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: m.topic.Name, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: partition, Offset: int64(end)}}}},
	})
	return roundtripAs[*kmsg.OffsetFetchResponse](m, &kmsg.OffsetFetchRequest{
		Version: 1, Group: m.group, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: m.topic.Name, Partitions: []int32{partition}}},
	}).Topics[0].Partitions[0].Offset
}
