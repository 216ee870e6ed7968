package sharefetch_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/consumergroup/sharemembers"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server"
)

// leaveLastAttempt produces offset 0 of a partition, and uses up four of its five attempts.
func (h *harness) leaveLastAttempt(partition int) {
	h.t.Helper()
	h.produce(partition, 1)

	for attempt := 1; attempt < 5; attempt++ {
		m := h.member("failing")
		m.fetch(fmt.Sprint("partition ", partition), fmt.Sprintf("partition %d: offset 0 (attempt %d)", partition, attempt))
		m.ack(fmt.Sprintf("partition %d: release offset 0", partition), noError)
		m.Close()
		synctest.Wait()
	}
}

// poll fetches until a response has records, and returns that.
func (m *member) poll(clauses string) string {
	m.T.Helper()
	for began := time.Now(); time.Since(began) < time.Hour; clauses = samePartitions {
		if got := m.ask(m.fetchRequest(clauses)); got != nothing {
			return got
		}
	}
	m.T.Fatal("no records within an hour")
	return nothing
}

// acceptAll returns the clauses that accept the records of a response with one range in each partition.
func acceptAll(response string) string {
	var clauses []string
	for row := range strings.SplitSeq(response, "; ") {
		records, _, _ := strings.Cut(row, " (")
		clauses = append(clauses, strings.Replace(records, ": ", ": accept ", 1))
	}
	return strings.Join(clauses, "; ")
}

func TestLastAttemptComesWithoutTheRecordsOfOtherPartitions(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.leaveLastAttempt(0)
		h.leaveLastAttempt(1)
		h.produce(2, 1000)

		// The member takes 20 s for each response, and never has records when it fetches.
		m := h.member("a").limit(10)
		clauses := "partitions 0 1 2"
		for lastAttempts, polls := 0, 0; lastAttempts < 2; polls++ {
			got := m.poll(clauses)
			if strings.Contains(got, "attempt 5") {
				lastAttempts++
				if strings.Contains(got, ";") {
					t.Fatalf("a last attempt has come with other records: %s", got)
				}
				m.fetch(samePartitions, nothing)
				m.wantTook(shortWait)
			}

			if polls > 6 {
				t.Fatalf("only %d last attempts in %d responses", lastAttempts, polls)
			}
			elapse(20 * time.Second)
			clauses = acceptAll(got)
		}

		if got := m.poll(clauses); !strings.HasPrefix(got, "partition 2: ") {
			t.Errorf("response after the last attempts = %q", got)
		}
	})
}

func TestLastAttemptsOfAnOutageLeaveTimeForOtherRecords(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produce(0, 400)
		m := h.member("a")
		for attempt := 1; attempt < 5; attempt++ {
			m.fetch("partition 0", fmt.Sprintf("partition 0: offsets 0-399 (attempt %d)", attempt))
			m.ack("partition 0: release offsets 0-399", noError)
		}

		got := m.limit(1).poll("partitions 0 1")
		h.produce(1, 1000)

		// Each job takes 100 ms.
		lastAttempts := 0
		for range 200 {
			if strings.Contains(got, "attempt 5") {
				lastAttempts++
			}
			elapse(100 * time.Millisecond)
			got = m.poll(acceptAll(got))
		}
		if lastAttempts <= 20 || lastAttempts > 110 {
			t.Errorf("%d of 200 jobs were last attempts, want more than one run of 20 and at most about half", lastAttempts)
		}
	})
}

func TestIdleMemberGetsALastAttemptAtOnce(t *testing.T) {
	run(t, func(_ *testing.T, h *harness) {
		h.leaveLastAttempt(1)
		m := h.member("a")
		m.next.MinBytes = 1 << 20
		m.fetch("partitions 0 1 2", "partition 1: offset 0 (attempt 5)")
		m.wantTook(commitTime)
	})
}

func TestMemberWithALongJobGoesOnWhileALastAttemptWaits(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		m := h.member("a").limit(1)
		h.produce(2, 1)
		m.fetch("partition 2", "partition 2: offset 0 (attempt 1)")
		for partition := range 2 {
			h.leaveLastAttempt(partition)
		}
		h.produce(0, 1000)
		m.fetch("partitions 0 1", "partition 0: offset 1 (attempt 1)")

		// Each short job takes 100 ms, so 25 s have room for 250.
		jobs := 0
		clauses := "partition 0: accept offset 1"
		for began := time.Now(); time.Since(began) < 25*time.Second; jobs++ {
			got := m.poll(clauses)
			if !strings.HasSuffix(got, "(attempt 1)") {
				t.Fatalf("the busy member has got %q", got)
			}
			elapse(100 * time.Millisecond)
			clauses = acceptAll(got)
		}
		if jobs < 190 {
			t.Errorf("the member has done %d short jobs, want about four fifths of 250", jobs)
		}

		m.ack(clauses+"; partition 2: accept offset 0", noError)
		elapse(time.Second)
		m.fetch("forget partition 0", "partition 1: offset 0 (attempt 5)")
	})
}

// Like franz-go, the member asks for its next records before it has finished those that it has.
func TestMemberThatIsNeverIdleIsDrainedForALastAttempt(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		m := h.member("a").limit(1)
		h.produce(1, 1000)
		held := []string{m.poll("partition 1")}
		h.leaveLastAttempt(0)

		for clauses, began := "partition 0", time.Now(); time.Since(began) < 2*time.Minute; clauses = samePartitions {
			got := m.ask(m.fetchRequest(clauses))
			if strings.Contains(got, "attempt 5") {
				if len(held) > 0 {
					t.Errorf("the last attempt has come while the member had %q", held)
				}
				return
			}

			if len(held) > 0 {
				elapse(5 * time.Second)
				m.ack(acceptAll(held[0]), noError)
				held = held[1:]
			}
			if got != nothing {
				held = append(held, got)
			}
		}
		t.Error("the last attempt has not come")
	})
}

func TestMemberThatForgetsTheInvitingPartitionGoesOn(t *testing.T) {
	run(t, func(_ *testing.T, h *harness) {
		h.leaveLastAttempt(0)
		m := h.member("a")
		m.fetch("partitions 0 1", "partition 0: offset 0 (attempt 5)")
		h.produce(1, 1)
		m.fetch("partition 0: accept offset 0; forget partition 0", "partition 1: offset 0 (attempt 1)")
	})
}

// The member is busy with a record whose lock has expired, while its client keeps the next response.
func TestLastAttemptIsNotLostInTheBufferOfAClient(t *testing.T) {
	for name, c := range map[string]struct {
		then func(*member)
		want string
	}{
		"it is never polled": {func(*member) { elapse(time.Minute) }, "partition 0: offset 0 (attempt 6)"},
		"it is polled after its expiry": {func(m *member) {
			elapse(time.Minute)
			m.fetch(samePartitions, nothing)
		}, "partition 0: offset 0 (attempt 6)"},
		"it is polled late": {func(m *member) {
			elapse(25 * time.Second)
			m.fetch(samePartitions, nothing)
			elapse(25 * time.Second)
			m.ack("partition 0: accept offset 0", noError)
		}, nothing},
		"it hangs its worker": {func(m *member) {
			m.fetch(samePartitions, nothing)
			elapse(time.Minute)
		}, nothing},
		"it crashes its worker": {(*member).Close, nothing},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(_ *testing.T, h *harness) {
				h.produce(1, 1)
				m := h.member("a")
				m.fetch("partition 1", "partition 1: offset 0 (attempt 1)")
				m.fetch("forget partition 1", nothing)
				elapse(31 * time.Second)

				h.leaveLastAttempt(0)
				m.fetch("partition 0", nothing)
				elapse(30 * time.Second)
				m.fetch(samePartitions, "partition 0: offset 0 (attempt 5)")
				c.then(m)
				h.member("b").fetch("partition 0", c.want)
			})
		})
	}
}

// A reservation that stayed would keep the member from the records of all other nodes.
func TestReservationEndsWithItsPartition(t *testing.T) {
	for name, lose := range map[string]func(*harness, *member){
		"forgotten": func(_ *harness, m *member) { m.fetch("forget partition 0; forget partition 1", nothing) },
		"moved": func(h *harness, m *member) {
			m.fetch("forget partition 1", nothing)
			h.queues[0].SetStatus(func(s *partition.Status) { s.Ready = false })
			m.fetch(samePartitions, "partition 0: NOT_LEADER")
		},
	} {
		t.Run(name, func(t *testing.T) {
			members := sharemembers.NewTable(nil)
			runWith(t, server.Config{ShareMembers: members}, func(t *testing.T, h *harness) {
				reserved := func() bool {
					m := members.Open("User:ANONYMOUS", "g", "a")
					defer m.Close()
					r := m.Reserve(time.Second)
					if r != nil {
						r.End(0)
					}
					return r == nil
				}

				h.produce(1, 1)
				m := h.member("a")
				m.fetch("partition 1", "partition 1: offset 0 (attempt 1)")
				h.leaveLastAttempt(0)
				m.fetch("partition 0", nothing)
				elapse(20 * time.Second)
				if m.fetch(samePartitions, nothing); !reserved() {
					t.Fatal("the member is not drained")
				}

				if lose(h, m); reserved() {
					t.Error("the member is still reserved")
				}
			})
		})
	}
}

func TestAnotherPrincipalCannotFailALastAttempt(t *testing.T) {
	for name, config := range map[string]server.Config{"sessions": withSessions(2), "connections": {MaxConnections: 2}} {
		t.Run(name, func(t *testing.T) {
			runWith(t, config, func(_ *testing.T, h *harness) {
				h.leaveLastAttempt(0)
				h.memberOf("User:payments", "a").fetch("partition 1", nothing)
				h.memberOf("User:payments", "b").fetch("partition 0", "partition 0: offset 0 (attempt 5)")

				other := h.memberOf("User:other", "a")
				other.fetch("partition 0", "partition 0: offset 0 (attempt 6)")
				h.WantLog("gives way")
			})
		})
	}
}

// franz-go's acknowledgment can overtake its next fetch, which then finds no lock although none has expired.
func TestPromptWorkerThatFetchesAheadGetsLastAttemptsWithoutAPause(t *testing.T) {
	run(t, func(_ *testing.T, h *harness) {
		h.produce(2, 1)
		m := h.member("a")
		m.fetch("partition 2", "partition 2: offset 0 (attempt 1)")
		m.fetch(samePartitions, nothing)
		m.ack("partition 2: accept offset 0", noError)

		for partition := range 2 {
			h.leaveLastAttempt(partition)
			m.fetch(fmt.Sprint("partition ", partition), fmt.Sprintf("partition %d: offset 0 (attempt 5)", partition))
			m.ack(fmt.Sprintf("partition %d: release offset 0", partition), noError)
		}
	})
}
