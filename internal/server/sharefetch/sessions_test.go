package sharefetch_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server/request"
)

// member_test.go explains the texts of requests and responses.

func TestSessionEpochs(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		const notFound, wrongEpoch = "SHARE_SESSION_NOT_FOUND", "INVALID_SHARE_SESSION_EPOCH"
		m := h.member("a")
		for _, step := range []struct {
			send          func(clauses, want string)
			epoch         int32
			clauses, want string
		}{
			{m.fetch, 1, "partition 0", notFound},
			{m.fetch, -1, samePartitions, notFound},
			{m.ack, 1, noAcks, notFound},
			{m.ack, -1, noAcks, notFound},
			{m.ack, 0, noAcks, wrongEpoch},
			{m.fetch, 0, "partition 0: accept offset 0", "INVALID_REQUEST"},
			{m.fetch, 0, "partition 0", nothing},
			{m.fetch, 2, samePartitions, wrongEpoch},
			{m.ack, -2, noAcks, wrongEpoch},
			{m.ack, 1, noAcks, noError},
			{m.fetch, 1, samePartitions, wrongEpoch},
			{m.fetch, 2, samePartitions, nothing},
			{m.fetch, 0, "partition 0", nothing},
			{m.fetch, 1, samePartitions, nothing},
			{m.ack, -1, noAcks, noError},
			{m.fetch, 2, samePartitions, notFound},
		} {
			m.next.ShareSessionEpoch = step.epoch
			step.send(step.clauses, step.want)
		}
	})
}

func TestInvalidRequestsLeaveTheSessionAlone(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		m := h.member("a")
		m.fetch("partition 0", nothing)

		for name, change := range map[string]func(*kmsg.ShareFetchRequest){
			"null group":        func(r *kmsg.ShareFetchRequest) { r.GroupID = nil },
			"null member":       func(r *kmsg.ShareFetchRequest) { r.MemberID = nil },
			"empty member":      func(r *kmsg.ShareFetchRequest) { r.MemberID = new("") },
			"long member":       func(r *kmsg.ShareFetchRequest) { r.MemberID = new(strings.Repeat("m", 37)) },
			"unknown mode":      func(r *kmsg.ShareFetchRequest) { r.ShareAcquireMode = 2 },
			"renewal and fetch": func(r *kmsg.ShareFetchRequest) { r.IsRenewAck = true },
		} {
			req := m.next
			change(&req)
			if got := m.ask(&req); got != "INVALID_REQUEST" {
				t.Errorf("%s: response = %q, want INVALID_REQUEST", name, got)
			}
		}
		m.fetch(samePartitions, nothing)
	})
}

// However a session ends, its records return, also those of a partition that it has forgotten.
func TestEndOfSessionReturnsItsRecords(t *testing.T) {
	longPoll := func(m *member) {
		m.next.MaxWaitMillis = 60_000
		m.Send(m.fetchRequest(samePartitions))
		synctest.Wait()
	}

	for name, end := range map[string]func(*harness, *member){
		"closed by ShareFetch": func(_ *harness, m *member) {
			m.next.ShareSessionEpoch = -1
			m.fetch(samePartitions, nothing)
		},
		"closed by ShareAcknowledge": func(_ *harness, m *member) {
			m.next.ShareSessionEpoch = -1
			m.ack(noAcks, noError)
		},
		"disconnected": func(_ *harness, m *member) { m.Close() },
		"disconnected during a fetch": func(_ *harness, m *member) {
			longPoll(m)
			m.Close()
			elapse(2 * request.Tick)
		},
		"replaced": func(h *harness, _ *member) { h.member("a").fetch("partition 2", nothing) },
		"replaced during a fetch": func(h *harness, m *member) {
			longPoll(m)
			h.member("a").fetch("partition 2", nothing)
			m.wantResponse(nothing)
			m.wantTook(0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, h *harness) {
				h.produce(0, 2)
				h.produce(1, 3)
				m := h.member("a")
				m.fetch("partitions 0 1", "partition 0: offsets 0-1 (attempt 1); partition 1: offsets 0-2 (attempt 1)")
				m.fetch("forget partition 1", nothing)
				h.wantLocks(1, 3)

				end(h, m)
				h.member("b").fetch("partitions 0 1",
					"partition 0: offsets 0-1 (attempt 2); partition 1: offsets 0-2 (attempt 2)")
			})
		})
	}
}

func TestClosingAppliesAcknowledgmentsFirst(t *testing.T) {
	for name, send := range map[string]func(*member, string, string){"ShareFetch": (*member).fetch, "ShareAcknowledge": (*member).ack} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, h *harness) {
				h.produce(0, 3)
				m := h.member("a")
				m.fetch("partition 0", "partition 0: offsets 0-2 (attempt 1)")
				h.produce(0, 1)

				m.next.ShareSessionEpoch = -1
				send(m, "partition 0: accept offsets 0-1", noError)
				h.member("b").fetch("partition 0", "partition 0: offset 2 (attempt 2), offset 3 (attempt 1)")
			})
		})
	}
}

func TestForgottenPartitionIsAcknowledgedButNotFetched(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produce(0, 2)
		m := h.member("a")
		m.fetch("partitions 0 1", "partition 0: offsets 0-1 (attempt 1)")
		h.produce(0, 1)

		m.fetch("partition 0: accept offset 0; forget partition 0", nothing)
		m.ack("partition 0: accept offset 1", noError)
		m.fetch(samePartitions, nothing)
		m.fetch("partition 0", "partition 0: offset 2 (attempt 1)")

		// Without a partition there is nothing to wait for.
		m.fetch("forget partition 0; forget partition 1", nothing)
		m.wantTook(0)
	})
}

func TestSessionEndsOnlyWithItsOwnConnection(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produce(0, 2)
		old := h.member("a")
		old.fetch("partition 1", nothing)
		m := h.member("a")
		m.fetch("partition 0", "partition 0: offsets 0-1 (attempt 1)")
		old.Close()

		// As in Kafka, another connection can use the session, but only between its requests.
		other := h.member("a")
		other.next = m.next
		other.ack("partition 0: accept offset 0", noError)
		m.next = other.next
		m.Send(m.fetchRequest(samePartitions))
		synctest.Wait()
		other.next = m.next
		other.ack("partition 0: accept offset 1", "INVALID_SHARE_SESSION_EPOCH")
		other.Close()

		m.wantResponse(nothing)
		m.ack("partition 0: accept offset 1", noError)
	})
}

func TestAnotherPrincipalCannotUseOrEndASession(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produce(0, 1)
		m := h.member("a")
		m.fetch("partition 0", "partition 0: offset 0 (attempt 1)")

		other := h.memberOf("User:other", "a")
		for _, epoch := range []int32{1, -1} {
			other.next.ShareSessionEpoch = epoch
			other.ack("partition 0: reject offset 0", "SHARE_SESSION_NOT_FOUND")
		}
		other.fetch("partition 0", nothing)
		other.ack("partition 0: reject offset 0", "partition 0: INVALID_RECORD_STATE")
		m.ack("partition 0: accept offset 0", noError)
	})
}
