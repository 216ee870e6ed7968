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

func TestAcknowledgmentTypes(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produce(0, 8)
		m := h.member("a")
		m.fetch("0", "0 0-7#1")
		m.fetch("0:0-4=accept,release,release,reject,gap 0:6-7=accept", "0 1-2#2 4-4#2")
		h.wantLocks(0, 4)
	})
}

// One bad acknowledgment rejects those of its partition, and affects neither the other partitions
// nor the fetch.
func TestAcknowledgmentsOfAPartitionApplyTogether(t *testing.T) {
	const invalid, notLocked = "INVALID_REQUEST", "INVALID_RECORD_STATE"
	for words, want := range map[string]string{
		"0:2-1=accept":                     invalid,
		"0:2=accept 0:1=accept":            invalid,
		"0:1-2=accept 0:2=accept":          invalid,
		"0:1=":                             invalid,
		"0:1-3=accept,accept":              invalid,
		"0:1=accept,accept":                invalid,
		"0:1=unknown":                      invalid,
		"0:1=negative":                     invalid,
		"0:1=renew":                        invalid,
		"0:1-9223372036854775807=accept":   invalid,
		"0:1-9223372036854775806=accept":   notLocked,
		"0:1-4=accept":                     notLocked,
		"0:1=unknown 0:2=accept 0:3=renew": invalid,
	} {
		run(t, func(t *testing.T, h *harness) {
			h.produce(0, 4)
			h.produce(1, 2)
			m := h.member("a")
			m.fetch("0 1", "0 0-3#1; 1 0-1#1")

			m.ack("1:0=accept 0:0=accept "+words, "0 "+want)
			h.produce(0, 1)
			m.fetch("1:1=accept 0:0=accept "+words, "0 ack:"+want+" 4-4#1")
			h.wantLocks(0, 5)
			h.wantLocks(1, 0)
		})
	}
}

func TestAcknowledgmentsOfOtherPartitions(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		m := h.member("a")
		m.fetch("0", "")
		m.ack("0 1:0=accept 3:0=accept", "1 INVALID_RECORD_STATE; 3 UNKNOWN_TOPIC_OR_PARTITION")

		m.topic = kafkatest.TopicID("unknown")
		m.ack("0:0=accept", "0 UNKNOWN_TOPIC_ID")
		m.fetch("0:0=accept", "0 ack:UNKNOWN_TOPIC_ID UNKNOWN_TOPIC_ID")
	})
}

func TestRenewal(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.configure("share.record.lock.duration.ms", "20000")
		h.produce(0, 3)
		m := h.member("a")
		m.fetch("0", "0 0-2#1")
		m.next = kmsg.ShareFetchRequest{Version: 2, GroupID: m.next.GroupID, MemberID: m.next.MemberID, ShareSessionEpoch: 1, IsRenewAck: true}

		elapse(15 * time.Second)
		if resp := kafkatest.Ask[*kmsg.ShareFetchResponse](m.Client, m.fetchRequest("0:0-1=renew")); format(t, resp) != "" || resp.AcquisitionLockTimeoutMillis != 20_000 {
			t.Errorf("ShareFetch = %+v, want no error and the group's lock duration", resp)
		}
		elapse(15 * time.Second)
		if resp := kafkatest.Ask[*kmsg.ShareAcknowledgeResponse](m.Client, m.ackRequest("0:0-1=renew,accept")); format(t, resp) != "" || resp.AcquisitionLockTimeoutMillis != 20_000 {
			t.Errorf("ShareAcknowledge = %+v, want no error and the group's lock duration", resp)
		}
		elapse(15 * time.Second)
		h.member("b").fetch("0", "0 2-2#2")

		m.next.Version = 1
		m.ack("0:0=renew", "0 INVALID_REQUEST")
		m.next.Version = 2
		h.configure("share.renew.acknowledge.enable", "false")
		m.ack("0:0=renew", "0 INVALID_RECORD_STATE")
		m.ack("0:0=accept", "")
	})
}

func TestAcknowledgmentsAreProposedOnArrival(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		q := h.queues[0]
		h.produce(0, 1, 1)
		m := h.member("a").limit(1)
		m.fetch("0", "0 0-0#1")

		// They share the frame of a delivery that is ready, and otherwise do not wait for the fetch.
		before := q.frames.Load()
		m.fetch("0:0=accept", "0 1-1#1")
		m.wantTook(commitTime)
		m.Send(m.fetchRequest("0:1=accept"))
		synctest.Wait()
		if frames := q.frames.Load() - before; frames != 2 {
			t.Errorf("two requests have proposed %d frames, want 2", frames)
		}
		m.wantResponse("")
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
		"new session":   {func(h *harness) { h.member("a").fetch("1", "") }, 0},
		"shutdown":      {func(h *harness) { h.Cancel() }, commitWait},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, h *harness) {
				h.produce(0, 1)
				m := h.member("a")
				m.fetch("0", "0 0-0#1")

				h.setCommitTime(0, time.Minute)
				m.Send(m.ackRequest("0:0=accept"))
				synctest.Wait()
				x.interrupt(h)
				m.wantResponse("0 NOT_LEADER")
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
		m.fetch("0", "0 0-0#1")

		q.do(func() { q.diskFull = true })
		before := q.turns.Load()
		m.fetch("0:0=accept", "0 ack:KAFKA_STORAGE_ERROR")
		m.wantTook(maxWait)
		if turns := q.turns.Load() - before; turns > 2 {
			t.Errorf("the fetch took %d turns, want at most 2", turns)
		}

		q.do(func() { q.diskFull = false })
		elapse(time.Second)
		m.fetch("0:0=accept", "0 1-1#1")
	})
}

func TestNotLeaderNamesTheCurrentLeader(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		m := h.member("a")
		m.fetch("0 1 2", "")

		h.Node.SetLeader("t", 0, 8, 5)
		h.Node.SetLeader("t", 1, -1, 5)
		for _, q := range h.queues[:2] {
			q.SetStatus(func(s *partition.Status) { s.Ready = false })
		}
		const want = "8/5 -1/-1 0/0 8@r8"

		var got string
		fetched := kafkatest.Ask[*kmsg.ShareFetchResponse](m.Client, m.fetchRequest("2:0=accept"))
		for _, p := range fetched.Topics[0].Partitions {
			got += fmt.Sprint(p.CurrentLeader.LeaderID, "/", p.CurrentLeader.LeaderEpoch, " ")
		}
		for _, e := range fetched.NodeEndpoints {
			got += fmt.Sprint(e.NodeID, "@", *e.Rack)
		}
		if got != want {
			t.Errorf("leaders of ShareFetch = %q, want %q", got, want)
		}

		got = ""
		acked := kafkatest.Ask[*kmsg.ShareAcknowledgeResponse](m.Client, m.ackRequest("0:0=accept 1:0=accept 2"))
		for _, p := range acked.Topics[0].Partitions {
			got += fmt.Sprint(p.CurrentLeader.LeaderID, "/", p.CurrentLeader.LeaderEpoch, " ")
		}
		for _, e := range acked.NodeEndpoints {
			got += fmt.Sprint(e.NodeID, "@", *e.Rack)
		}
		if got != want {
			t.Errorf("leaders of ShareAcknowledge = %q, want %q", got, want)
		}
	})
}
