package sharefetch_test

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// member_test.go explains the texts of requests and responses.

// Whatever a member with locks sends next, it gets a valid response, and the end of its connection
// leaves no lock. It cannot finish or take the records of another member.
func FuzzRequests(f *testing.F) {
	for _, clauses := range []string{
		samePartitions,
		"partition 2; forget partition 0",
		"partition 0: accept offsets 2-4",
		"partition 0: reject offsets 0-4; partition 1: release offset 0; partition 7",
		"partition 0: gap,renew,release offsets 2-4; partition 0: accept offset 3",
	} {
		m := newMember(nil, kafkatest.TopicID("t"), "a")
		m.next.ShareSessionEpoch = 1
		f.Add(true, m.fetchRequest(clauses).AppendTo(nil))
		m.next.ShareSessionEpoch = -1
		m.next.IsRenewAck = true
		f.Add(false, m.ackRequest(clauses).AppendTo(nil))
	}

	f.Fuzz(func(t *testing.T, fetches bool, body []byte) {
		var req kmsg.Request = new(kmsg.ShareAcknowledgeRequest)
		if fetches {
			req = new(kmsg.ShareFetchRequest)
		}
		prefix := wire.Prefix{Key: wire.Key(req.Key()), Version: 2}
		if _, err := prefix.Measure(body); err != nil || prefix.Decode(req, body) != nil {
			return
		}
		if fetch, ok := req.(*kmsg.ShareFetchRequest); ok {
			fetch.MaxWaitMillis %= 10_000 // less than the lock duration
		}

		run(t, func(t *testing.T, h *harness) {
			h.produce(0, 5, 5)
			h.produce(1, 1)
			const otherID = "a member that no input will name"
			other := h.member(otherID).limit(2)
			other.fetch("partition 0", "partition 0: offsets 0-1 (attempt 1)")
			m := h.member("a").limit(3)
			m.fetch("partition 0", "partition 0: offsets 2-4 (attempt 1)")

			m.ask(req)
			m.Close()
			elapse(time.Second)
			h.wantLocks(0, 2)
			h.wantLocks(1, 0)
			other.ack("partition 0: accept offsets 0-1", noError)
		})
	})
}
