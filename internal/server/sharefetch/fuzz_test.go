package sharefetch_test

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// Whatever a member with locks sends next, it gets a valid response, and the end of its connection
// leaves no lock. It cannot finish or take the records of another member.
func FuzzRequests(f *testing.F) {
	for _, words := range []string{"", "2 -0", "0:2-4=accept", "0:0-4=reject 1:0=release 7", "0:2-4=gap,renew,release 0:3=accept"} {
		m := newMember(nil, kafkatest.TopicID("t"), "a")
		m.next.ShareSessionEpoch = 1
		f.Add(true, m.fetchRequest(words).AppendTo(nil))
		m.next.ShareSessionEpoch = -1
		m.next.IsRenewAck = true
		f.Add(false, m.ackRequest(words).AppendTo(nil))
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
			other.fetch("0", "0 0-1#1")
			m := h.member("a").limit(3)
			m.fetch("0", "0 2-4#1")

			m.ask(req)
			m.Close()
			elapse(time.Second)
			h.wantLocks(0, 2)
			h.wantLocks(1, 0)
			other.ack("0:0-1=accept", "")
		})
	})
}
