package sharefetch_test

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

const limitReached = "SHARE_SESSION_LIMIT_REACHED"

// memberOf is like member, for a client that has logged in.
func (h *harness) memberOf(principal security.Principal, id string) *member {
	near, far := net.Pipe()
	if err := h.Server.ServeConn(h.t.Context(), far, request.NewHTTPSession(principal, netip.Addr{})); err != nil {
		h.t.Fatal(err)
	}
	c := kafkatest.NewClient(h.t, near)
	h.t.Cleanup(c.Close)
	return newMember(c, kafkatest.TopicID("t"), id)
}

// of makes the member name the partitions of another topic.
func (m *member) of(topic string) *member {
	m.topic = kafkatest.TopicID(topic)
	return m
}

// firstPartitions returns the clause that names n partitions.
func firstPartitions(n int) string {
	var clause strings.Builder
	clause.WriteString("partitions")
	for i := range n {
		fmt.Fprint(&clause, " ", i)
	}
	return clause.String()
}

// add adds n partitions to the session without fetching from them, and checks the response.
func (m *member) add(n int, want string) {
	m.T.Helper()
	req := m.fetchRequest(firstPartitions(n))
	req.MaxRecords = 0
	if got := m.ask(req); got != want {
		m.T.Errorf("adding %d partitions = %q, want %q", n, got, want)
	}
}

// wantCount checks how often the response to a fetch has a text.
func (m *member) wantCount(clauses, text string, want int) {
	m.T.Helper()
	if got := strings.Count(m.ask(m.fetchRequest(clauses)), text); got != want {
		m.T.Errorf("the response has %q %d times, want %d", text, got, want)
	}
}

func withSessions(n int) server.Config {
	values := settings.Defaults()
	values.ShareSessions = n
	return server.Config{Settings: &values}
}

// With this limit, all sessions have room for 4,096 partitions, and one for half as many.
var littleMemory = server.Config{Memory: memlimit.Plan{Limit: 96 << 20}}

func TestSessionLimit(t *testing.T) {
	runWith(t, withSessions(2), func(t *testing.T, h *harness) {
		h.member("a").fetch("partition 0", nothing)
		b := h.member("b")
		b.fetch("partition 0", nothing)

		c := h.member("c")
		c.fetch("partition 0", limitReached)
		c.wantTook(maxWait)
		h.WantLog("request rejected", "largest_holder=User:ANONYMOUS held=2", "raise group.share.max.share.sessions")
		h.member("a").fetch("partition 0", nothing)

		b.Close()
		synctest.Wait()
		h.member("c").fetch("partition 0", nothing)
	})
}

// A principal can have all sessions, and loses the newest ones only to small holders.
func TestPrincipalsShareTheSessions(t *testing.T) {
	runWith(t, withSessions(4), func(t *testing.T, h *harness) {
		var greedy []*member
		for i := range 4 {
			greedy = append(greedy, h.memberOf("User:greedy", fmt.Sprint(i)))
			greedy[i].fetch("partition 0", nothing)
		}
		h.produce(0, 1)
		greedy[3].fetch(samePartitions, "partition 0: offset 0 (attempt 1)")

		first := h.memberOf("User:payments", "a")
		first.fetch("partition 0", "partition 0: offset 0 (attempt 2)")
		h.WantLog("gives way", "claimant=User:payments largest_holder=User:greedy held=4 total=4")
		h.memberOf("User:payments", "b").fetch("partition 0", limitReached)
		h.memberOf("User:orders", "b").fetch("partition 0", nothing)

		for i, want := range []string{nothing, nothing, "SHARE_SESSION_NOT_FOUND", "SHARE_SESSION_NOT_FOUND"} {
			greedy[i].fetch(samePartitions, want)
		}
		h.memberOf("User:greedy", "3").fetch("partition 0", limitReached)
		h.WantLog("request rejected", "largest_holder=User:greedy")
		first.ack("partition 0: accept offset 0", noError)
	})
}

func TestPartitionLimit(t *testing.T) {
	runWith(t, littleMemory, func(t *testing.T, h *harness) {
		h.Node.AddTopic("large", 2049)
		for _, step := range []struct {
			member     string
			partitions int
			want       string
		}{
			{"a", 2049, limitReached}, {"a", 2048, nothing}, {"b", 2044, nothing}, {"c", 5, limitReached}, {"c", 4, nothing},
			{"a", 4, nothing}, {"d", 2044, nothing},
		} {
			h.member(step.member).of("large").add(step.partitions, step.want)
		}
		h.WantLog("request rejected", "partitions in the share sessions", "largest_holder=User:ANONYMOUS")

		// A session that outgrows the limit ends.
		h.produce(0, 1)
		m := h.member("c")
		m.fetch("partition 0", "partition 0: offset 0 (attempt 1)")
		m.fetch("partitions 1 2 3 4", limitReached)
		m.ack("partition 0: accept offset 0", "SHARE_SESSION_NOT_FOUND")
		h.wantLocks(0, 0)
	})
}

func TestPrincipalsShareTheMemory(t *testing.T) {
	runWith(t, littleMemory, func(t *testing.T, h *harness) {
		h.Node.AddTopic("large", 2048)
		var greedy []*member
		for i, partitions := range []int{2000, 2048, 48} {
			greedy = append(greedy, h.memberOf("User:greedy", fmt.Sprint(i)).of("large"))
			greedy[i].add(partitions, nothing)
		}

		h.produce(0, 1)
		m := h.memberOf("User:payments", "a")
		m.fetch("partitions 0 1 2", "partition 0: offset 0 (attempt 1)")
		h.WantLog("gives way", "claimant=User:payments largest_holder=User:greedy held=4096 total=4096")
		for i, want := range []string{noError, "SHARE_SESSION_NOT_FOUND", noError} {
			greedy[i].ack(noAcks, want)
		}

		h.memberOf("User:greedy", "1").of("large").add(2048, limitReached)
		h.WantLog("request rejected", "claimant=User:greedy largest_holder=User:greedy")
		m.ack("partition 0: accept offset 0", noError)
	})
}

// Members that keep opening sessions at the memory limit soon stop evicting each other.
func TestEvictionsForMemoryEnd(t *testing.T) {
	type team struct{ members, partitions int }
	for name, c := range map[string]struct {
		teams []team
		want  string // the open sessions of each team
	}{
		"two large holders":          {[]team{{6, 350}, {6, 350}}, "[6 5]"},
		"a leak":                     {[]team{{40, 102}, {40, 102}}, "[37 3]"},
		"one large session":          {[]team{{4, 1024}, {2, 1000}}, "[3 1]"},
		"too large for one eviction": {[]team{{40, 102}, {1, 1000}}, "[40 0]"},
		"several evictions":          {[]team{{40, 102}, {1, 200}}, "[38 1]"},
		"small among large holders":  {[]team{{1, 2048}, {1, 2048}, {1, 3}}, "[0 1 1]"},
		"equal sessions":             {[]team{{1, 1500}, {1, 1500}, {1, 1500}}, "[1 1 0]"},
	} {
		t.Run(name, func(t *testing.T) {
			runWith(t, littleMemory, func(t *testing.T, h *harness) {
				h.Node.AddTopic("large", 2048)
				members := make(map[[2]int]*member)
				for round := range 3 {
					open := make([]int, len(c.teams))
					for i, team := range c.teams {
						for j := range team.members {
							m := members[[2]int{i, j}]
							if m != nil && m.ask(m.ackRequest(noAcks)) == noError {
								open[i]++
								continue
							}

							m = h.memberOf(security.Principal(fmt.Sprint("User:", i)), fmt.Sprint(j)).of("large")
							members[[2]int{i, j}] = m
							req := m.fetchRequest(firstPartitions(team.partitions))
							req.MaxRecords = 0
							m.ask(req)
						}
					}
					if got := fmt.Sprint(open); round > 0 && got != c.want {
						t.Errorf("round %d: sessions that stayed open = %s, want %s", round, got, c.want)
					}
				}
				h.Log.Clear()
			})
		})
	}
}

// However a request names partitions that do not exist, they keep no room from the other sessions.
func TestAbsentPartitionsKeepNoMemory(t *testing.T) {
	for name, send := range map[string]func(*member){
		"unknown topic": func(m *member) {
			m.of("unknown").wantCount(firstPartitions(2000), "UNKNOWN_TOPIC_ID", 2000)
			m.wantCount(samePartitions, "UNKNOWN_TOPIC_ID", 16)
		},
		"unknown partitions": func(m *member) {
			m.wantCount(firstPartitions(2000), "UNKNOWN_TOPIC_OR_PARTITION", 1997)
			m.wantCount(samePartitions, "UNKNOWN_TOPIC_OR_PARTITION", 16)
		},
		"not fetched": func(m *member) { m.of("unknown").add(2000, nothing) },
		"acknowledged": func(m *member) {
			m.fetch("partition 0", nothing)
			if got := m.ask(m.of("unknown").ackRequest(firstPartitions(2000))); strings.Count(got, "UNKNOWN_TOPIC_ID") != 2000 {
				m.T.Errorf("ShareAcknowledge = %.100q, want UNKNOWN_TOPIC_ID for each partition", got)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWith(t, littleMemory, func(t *testing.T, h *harness) {
				for i := range 3 {
					send(h.member(fmt.Sprint(i)))
				}
				h.produce(0, 1)
				h.member("worker").fetch("partition 0", "partition 0: offset 0 (attempt 1)")
			})
		})
	}
}

// The client does not name its partitions again when the node has learned of their topic.
func TestSessionKeepsPartitionsThatOnlyItsNodeLacks(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.onRefresh(func() error { return raftgroup.ErrNotLeader })
		m := h.member("a").of("late")
		m.wantCount(firstPartitions(40), "NOT_LEADER", 40)

		h.onRefresh(nil)
		h.Node.AddTopic("late", 20)
		for i := range int32(20) {
			h.queues = append(h.queues, newQueue(h.Node, h.Node.At("late", i)))
		}
		h.produce(len(h.queues)-1, 1)
		m.wantCount(samePartitions, "partition 19: offset 0 (attempt 1)", 1)
		m.wantCount(samePartitions, "UNKNOWN_TOPIC_OR_PARTITION", 16)
	})
}

// A session that goes through many partitions needs room only for those that it still uses.
func TestForgottenPartitionsFreeTheirRoom(t *testing.T) {
	runWith(t, server.Config{Memory: memlimit.Plan{Limit: 1 << 20}}, func(t *testing.T, h *harness) {
		m := h.member("a")
		for i := 4; i < 100; i++ {
			m.fetch(fmt.Sprintf("partition %d; forget partition %d", i, i-1), fmt.Sprintf("partition %d: UNKNOWN_TOPIC_OR_PARTITION", i))
			m.ack(fmt.Sprintf("partition %d", 1000+i), fmt.Sprintf("partition %d: UNKNOWN_TOPIC_OR_PARTITION", 1000+i))
		}
	})
}
