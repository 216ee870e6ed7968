package sharefetch_test

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// member_test.go explains the texts of requests and responses.

func TestFetchWaitsForRecordsOfAnyPartition(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		m := h.member("a")
		m.fetch("partitions 0 1 2", nothing)
		m.wantTook(maxWait)

		time.AfterFunc(100*time.Millisecond, func() { h.queues[2].Append(kafkatest.Plain(2, "")) })
		m.fetch(samePartitions, "partition 2: offsets 0-1 (attempt 1)")
		m.wantTook(100*time.Millisecond + commitTime)

		// Records that are there are delivered even if the client does not want to wait.
		h.produce(1, 1)
		m.next.MaxWaitMillis = 0
		m.fetch(samePartitions, "partition 1: offset 0 (attempt 1)")

		if c := h.Server.Metrics.Counters(); c.FetchedRecords != 3 || c.FetchedBytes != int64(len(h.queues[1].Data)+len(h.queues[2].Data)) {
			t.Errorf("counters = %+v, want 3 records and the bytes of their batches", c)
		}
	})
}

func TestAcquireModes(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produce(0, 5, 5, 5, 5, 5)
		optimized := h.member("a")
		optimized.next.MaxRecords = 6
		optimized.fetch("partition 0", "partition 0: offsets 0-9 (attempt 1)")

		exact := h.member("b").limit(2)
		exact.fetch("partition 0", "partition 0: offsets 10-11 (attempt 1)")
		exact.limit(4).fetch(samePartitions, "partition 0: offsets 12-15 (attempt 1)")

		// The batch in the middle is locked, and so is not sent.
		optimized.next.MaxRecords = 2
		optimized.next.Version = 1
		optimized.fetch("partition 0: release offset 9", "partition 0: offset 9 (attempt 2), offsets 16-19 (attempt 1)")
	})
}

func TestMaxRecordsHoldsAcrossPartitions(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		for i := range h.queues {
			h.produce(i, 2, 2)
		}
		m := h.member("a").limit(5)
		for _, want := range []int64{5, 10, 12} {
			m.ask(m.fetchRequest("partitions 0 1 2"))
			if locks := h.queues[0].locks() + h.queues[1].locks() + h.queues[2].locks(); locks != want {
				t.Errorf("%d records are locked, want %d", locks, want)
			}
		}
	})
}

func TestGroupLimitsTheRecordsOfAResponse(t *testing.T) {
	run(t, func(_ *testing.T, h *harness) {
		h.configure("share.fetch.max.records", "3")
		h.produce(0, 10)
		h.member("a").fetch("partition 0", "partition 0: offsets 0-2 (attempt 1)")
		h.member("b").limit(2).fetch("partition 0", "partition 0: offsets 3-4 (attempt 1)")
	})
}

func TestMaxBytes(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produce(0, 1, 1, 1, 1)
		size := int32(h.queues[0].Batches[0].Header.Size)
		m := h.member("a")
		m.next.MaxBytes = 2*size + 1
		m.fetch("partition 0", "partition 0: offsets 0-1 (attempt 1)")

		// Only the first batch of a response may exceed the limit.
		h.produce(1, 1)
		m.next.MaxBytes = 1
		first := m.ask(m.fetchRequest("partition 1"))
		second := m.ask(m.fetchRequest(samePartitions))
		if got := min(first, second) + ", " + max(first, second); got != "partition 0: offset 2 (attempt 1), partition 1: offset 0 (attempt 1)" {
			t.Errorf("responses = %q, want one batch each, of both partitions", got)
		}
	})
}

func TestMinBytes(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produce(0, 1)
		m := h.member("a")
		m.next.MinBytes = int32(2 * len(h.queues[0].Data))

		// Too few records stay unlocked until the wait is over.
		m.Send(m.fetchRequest("partitions 0 1"))
		elapse(maxWait - commitTime)
		h.wantLocks(0, 0)
		m.wantResponse("partition 0: offset 0 (attempt 1)")

		h.produce(0, 1)
		time.AfterFunc(75*time.Millisecond, func() { h.queues[1].Append(kafkatest.Plain(1, "")) })
		m.fetch(samePartitions, "partition 0: offset 1 (attempt 1); partition 1: offset 0 (attempt 1)")
		m.wantTook(75*time.Millisecond + commitTime)

		// A fetch that can reach MaxRecords does not wait for MinBytes.
		h.produce(0, 1)
		m.limit(1).fetch(samePartitions, "partition 0: offset 2 (attempt 1)")
		m.wantTook(commitTime)
	})
}

// Partition 0 always offers its turn first, and partition 2 last.
func TestPartitionsWithBacklogsTakeTurns(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		for i, q := range h.queues {
			h.produce(i, 100)
			q.fetchDelay.Store(int64(i) * int64(100*time.Microsecond))
		}

		m := h.member("a").limit(1)
		served := make(map[string]int)
		for range 30 {
			first, _, _ := strings.Cut(m.ask(m.fetchRequest("partitions 0 1 2")), ":")
			served[first]++
			elapse(100 * time.Millisecond)
		}
		if served["partition 0"] != 10 || served["partition 1"] != 10 || served["partition 2"] != 10 {
			t.Errorf("fetches by partition = %v, want 10 each", served)
		}
	})
}

func TestHeadStartOfADrainedPartitionIsShort(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produce(0, 2)
		h.produce(1, 1)
		h.queues[1].fetchDelay.Store(int64(time.Microsecond))
		m := h.member("a").limit(1)
		m.fetch("partitions 0 1", "partition 0: offset 0 (attempt 1)")
		h.member("b").fetch("partition 1", "partition 1: offset 0 (attempt 1)")

		m.fetch(samePartitions, "partition 0: offset 1 (attempt 1)")
		m.wantTook(2*time.Millisecond + commitTime)
	})
}

func TestMembersShareAPartition(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		var members []*member
		for i := range 8 {
			m := h.member(fmt.Sprint(i)).limit(1)
			m.Send(m.fetchRequest("partition 0"))
			members = append(members, m)
			synctest.Wait()
		}

		h.produce(0, 8)
		for i, m := range members {
			m.wantResponse(fmt.Sprintf("partition 0: offset %d (attempt 1)", i))
		}
	})
}

func TestFetchesOfAKilledProcessUseUpNoAttempt(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		for i := range 6 {
			m := h.member(fmt.Sprint(i))
			m.Send(m.fetchRequest("partition 0"))
			synctest.Wait()
			m.Close()
		}

		h.produce(0, 1)
		h.member("a").fetch("partition 0", "partition 0: offset 0 (attempt 1)")
	})
}

// The group may have been reset since the session last had the partition.
func TestAddedPartitionWaitsForTheCoordinator(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		q := h.queues[0]
		h.produce(0, 3)
		m := h.member("a").limit(1)
		m.fetch("partition 0", "partition 0: offset 0 (attempt 1)")

		q.do(func() { q.joinErr = errors.New("planted") })
		m.fetch("partition 0: accept offset 0", "partition 0: offset 1 (attempt 1)")
		if joins := q.joins.Load(); joins != 1 {
			t.Errorf("an open session has joined %d times, want once", joins)
		}

		// A request that fetches nothing adds the partition again.
		m.fetch("forget partition 0", nothing)
		m.limit(0).fetch("partition 0", nothing)
		m.limit(1).fetch(samePartitions, nothing)
		m.wantTook(maxWait)

		q.do(func() { q.joinErr = nil })
		m.fetch(samePartitions, "partition 0: offset 2 (attempt 1)")
	})
}

func TestHeldBackFetchReturnsSoon(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.configure("share.partition.max.record.locks", "100")
		h.produce(0, 150)
		m := h.member("a")
		m.fetch("partition 0", "partition 0: offsets 0-99 (attempt 1)")
		m.fetch(samePartitions, nothing)
		m.wantTook(shortWait)

		// A member without locks has nothing to acknowledge.
		other := h.member("b")
		other.fetch("partition 0", nothing)
		other.wantTook(maxWait)
		m.fetch("partition 0: accept offsets 0-99", "partition 0: offsets 100-149 (attempt 1)")
	})
}

func TestOnlyRecordsAreDelivered(t *testing.T) {
	for level, want := range map[string]string{
		"read_uncommitted": "partition 0: offsets 0-2 (attempt 1), offsets 4-5 (attempt 1), offsets 8-9 (attempt 1)",
		"read_committed":   "partition 0: offset 0 (attempt 1), offset 2 (attempt 1), offsets 4-5 (attempt 1)",
	} {
		run(t, func(t *testing.T, h *harness) {
			h.configure("share.isolation.level", level)
			h.produceBatches(
				plainRecord(), recordOf(1), recordOf(2), abortOf(1), recordOf(1), // offsets 0 to 4
				recordOf(2), commitOf(2), commitOf(1), recordOf(3), plainRecord(), // offsets 5 to 9
			)
			h.member("a").fetch("partition 0", want)
		})
	}
}

func TestLongRunOfGapsPassesInFewReads(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.configure("share.isolation.level", "read_committed")
		var aborted [][]byte
		for range 5000 {
			aborted = append(aborted, recordOf(1))
		}
		h.produceBatches(append(aborted, abortOf(1), plainRecord(), plainRecord())...)

		m := h.member("a").limit(1)
		m.fetch("partition 0", "partition 0: offset 5001 (attempt 1)")
		if turns := h.queues[0].turns.Load(); turns > 10 {
			t.Errorf("the fetch took %d turns, want at most 10", turns)
		}
		m.fetch("partition 0: accept offset 5001", "partition 0: offset 5002 (attempt 1)")
	})
}

// A read returns nothing if the partition withholds its records, as before a compaction, or if
// retention has just deleted them.
func TestEmptyReadSkipsNothingAndCausesNoBusyLoop(t *testing.T) {
	for _, readErr := range []error{nil, partition.ErrOutOfRange} {
		run(t, func(t *testing.T, h *harness) {
			q := h.queues[0]
			h.produce(0, 3)
			stored := q.Batches
			q.Batches, q.ReadErr = nil, readErr

			m := h.member("a")
			m.fetch("partition 0", nothing)
			m.wantTook(maxWait)
			if turns := q.turns.Load(); turns > 10 {
				t.Errorf("the fetch took %d turns, want at most 10", turns)
			}

			q.do(func() { q.Batches, q.ReadErr = stored, nil })
			m.fetch(samePartitions, "partition 0: offsets 0-2 (attempt 1)")
		})
	}
}

// Java's client throws an exception on other codes, and repeats a failed fetch at once.
func TestFetchErrors(t *testing.T) {
	setStatus := func(change func(*partition.Status)) func(*queue) { return func(q *queue) { q.SetStatus(change) } }
	failRead := func(err error) func(*queue) { return func(q *queue) { q.ReadErr = err } }

	for name, x := range map[string]struct {
		fail func(*queue)
		want string
	}{
		"follower":   {setStatus(func(s *partition.Status) { s.Ready = false }), "partition 0: NOT_LEADER"},
		"offline":    {setStatus(func(s *partition.Status) { s.Offline = errors.New("planted") }), "partition 0: KAFKA_STORAGE_ERROR"},
		"read-only":  {setStatus(func(s *partition.Status) { s.ReadOnly = true }), "partition 0: KAFKA_STORAGE_ERROR"},
		"deposed":    {failRead(raftgroup.ErrNotLeader), "partition 0: NOT_LEADER"},
		"stopped":    {failRead(raftgroup.ErrStopped), "partition 0: NOT_LEADER"},
		"corruption": {failRead(partition.ErrCorrupt), "partition 0: KAFKA_STORAGE_ERROR"},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, h *harness) {
				q := h.queues[0]
				h.produce(0, 1)
				healthy := q.Status()
				x.fail(q)

				m := h.member("a")
				m.fetch("partitions 0 1", x.want)
				m.wantTook(shortWait)
				h.produce(1, 1)
				m.fetch(samePartitions, x.want+"; partition 1: offset 0 (attempt 1)")

				q.do(func() { q.ReadErr = nil })
				q.SetStatus(func(s *partition.Status) { *s = healthy })
				m.fetch(samePartitions, "partition 0: offset 0 (attempt 1)")
			})
		})
	}
}

// A response lists a partition without records when it is new, has an error or has just had one.
func TestResponseListsOnlyUpdates(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		m := h.member("a")
		want := func(clauses string, want ...int32) {
			t.Helper()
			var got []int32
			for _, topic := range kafkatest.Ask[*kmsg.ShareFetchResponse](m.Client, m.fetchRequest(clauses)).Topics {
				for _, p := range topic.Partitions {
					got = append(got, p.Partition)
				}
			}
			if !slices.Equal(got, want) {
				t.Errorf("after %q: partitions = %v, want %v", clauses, got, want)
			}
		}

		want("partitions 1 0", 0, 1)
		want(samePartitions)
		want("partition 2; partition 1: accept offset 0", 1, 2)
		time.AfterFunc(commitTime, func() { h.queues[0].Post(func(time.Time) { h.queues[0].leader.Close(); h.queues[0].lead() }) })
		want(samePartitions, 0)
		want(samePartitions, 0)
		want(samePartitions)
	})
}

func TestLeaderChangeEndsAWaitAndADelivery(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		m := h.member("a")
		m.fetch("partitions 0 1", nothing)
		h.setCommitTime(1, time.Minute)
		h.produce(1, 1)

		m.Send(m.fetchRequest(samePartitions))
		synctest.Wait()
		h.queues[0].reelect()
		h.queues[1].reelect()
		m.wantResponse("partition 0: NOT_LEADER; partition 1: NOT_LEADER")
		m.wantTook(shortWait)
	})
}

func TestStalledPartitionDelaysTheOthersOnce(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		m := h.member("a")
		m.fetch("partitions 0 1", nothing)
		h.setCommitTime(0, 20*time.Second)
		h.produce(0, 1)
		h.produce(1, 1)

		m.fetch(samePartitions, "partition 1: offset 0 (attempt 1)")
		m.wantTook(commitTime + stragglerWait)

		h.produce(0, 1)
		elapse(10 * time.Second)
		h.produce(1, 1)
		m.fetch(samePartitions, "partition 1: offset 1 (attempt 1)")
		m.wantTook(commitTime)

		// The delivery that was not sent is available as soon as it is committed.
		h.setCommitTime(0, commitTime)
		elapse(10 * time.Second)
		h.wantLocks(0, 0)
		m.fetch(samePartitions, "partition 0: offsets 0-1 (attempt 1)")
	})
}

func TestSlowPartitionIsServedAfterTheOthers(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		m := h.member("a").limit(1)
		m.fetch("partitions 0 1", nothing)
		h.setCommitTime(0, 3*time.Second)
		h.produce(0, 2)
		m.fetch(samePartitions, "partition 0: offset 0 (attempt 1)")

		h.produce(1, 5)
		for i := range 5 {
			m.fetch(samePartitions, fmt.Sprintf("partition 1: offset %d (attempt 1)", i))
			m.wantTook(commitTime)
		}
		m.fetch(samePartitions, "partition 0: offset 1 (attempt 1)")
	})
}

// A fetch that ends before its delivery is committed leaves no lock.
func TestUnsentDeliveryIsReturned(t *testing.T) {
	for name, end := range map[string]func(*harness, *member){
		"timeout": func(h *harness, m *member) {
			m.wantResponse(nothing)
			m.wantTook(commitWait)
			h.WantLog("before its delivery was committed", "topic=t", "partition=0")
		},
		"hang-up":     func(_ *harness, m *member) { m.Close() },
		"new session": func(h *harness, m *member) { h.member("a").fetch("partition 1", nothing); m.wantResponse(nothing) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, h *harness) {
				m := h.member("a")
				m.fetch("partition 0", nothing)
				h.setCommitTime(0, 5*time.Second)
				h.produce(0, 1)

				m.Send(m.fetchRequest(samePartitions))
				synctest.Wait()
				h.wantLocks(0, 1)
				end(h, m)
				elapse(5 * time.Second)
				h.wantLocks(0, 0)
			})
		})
	}
}

func TestLongerFetchGetsTheRecordsOfAVerySlowPartition(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		m := h.member("a")
		m.fetch("partition 0", nothing)
		h.setCommitTime(0, 2*commitWait)
		h.produce(0, 1)

		m.next.MaxWaitMillis = int32((3 * commitWait).Milliseconds())
		m.fetch(samePartitions, "partition 0: offset 0 (attempt 1)")
	})
}

func TestShutdownEndsAWaitAndCompletesADelivery(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		waiting, served := h.member("a"), h.member("b")
		h.setCommitTime(1, 100*time.Millisecond)
		h.produce(1, 1)
		waiting.Send(waiting.fetchRequest("partition 0"))
		served.Send(served.fetchRequest("partition 1"))
		synctest.Wait()

		h.Cancel()
		waiting.wantResponse(nothing)
		waiting.wantTook(0)
		served.wantResponse("partition 1: offset 0 (attempt 1)")
	})
}

func TestMirrorIsRejectedAfterTheWaitOnConfirmedMetadata(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		source := adminapi.MirrorSource{Cluster: "old", Topic: [16]byte{1}}
		h.Node.Mu.Lock()
		topic := h.Node.PlaceTopic("mirror", [][]int32{{fakenode.ID}}, metadata.MirrorNotes(adminapi.NewMirror{Source: source}, 1))
		h.Node.Mu.Unlock()
		newQueue(h.Node, h.Node.At("mirror", 0)).Append(kafkatest.Plain(1, ""))

		m := h.member("a")
		m.topic = topic.ID
		m.fetch("partition 0", "partition 0: POLICY_VIOLATION")
		m.wantTook(maxWait)

		h.onRefresh(func() error { return raftgroup.ErrNotLeader })
		m.fetch(samePartitions, "partition 0: NOT_LEADER")

		h.onRefresh(func() error {
			for _, state := range []adminapi.MirrorState{adminapi.MirrorSealed, adminapi.MirrorPromoted} {
				topic, _ := h.Node.Topics().ByName("mirror")
				h.execute(&metadata.AlterTopic{Name: topic.Name, ID: topic.ID, Change: topic.MirrorChange(state)})
			}
			return nil
		})
		m.fetch(samePartitions, "partition 0: offset 0 (attempt 1)")
	})
}

func TestGroupBeyondTheLimitIsRejectedAfterTheWait(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produce(0, 1)
		m := h.member("a")
		for i := range share.GroupsPerPartition + 1 {
			m.next.GroupID = new(fmt.Sprint("g", i))
			m.next.ShareSessionEpoch = 0
			if i < share.GroupsPerPartition {
				m.fetch("partition 0", "partition 0: offset 0 (attempt 1)")
			}
		}
		m.fetch("partition 0", "partition 0: POLICY_VIOLATION")
		m.wantTook(maxWait)
	})
}

func TestRequestsNeedTheMetadataLease(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.produce(0, 1, 1)
		m := h.member("a").limit(1)
		m.fetch("partition 0", "partition 0: offset 0 (attempt 1)")

		h.Node.LeaseExpired.Store(true)
		h.onRefresh(func() error { return raftgroup.ErrNotLeader })
		m.ack("partition 0: accept offset 0", "partition 0: NOT_LEADER")
		m.fetch("partition 0: accept offset 0", "partition 0: acknowledgment error NOT_LEADER, NOT_LEADER")

		h.onRefresh(nil)
		m.fetch("partition 0: accept offset 0", "partition 0: offset 1 (attempt 1)")
	})
}

func TestEveryRequestIsAuthorized(t *testing.T) {
	reading := func(r acl.Resource) []acl.ACL {
		return []acl.ACL{{Resource: r, Pattern: acl.Literal, Principal: acl.Everyone, Host: "*", Operation: acl.Read, Permission: acl.Allow}}
	}
	group, topic := reading(acl.Group("g")), reading(acl.Topic("t"))
	const denied = "TOPIC_AUTHORIZATION_FAILED"

	run(t, func(t *testing.T, h *harness) {
		h.execute(&metadata.CreateACLs{ACLs: slices.Concat(group, topic)})
		h.execute(&metadata.SetACLMode{Mode: acl.Enforce})
		h.produce(0, 1)
		m := h.member("a")
		m.fetch("partition 0", "partition 0: offset 0 (attempt 1)")

		// A fetch that waits gets no record that arrives after the revocation.
		m.Send(m.fetchRequest(samePartitions))
		synctest.Wait()
		h.execute(&metadata.DeleteACLs{ACLs: topic})
		h.produce(0, 1)
		m.wantResponse(nothing)
		m.fetch("partition 0: accept offset 0", "partition 0: acknowledgment error "+denied+", "+denied)
		h.WantLog("denied", "ShareFetch", "Topic:t")
		m.ack("partition 0: accept offset 0", "partition 0: "+denied)
		h.WantLog("denied", "ShareAcknowledge", "Topic:t")

		h.execute(&metadata.CreateACLs{ACLs: topic})
		h.execute(&metadata.DeleteACLs{ACLs: group})
		next := m.next
		m.fetch("partition 0: accept offset 0", "GROUP_AUTHORIZATION_FAILED")
		h.WantLog("denied", "ShareFetch", "Group:g")
		m.ack("partition 0: accept offset 0", "GROUP_AUTHORIZATION_FAILED")
		h.WantLog("denied", "ShareAcknowledge", "Group:g")

		h.execute(&metadata.CreateACLs{ACLs: group})
		m.next = next
		m.fetch("partition 0: accept offset 0", "partition 0: offset 1 (attempt 1)")
	})
}

func TestReadWaitsForMemoryWithoutLocks(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		budget := &h.Server.Budgets.ShareReads
		all, _ := budget.Reserve(budget.Limit(), nil, nil)
		h.queues[0].Append(kafkatest.Plain(1, strings.Repeat("x", 100<<10)))
		h.produce(1, 1)

		large := h.member("a")
		large.Send(large.fetchRequest("partition 0"))
		elapse(200 * time.Millisecond)
		h.wantLocks(0, 0)
		h.member("b").fetch("partition 1", "partition 1: offset 0 (attempt 1)")

		all.Release()
		large.wantResponse("partition 0: offset 0 (attempt 1)")
	})
}

func TestPanicInAReadEndsOnlyItsSession(t *testing.T) {
	guard := panics.NewGuard(slog.New(slog.DiscardHandler), time.Now)
	runWith(t, server.Config{Panics: guard}, func(t *testing.T, h *harness) {
		h.produce(1, 1)
		m := h.member("a")
		m.fetch("partitions 0 1", "partition 1: offset 0 (attempt 1)")

		// A second connection is used, so that the panic ends the session, and not the disconnect.
		q := h.queues[0]
		q.OnRead = func() { panic("planted") }
		q.Append(kafkatest.Plain(1, strings.Repeat("x", 100<<10)))
		other := h.member("a")
		other.Send(m.fetchRequest(samePartitions))
		other.WantClosed()

		q.do(func() { q.OnRead = nil })
		m.fetch(samePartitions, "SHARE_SESSION_NOT_FOUND")
		h.member("b").fetch("partitions 0 1", "partition 0: offset 0 (attempt 1); partition 1: offset 0 (attempt 2)")
		if n := guard.Count(panics.Kafka); n != 1 {
			t.Errorf("counted %d panics, want 1", n)
		}
	})
}
