package partition

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2.
//
// A query is written as its keys, so "[c x]" asks about c and x.
//
// keyreply_test.go explains how queries and replies are written.

// testTopic is the TopicHost of partition 1. It plays the other partitions and __dedup_conflicts.
type testTopic struct {
	findings  map[int32]map[string]keyround.Finding // by partition and key; all other keys are free
	secrets   map[int32]keyrules.Secret             // of the partitions with keyed checksums
	silent    map[int32]bool
	terms     map[int32]batch.Term // of the leaders that reply
	last      keyround.Query       // the latest one with keys
	asked     []string             // the keys of each query that has some
	probes    int                  // the queries without keys
	conflicts []keydedup.Conflicts
	// conflictsErr is the result of writing conflicts, and of their probes unless probesPass is
	// set.
	conflictsErr error
	probesPass   bool
	// While holding is set, the responses wait in held.
	holding bool
	held    []func()
	// While probesHang is set, the response to a query without keys waits for endProbe.
	probesHang bool
	endProbe   func()
}

func (*testTopic) Partition() int32 { return 1 }

func (*testTopic) After(d time.Duration, f func()) { time.AfterFunc(d, f) }

func (n *clusterNode) After(d time.Duration, f func()) { n.c.After(d, f) }

func (h *testTopic) QueryKeys(q keyround.Query, to []int32, done func([]keyround.Reply)) {
	if len(q.Keys) > 0 {
		h.asked = append(h.asked, fmt.Sprintf("%s", q.Keys))
		h.last = q
	} else {
		h.probes++
	}
	replies := make([]keyround.Reply, len(to))
	for i, partition := range to {
		replies[i].OK = !h.silent[partition]
		replies[i].Term = h.terms[partition]
		replies[i].Unconfirmed = q.Met
		for j, key := range q.Keys {
			if f, found := h.findings[partition][string(key)]; found {
				f.Key = int32(j)
				replies[i].Findings = append(replies[i].Findings, f)
				replies[i].ChecksumSecret = h.secrets[partition]
				replies[i].Unconfirmed = false
			}
		}
	}
	if len(q.Keys) == 0 && h.probesHang {
		h.endProbe = func() { done(replies) }
		return
	}
	h.respond(func() { done(replies) })
}

func (h *testTopic) WriteConflicts(c keydedup.Conflicts, done func(error)) {
	if len(c.Deltas) > 0 && h.conflictsErr == nil {
		h.conflicts = append(h.conflicts, c)
	}
	err := h.conflictsErr
	if len(c.Deltas) == 0 && h.probesPass {
		err = nil
	}
	h.respond(func() { done(err) })
}

func (h *testTopic) respond(f func()) {
	if h.held = append(h.held, f); !h.holding {
		h.release()
	}
}

func (h *testTopic) release() {
	for _, f := range h.held {
		f()
	}
	h.holding, h.held = false, nil
}

// topicCluster returns partition 1 of 3 with dedup.scope=topic, which has stored a=1 at offset 0.
// Partition 0 has stored x=1 at offset 7.
func topicCluster(t *testing.T, change func(*Settings)) (*cluster, *clusterNode) {
	t.Helper()
	c, l := keysCluster(t, func(s *Settings) {
		if s.Keys.Partitions = 3; change != nil {
			change(s)
		}
	})
	wantAck(t, l.send("a=1"), 0, 0)
	l.asked, l.silent = nil, map[int32]bool{}
	l.findings = map[int32]map[string]keyround.Finding{0: {"x": l.storedAt7("x=1")}, 2: {}}
	return c, l
}

func (n *clusterNode) storedAt7(record string) keyround.Finding {
	b := recordsOf(-1, 0, record)
	h, _ := batch.CheckProduce(b)
	keys, err := n.p.Status().KeyScheme.ExtractBatch(&testCodecs, b, h)
	must(n.c.T, err)
	return keyround.Finding{State: keyround.Stored, Offset: 7, Checksum: keys.List[0].CRC}
}

// begin submits anonymous records, and lets no time pass.
func (n *clusterNode) begin(records string) *pending {
	p := n.submitKeyed(recordsOf(-1, 0, records), -1)
	n.c.Run()
	return p
}

func (n *clusterNode) wantAsked(want ...string) {
	n.c.T.Helper()
	if !slices.Equal(n.asked, want) {
		n.c.T.Fatalf("queries = %v, want %v", n.asked, want)
	}
}

func TestOneRoundAsksForTheNewKeysOfAllQueuedBatches(t *testing.T) {
	c, l := topicCluster(t, nil)
	l.holding = true
	first, mixed, duplicates := l.begin("b=1"), l.begin("a=1 b=1 c=1 x=1"), l.begin("x=1 x=1 c=1")
	wantWaiting(t, first, mixed, duplicates)
	l.release()
	c.Until("the responses", duplicates.ended)
	wantAck(t, first.ack, 1, 0)
	wantAck(t, mixed.ack, 2, 3)
	wantAck(t, duplicates.ack, keydedup.NoOffset, 3)
	l.wantAsked("[b]", "[c x]")
	wantAck(t, l.send("x=1"), keydedup.NoOffset, 1)
}

func TestLeadersMeetOnceForEachPairOfTerms(t *testing.T) {
	c, l := topicCluster(t, nil)
	wantRound := func(record string, base batch.Offset, queries int, met bool) {
		t.Helper()
		l.asked = nil
		wantAck(t, l.send(record), base, 0)
		if len(l.asked) != queries || l.last.Met != met {
			t.Fatalf("%d queries, the last with Met = %t, want %d and %t", len(l.asked), l.last.Met, queries, met)
		}
	}
	wantRound("b=1", 1, 1, true)

	// The first reply of a new leader is unconfirmed, and does not count. The probe meets it.
	l.terms = map[int32]batch.Term{2: 5}
	wantRound("c=1", 2, 2, true)

	// A new leader announces itself with a query.
	l.terms[2] = 6
	l.checkQuery(keyround.Query{From: 2, Term: 6}, "z")
	wantRound("d=1", 3, 1, false)
	wantRound("e=1", 4, 1, true)

	// A reply from a lower term counts only if it is confirmed, and makes no meeting.
	l.terms[2] = 3
	wantRound("f=1", 5, 2, false)
	wantRound("g=1", 6, 1, false)

	// Meetings end with the term, even if the same replica leads again.
	l.terms[2] = 6
	wantRound("h=1", 7, 1, false)
	follower, _ := c.others(l)
	for _, transfer := range [][2]*clusterNode{{l, follower}, {follower, l}} {
		transfer[0].p.TransferLeadership(transfer[1].ReplicaID())
		c.Until("the transfer", func() bool { return transfer[1].p.Status().Ready })
	}
	wantRound("i=1", 8, 1, false)
}

func TestQueriesOfClusterVersion3AreAllConfirmed(t *testing.T) {
	c, l := keysCluster(t, func(s *Settings) { s.Keys.Partitions = 3 })
	for _, n := range c.nodes {
		n.version3.Store(true)
	}
	wantAck(t, l.send("a=1"), 0, 0)
	wantAck(t, l.send("b=1"), 1, 0)
	want := keyround.Query{From: 1, Agreement: l.last.Agreement, Keys: [][]byte{[]byte("b")}}
	if !reflect.DeepEqual(l.last, want) {
		t.Errorf("query = %+v, want %+v", l.last, want)
	}

	// This leader's successor may not send its term, so no other leader can rely on a meeting.
	l.version3.Store(false)
	wantReply(t, l.checkQuery(keyround.Query{Term: 1, Met: true}, "c"), "ok")
	wantReply(t, l.checkQuery(keyround.Query{Term: 1, Met: true}, "c"), "unconfirmed")
}

func TestConflictNeedsEveryHolderToDiffer(t *testing.T) {
	_, l := topicCluster(t, func(s *Settings) { s.Keys.Conflict = keyrules.ConflictReject })
	l.findings[2]["x"] = l.storedAt7("x=2")
	wantAck(t, l.send("x=2 x=1"), keydedup.NoOffset, 2)
	if err := l.send("x=3").Err; !errors.Is(err, keydedup.ErrKeyConflict) || !strings.Contains(err.Error(), "offset 7 of partition 0") {
		t.Errorf("error = %v, want a conflict that names the original", err)
	}
}

func TestSilentPartitionStopsOnlyNewKeysAndOnlyWhileItIsSilent(t *testing.T) {
	c, l := topicCluster(t, nil)
	l.silent[2] = true
	p := l.begin("b=1")
	c.Advance(keyround.Timeout - 100*time.Millisecond)
	wantWaiting(t, p)
	c.Advance(200 * time.Millisecond)
	wantAckError(t, p, keydedup.ErrKeysUnchecked)
	wantAckError(t, l.begin("c=1"), keydedup.ErrKeysUnchecked)
	wantAck(t, l.send("a=1 x=1"), keydedup.NoOffset, 2)
	l.silent[2] = false
	c.Advance(probeInterval)
	wantAck(t, l.send("b=1"), 1, 0)
}

func TestFailingPartitionsShareOneProbe(t *testing.T) {
	c, l := topicCluster(t, func(s *Settings) { s.Keys.Partitions = 6 })
	l.silent = map[int32]bool{2: true, 3: true, 4: true}
	l.send("b=1")
	l.silent[5] = true
	l.send("b=1")
	l.probes = 0
	if c.Advance(20 * probeInterval); l.probes == 0 || l.probes > 20 {
		t.Errorf("%d probes in 20 intervals, want 1 to 20", l.probes)
	}
	l.silent = map[int32]bool{5: true}
	c.Advance(keyround.Timeout)
	if p := l.begin("b=1"); !p.ended() || !strings.Contains(fmt.Sprint(p.ack.Err), "partition 5 may hold") {
		t.Errorf("error = %v, want one that names partition 5", p.ack.Err)
	}
	l.silent = nil
	c.Advance(2 * probeInterval)
	l.probes = 0
	wantAck(t, l.send("b=1"), 1, 0)
	if c.Advance(20 * probeInterval); l.probes != 0 {
		t.Errorf("%d probes after all partitions have replied, want none", l.probes)
	}
}

func TestReplyEndsAFailureWhileTheProbeHangs(t *testing.T) {
	c, l := topicCluster(t, nil)
	l.probesHang, l.silent = true, map[int32]bool{0: true, 2: true}
	p := l.begin("b=1")
	l.silent[0] = false
	c.Until("the response", p.ended)
	wantAckError(t, p, keydedup.ErrKeysUnchecked)
	wantAck(t, l.send("x=1"), keydedup.NoOffset, 1)
	l.probesHang, l.silent = false, nil
	l.endProbe()
	c.Advance(2 * probeInterval)
	wantAck(t, l.send("b=1"), 1, 0)
}

func TestKeyThatStaysBusyFailsOnlyItsBatch(t *testing.T) {
	c, l := topicCluster(t, nil)
	l.findings[2]["b"] = keyround.Finding{State: keyround.Busy}
	stuck, behind := l.begin("b=1"), l.begin("c=1")
	c.Until("the responses", behind.ended)
	wantAckError(t, stuck, keydedup.ErrKeysUnchecked)
	wantAck(t, behind.ack, 1, 0)
}

func TestConflictIsRejectedOnlyAfterItsCopyIsCommitted(t *testing.T) {
	c, l := topicCluster(t, rejectConflicts)
	l.conflictsErr = keydedup.ErrKeysBehind
	failed := l.begin("a=2")
	c.Until("the response", failed.ended)
	wantAckError(t, failed, keydedup.ErrConflictsUnwritten)

	l.conflictsErr = nil
	c.Advance(2 * probeInterval)
	if err := l.send("a=2").Err; !errors.Is(err, keydedup.ErrKeyConflict) || len(l.conflicts) != 1 || !l.conflicts[0].Rejected {
		t.Errorf("error = %v and copies = %+v, want a rejection with one marked copy", err, l.conflicts)
	}
}

func TestQueuedBatchesThatFailShareOneTimeout(t *testing.T) {
	c, l := topicCluster(t, func(s *Settings) { s.Keys.Conflict = keyrules.ConflictDeadLetter })
	l.conflictsErr, l.probesPass = keydedup.ErrKeysBehind, true
	first, second, behind := l.begin("a=2"), l.begin("a=3"), l.begin("b=1")
	c.Advance(keyround.Timeout + 200*time.Millisecond)
	wantAckError(t, first, keydedup.ErrConflictsUnwritten)
	wantAckError(t, second, keydedup.ErrConflictsUnwritten)
	wantAck(t, behind.ack, 1, 0)

	// Their retries do not wait again, until a write has succeeded.
	wantAckError(t, l.begin("a=2"), keydedup.ErrConflictsUnwritten)
	l.conflictsErr = nil
	wantAck(t, l.send("a=2"), 0, 1)
	l.conflictsErr = keydedup.ErrKeysBehind
	later := l.begin("a=3")
	wantWaiting(t, later)
	c.Until("the response", later.ended)
}

// Probes with outdated settings never succeed, and no batch or query may come to update those.
func TestPartitionWithoutKeysStopsProbingAfterTopicScopeEnds(t *testing.T) {
	c, l := keysCluster(t, func(s *Settings) { s.Keys.Partitions = 3 })
	l.silent = map[int32]bool{2: true}
	l.send("a=1")
	c.changeKeys(func(k *keyrules.Settings) { k.Partitions = 0 }, c.nodes...)
	maintain(l.p, raftgroup.TaskRetention)
	c.Run()
	l.holding = true
	if c.Advance(2 * probeInterval); len(l.testTopic.held) > 0 {
		t.Error("the leader still sends probes")
	}
}

func TestRoundEndsWithTheSettingsAndTheLeadership(t *testing.T) {
	c, l := topicCluster(t, nil)
	l.holding = true
	p := l.begin("b=1")
	l.findings[3] = map[string]keyround.Finding{"b": l.storedAt7("b=1")}
	c.changeKeys(func(k *keyrules.Settings) { k.Partitions = 4 }, c.nodes...)
	l.check(3, "") // which writes the settings into the log
	l.release()
	c.Until("the response", p.ended)
	wantAck(t, p.ack, keydedup.NoOffset, 1)

	l.holding = true
	p = l.begin("c=1")
	l.Isolate(true)
	c.Until("the response", p.ended)
	wantAckError(t, p, raftgroup.ErrNotLeader)
	l.release()
}

func TestConflictsAreWrittenBeforeTheirBatch(t *testing.T) {
	c, l := topicCluster(t, func(s *Settings) { s.Keys.Conflict = keyrules.ConflictDeadLetter })
	wantAck(t, l.send("a=1 a=2 x=2 b=1 b=2"), 1, 4)
	want := []wire.Original{{Partition: 1, Conflict: true}, {Offset: 7, Conflict: true}, {Partition: 1, Offset: -1, Conflict: true}}
	if len(l.conflicts) != 1 || !slices.Equal(l.conflicts[0].Deltas, []int32{1, 2, 4}) || !slices.Equal(l.conflicts[0].Originals, want) {
		t.Fatalf("conflicts = %+v, want those of records 1, 2 and 4 with the originals %v", l.conflicts, want)
	}

	l.conflictsErr = ErrTooLarge
	wantAckError(t, l.begin("a=3"), ErrTooLarge)

	l.conflictsErr = ErrDiskFull
	p := l.begin("a=3 c=1")
	c.Until("the response", p.ended)
	wantAckError(t, p, keydedup.ErrConflictsUnwritten)
	wantAckError(t, l.begin("a=4"), keydedup.ErrConflictsUnwritten)
	wantAck(t, l.send("c=1"), 6, 0)

	l.conflictsErr = nil
	c.Advance(probeInterval)
	wantAck(t, l.send("a=3"), 0, 1)
}
