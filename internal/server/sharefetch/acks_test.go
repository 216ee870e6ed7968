package sharefetch_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// member_test.go explains the texts of requests and responses.

func TestAcknowledgmentTypes(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produce(0, 8)
		m := h.member("a")
		m.fetch("partition 0", "partition 0: offsets 0-7 (attempt 1)")
		m.fetch("partition 0: accept,release,release,reject,gap offsets 0-4; partition 0: accept offsets 6-7",
			"partition 0: offsets 1-2 (attempt 2), offset 4 (attempt 2)")
		h.wantLocks(0, 4)
	})
}

// One bad acknowledgment rejects those of its partition, and affects neither the other partitions
// nor the fetch.
func TestAcknowledgmentsOfAPartitionApplyTogether(t *testing.T) {
	const invalid, notLocked = "INVALID_REQUEST", "INVALID_RECORD_STATE"
	for acks, want := range map[string]string{
		"partition 0: accept offsets 2-1":                                                          invalid,
		"partition 0: accept offset 2; partition 0: accept offset 1":                               invalid,
		"partition 0: accept offsets 1-2; partition 0: accept offset 2":                            invalid,
		"partition 0: offset 1":                                                                    invalid,
		"partition 0: accept,accept offsets 1-3":                                                   invalid,
		"partition 0: accept,accept offset 1":                                                      invalid,
		"partition 0: unknown offset 1":                                                            invalid,
		"partition 0: negative offset 1":                                                           invalid,
		"partition 0: renew offset 1":                                                              invalid,
		"partition 0: accept offsets 1-9223372036854775807":                                        invalid,
		"partition 0: accept offsets 1-9223372036854775806":                                        notLocked,
		"partition 0: accept offsets 1-4":                                                          notLocked,
		"partition 0: unknown offset 1; partition 0: accept offset 2; partition 0: renew offset 3": invalid,
	} {
		run(t, func(t *testing.T, h *harness) {
			h.produce(0, 4)
			h.produce(1, 2)
			m := h.member("a")
			m.fetch("partitions 0 1", "partition 0: offsets 0-3 (attempt 1); partition 1: offsets 0-1 (attempt 1)")

			m.ack("partition 1: accept offset 0; partition 0: accept offset 0; "+acks, "partition 0: "+want)
			h.produce(0, 1)
			m.fetch("partition 1: accept offset 1; partition 0: accept offset 0; "+acks,
				"partition 0: acknowledgment error "+want+", offset 4 (attempt 1)")
			h.wantLocks(0, 5)
			h.wantLocks(1, 0)
		})
	}
}

func TestAcknowledgmentsOfOtherPartitions(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		m := h.member("a")
		m.fetch("partition 0", nothing)
		m.ack("partition 0; partition 1: accept offset 0; partition 3: accept offset 0",
			"partition 1: INVALID_RECORD_STATE; partition 3: UNKNOWN_TOPIC_OR_PARTITION")

		m.topic = kafkatest.TopicID("unknown")
		m.ack("partition 0: accept offset 0", "partition 0: UNKNOWN_TOPIC_ID")
		m.fetch("partition 0: accept offset 0", "partition 0: acknowledgment error UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_ID")
	})
}

func TestRenewal(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.configure("share.record.lock.duration.ms", "20000")
		h.produce(0, 3)
		m := h.member("a")
		m.fetch("partition 0", "partition 0: offsets 0-2 (attempt 1)")
		m.next = kmsg.ShareFetchRequest{Version: 2, GroupID: m.next.GroupID, MemberID: m.next.MemberID, ShareSessionEpoch: 1, IsRenewAck: true}

		elapse(15 * time.Second)
		if resp := kafkatest.Ask[*kmsg.ShareFetchResponse](m.Client, m.fetchRequest("partition 0: renew offsets 0-1")); format(t, resp) != nothing || resp.AcquisitionLockTimeoutMillis != 20_000 {
			t.Errorf("ShareFetch = %+v, want no error and the group's lock duration", resp)
		}
		elapse(15 * time.Second)
		if resp := kafkatest.Ask[*kmsg.ShareAcknowledgeResponse](m.Client, m.ackRequest("partition 0: renew,accept offsets 0-1")); format(t, resp) != nothing || resp.AcquisitionLockTimeoutMillis != 20_000 {
			t.Errorf("ShareAcknowledge = %+v, want no error and the group's lock duration", resp)
		}
		elapse(15 * time.Second)
		h.member("b").fetch("partition 0", "partition 0: offset 2 (attempt 2)")

		m.next.Version = 1
		m.ack("partition 0: renew offset 0", "partition 0: INVALID_REQUEST")
		m.next.Version = 2
		h.configure("share.renew.acknowledge.enable", "false")
		m.ack("partition 0: renew offset 0", "partition 0: INVALID_RECORD_STATE")
		m.ack("partition 0: accept offset 0", noError)
	})
}

func TestAcknowledgmentsAreProposedOnArrival(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		q := h.queues[0]
		h.produce(0, 1, 1)
		m := h.member("a").limit(1)
		m.fetch("partition 0", "partition 0: offset 0 (attempt 1)")

		// They share the frame of a delivery that is ready, and otherwise do not wait for the fetch.
		before := q.frames.Load()
		m.fetch("partition 0: accept offset 0", "partition 0: offset 1 (attempt 1)")
		m.wantTook(commitTime)
		m.Send(m.fetchRequest("partition 0: accept offset 1"))
		synctest.Wait()
		if frames := q.frames.Load() - before; frames != 2 {
			t.Errorf("two requests have proposed %d frames, want 2", frames)
		}
		m.wantResponse(nothing)
		m.wantTook(maxWait)
	})
}

func TestProposedAcknowledgmentsFailOnlyWithNotLeader(t *testing.T) {
	for name, x := range map[string]struct {
		interrupt func(*harness)
		took      time.Duration
	}{
		"slow commit":   {func(*harness) {}, commitWait},
		"leader change": {func(h *harness) { h.queues[0].reelect() }, 0},
		"new session":   {func(h *harness) { h.member("a").fetch("partition 1", nothing) }, 0},
		"shutdown":      {func(h *harness) { h.Cancel() }, commitWait},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, h *harness) {
				h.produce(0, 1)
				m := h.member("a")
				m.fetch("partition 0", "partition 0: offset 0 (attempt 1)")

				h.setCommitTime(0, time.Minute)
				m.Send(m.ackRequest("partition 0: accept offset 0"))
				synctest.Wait()
				x.interrupt(h)
				m.wantResponse("partition 0: NOT_LEADER")
				m.wantTook(x.took)
			})
		})
	}
}

func TestFullDiskRejectsAcknowledgmentsAndLetsFetchesWait(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		q := h.queues[0]
		h.produce(0, 1, 1)
		m := h.member("a").limit(1)
		m.fetch("partition 0", "partition 0: offset 0 (attempt 1)")

		q.do(func() { q.diskFull = true })
		before := q.turns.Load()
		m.fetch("partition 0: accept offset 0", "partition 0: acknowledgment error KAFKA_STORAGE_ERROR")
		m.wantTook(maxWait)
		if turns := q.turns.Load() - before; turns > 2 {
			t.Errorf("the fetch took %d turns, want at most 2", turns)
		}

		q.do(func() { q.diskFull = false })
		elapse(time.Second)
		m.fetch("partition 0: accept offset 0", "partition 0: offset 1 (attempt 1)")
	})
}

func TestNotLeaderNamesTheCurrentLeader(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		m := h.member("a")
		m.fetch("partitions 0 1 2", nothing)

		h.Node.SetLeader("t", 0, 8, 5)
		h.Node.SetLeader("t", 1, -1, 5)
		for _, q := range h.queues[:2] {
			q.SetStatus(func(s *partition.Status) { s.Ready = false })
		}
		const want = "leader 8 in epoch 5, leader -1 in epoch -1, leader 0 in epoch 0, node 8 in rack r8"

		var got string
		fetched := kafkatest.Ask[*kmsg.ShareFetchResponse](m.Client, m.fetchRequest("partition 2: accept offset 0"))
		for _, p := range fetched.Topics[0].Partitions {
			got += fmt.Sprintf("leader %d in epoch %d, ", p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch)
		}
		for _, e := range fetched.NodeEndpoints {
			got += fmt.Sprintf("node %d in rack %s", e.NodeID, *e.Rack)
		}
		if got != want {
			t.Errorf("leaders of ShareFetch = %q, want %q", got, want)
		}

		got = ""
		acked := kafkatest.Ask[*kmsg.ShareAcknowledgeResponse](m.Client, m.ackRequest("partition 0: accept offset 0; partition 1: accept offset 0; partition 2"))
		for _, p := range acked.Topics[0].Partitions {
			got += fmt.Sprintf("leader %d in epoch %d, ", p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch)
		}
		for _, e := range acked.NodeEndpoints {
			got += fmt.Sprintf("node %d in rack %s", e.NodeID, *e.Rack)
		}
		if got != want {
			t.Errorf("leaders of ShareAcknowledge = %q, want %q", got, want)
		}
	})
}
