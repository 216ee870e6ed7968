package sharefetch_test

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func TestSessionEpochs(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		const notFound, wrongEpoch = "SHARE_SESSION_NOT_FOUND", "INVALID_SHARE_SESSION_EPOCH"
		m := h.member("a")
		for _, step := range []struct {
			fetches     bool
			epoch       int32
			words, want string
		}{
			{true, 1, "0", notFound},
			{true, -1, "", notFound},
			{false, 1, "", notFound},
			{false, -1, "", notFound},
			{false, 0, "", wrongEpoch},
			{true, 0, "0:0=accept", "INVALID_REQUEST"},
			{true, 0, "0", ""},
			{true, 2, "", wrongEpoch},
			{false, -2, "", wrongEpoch},
			{false, 1, "", ""},
			{true, 1, "", wrongEpoch},
			{true, 2, "", ""},
			{true, 0, "0", ""},
			{true, 1, "", ""},
			{false, -1, "", ""},
			{true, 2, "", notFound},
		} {
			m.next.ShareSessionEpoch = step.epoch
			if step.fetches {
				m.fetch(step.words, step.want)
			} else {
				m.ack(step.words, step.want)
			}
		}
	})
}

func TestInvalidRequestsLeaveTheSessionAlone(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		m := h.member("a")
		m.fetch("0", "")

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
		m.fetch("", "")
	})
}

func TestNothingIsServedBelowClusterVersion4(t *testing.T) {
	servertest.Run(t, server.Config{}, fakenode.TwoPartitions(), func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		m := newMember(c, kafkatest.TopicID("t"), "a")
		m.fetch("0", "UNSUPPORTED_VERSION")
		m.ack("0:0=accept", "UNSUPPORTED_VERSION")
	})
}

// However a session ends, its records return, also those of a partition that it has forgotten.
func TestEndOfSessionReturnsItsRecords(t *testing.T) {
	longPoll := func(m *member) {
		m.next.MaxWaitMillis = 60_000
		m.Send(m.fetchRequest(""))
		synctest.Wait()
	}

	for name, end := range map[string]func(*harness, *member){
		"closed by ShareFetch": func(_ *harness, m *member) {
			m.next.ShareSessionEpoch = -1
			m.fetch("", "")
		},
		"closed by ShareAcknowledge": func(_ *harness, m *member) {
			m.next.ShareSessionEpoch = -1
			m.ack("", "")
		},
		"disconnected": func(_ *harness, m *member) { m.Close() },
		"disconnected during a fetch": func(_ *harness, m *member) {
			longPoll(m)
			m.Close()
			elapse(2 * request.Tick)
		},
		"replaced": func(h *harness, _ *member) { h.member("a").fetch("2", "") },
		"replaced during a fetch": func(h *harness, m *member) {
			longPoll(m)
			h.member("a").fetch("2", "")
			m.wantResponse("")
			m.wantTook(0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, h *harness) {
				h.produce(0, 2)
				h.produce(1, 3)
				m := h.member("a")
				m.fetch("0 1", "0 0-1#1; 1 0-2#1")
				m.fetch("-1", "")
				h.wantLocks(1, 3)

				end(h, m)
				h.member("b").fetch("0 1", "0 0-1#2; 1 0-2#2")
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
				m.fetch("0", "0 0-2#1")
				h.produce(0, 1)

				m.next.ShareSessionEpoch = -1
				send(m, "0:0-1=accept", "")
				h.member("b").fetch("0", "0 2-2#2 3-3#1")
			})
		})
	}
}

func TestForgottenPartitionIsAcknowledgedButNotFetched(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produce(0, 2)
		m := h.member("a")
		m.fetch("0 1", "0 0-1#1")
		h.produce(0, 1)

		m.fetch("0:0=accept -0", "")
		m.ack("0:1=accept", "")
		m.fetch("", "")
		m.fetch("0", "0 2-2#1")

		// Without a partition there is nothing to wait for.
		m.fetch("-0 -1", "")
		m.wantTook(0)
	})
}

func TestSessionEndsOnlyWithItsOwnConnection(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produce(0, 2)
		old := h.member("a")
		old.fetch("1", "")
		m := h.member("a")
		m.fetch("0", "0 0-1#1")
		old.Close()

		// As in Kafka, another connection can use the session, but only between its requests.
		other := h.member("a")
		other.next = m.next
		other.ack("0:0=accept", "")
		m.next = other.next
		m.Send(m.fetchRequest(""))
		synctest.Wait()
		other.next = m.next
		other.ack("0:1=accept", "INVALID_SHARE_SESSION_EPOCH")
		other.Close()

		m.wantResponse("")
		m.ack("0:1=accept", "")
	})
}

func TestAnotherPrincipalCannotUseOrEndASession(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produce(0, 1)
		m := h.member("a")
		m.fetch("0", "0 0-0#1")

		near, far := net.Pipe()
		if err := h.Server.ServeConn(t.Context(), far, request.NewHTTPSession("User:other", netip.Addr{})); err != nil {
			t.Fatal(err)
		}
		other := newMember(kafkatest.NewClient(t, near), m.topic, "a")
		defer other.Close()

		for _, epoch := range []int32{1, -1} {
			other.next.ShareSessionEpoch = epoch
			other.ack("0:0=reject", "SHARE_SESSION_NOT_FOUND")
		}
		other.fetch("0", "")
		other.ack("0:0=reject", "0 INVALID_RECORD_STATE")
		m.ack("0:0=accept", "")
	})
}

func TestSessionLimit(t *testing.T) {
	values := settings.Defaults()
	values.ShareSessions = 2
	runWith(t, server.Config{Settings: &values}, func(t *testing.T, h *harness) {
		h.member("a").fetch("0", "")
		b := h.member("b")
		b.fetch("0", "")

		c := h.member("c")
		c.fetch("0", "SHARE_SESSION_LIMIT_REACHED")
		c.wantTook(maxWait)
		h.member("a").fetch("0", "")

		b.Close()
		synctest.Wait()
		h.member("c").fetch("0", "")
	})
}

// With 96 MiB, all sessions have room for 4,096 partitions, and one for half as many.
func TestPartitionLimit(t *testing.T) {
	open := func(m *member, partitions int) string {
		var words strings.Builder
		for i := range partitions {
			fmt.Fprint(&words, i, " ")
		}
		got, _, _ := strings.Cut(m.ask(m.fetchRequest(words.String())), ";")
		return got
	}
	const served, rejected = "3 UNKNOWN_TOPIC_OR_PARTITION", "SHARE_SESSION_LIMIT_REACHED"

	runWith(t, server.Config{Memory: memlimit.Plan{Limit: 96 << 20}}, func(t *testing.T, h *harness) {
		for _, step := range []struct {
			member     string
			partitions int
			want       string
		}{
			{"a", 2049, rejected}, {"a", 2048, served}, {"b", 2044, served}, {"c", 5, rejected}, {"c", 4, served},
			{"a", 4, served}, {"d", 2044, served},
		} {
			if got := open(h.member(step.member), step.partitions); got != step.want {
				t.Errorf("%+v: response = %q", step, got)
			}
		}

		// A session that outgrows the limit ends.
		h.produce(0, 1)
		m := h.member("c")
		m.fetch("0", "0 0-0#1")
		m.fetch("1 2 3 4", rejected)
		m.ack("0:0=accept", "SHARE_SESSION_NOT_FOUND")
		h.wantLocks(0, 0)
	})
}

// A session that goes through many partitions needs room only for those that it still uses.
func TestForgottenPartitionsFreeTheirRoom(t *testing.T) {
	runWith(t, server.Config{Memory: memlimit.Plan{Limit: 1 << 20}}, func(t *testing.T, h *harness) {
		m := h.member("a")
		for i := 4; i < 100; i++ {
			m.fetch(fmt.Sprintf("%d -%d", i, i-1), fmt.Sprint(i, " UNKNOWN_TOPIC_OR_PARTITION"))
			m.ack(fmt.Sprint(1000+i), fmt.Sprint(1000+i, " UNKNOWN_TOPIC_OR_PARTITION"))
		}
	})
}
