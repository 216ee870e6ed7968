package partition

import (
	"errors"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2.
// "x/a=1" also has the header id=x. In what a consumer reads, "3:a=1" is the record at offset 3.

// Each kind of batch gets its response, and its retry the same one, also from the next leader.
func TestBatchesWithKeysAndTheirRetries(t *testing.T) {
	c, l := keysCluster(t, nil)
	cases := []struct {
		records    string
		first      batch.Sequence
		base       batch.Offset
		duplicates int32
	}{
		{"a=1 b=1 c=1", 0, 0, 0},
		{"a=1 d=1 d=1 e=1 b=2", 3, 3, 3},
		{"b=1 c=1", 8, 1, 2},
		{"c=1 b=1", 10, keydedup.NoOffset, 2},
		{"=1 a=1 =1", 12, 8, 1},
	}
	for _, k := range cases {
		wantAck(t, l.produce(recordsOf(7, k.first, k.records)), k.base, k.duplicates)
	}
	if want := (keydedup.Counts{Duplicates: 8, Conflicts: 1, Missing: 2}); l.keyCounts != want {
		t.Errorf("counts = %+v, want %+v", l.keyCounts, want)
	}
	next, _ := c.others(l)
	for _, n := range []*clusterNode{l, next} {
		l.TransferTo(n.Node)
		last, counts := n.p.sm.raft.LastIndex(), n.keyCounts
		for _, k := range cases {
			wantAck(t, n.produce(recordsOf(7, k.first, k.records)), k.base, 0)
		}
		if n.p.sm.raft.LastIndex() != last || n.keyCounts != counts {
			t.Errorf("node %d: retries added entries or counts", n.ID)
		}
		wantRecords(t, n.p, "0:a=1 1:b=1 2:c=1 4:d=1 6:e=1 8:=1 10:=1")
		if s := n.p.Status(); s.KeysHeld != 5 || s.KeyWindow != time.Hour {
			t.Errorf("node %d holds %d keys for %v, want 5 for 1h", n.ID, s.KeysHeld, s.KeyWindow)
		}
	}
	// The sequence rule comes first, although all keys are known.
	c.Skip(10 * time.Minute)
	wantRejected(t, next.produce(recordsOf(7, 99, "a=1")), dedupe.SequenceGap)
}

func TestPartitionWithoutKeysHasNoKeyState(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	defer s.close()
	s.put("a=1", "a=1")
	s.roll()
	s.maintain(raftgroup.TaskExpireProducers | raftgroup.TaskRetention)
	wantRecords(t, s.partition, "0:a=1 1:a=1")
	if s.partition.sm.keys != nil || s.host.keyBudget != nil || slices.Contains(s.kinds(), seglog.KindKeySettings) {
		t.Errorf("key state = %v, entries = %v; want nothing for keys", s.partition.sm.keys, s.kinds())
	}
}

// A batch of duplicates and its retries wait for their own entry, which lies behind the originals.
func TestDuplicatesWaitForTheirOwnEntry(t *testing.T) {
	c, l := keysCluster(t, nil)
	wantAck(t, l.send("a=1"), 0, 0)
	for _, n := range c.nodes {
		n.Frozen = true
	}
	original := l.submitKeyed(recordsOf(-1, 0, "b=1"), -1)
	var one, all []*pending
	for _, b := range [][]byte{recordsOf(-1, 0, "a=1"), recordsOf(-1, 0, "b=1"), recordsOf(7, 0, "a=1"), recordsOf(7, 0, "a=1")} {
		one, all = append(one, l.submitKeyed(b, 1)), append(all, l.submitKeyed(b, -1))
	}
	c.Run()
	wantWaiting(t, slices.Concat(one, all)...)
	l.Frozen = false
	c.Run()
	wantWaiting(t, append(slices.Concat(one, all), original)...)
	c.nodes[1].Frozen = false
	for i, base := range []batch.Offset{0, 1, 0, 0} {
		c.expect(one[i], base, nil)
		c.expect(all[i], base, nil)
	}
}

// An offline replica cannot tell whether a batch with known sequences has new keys.
func TestOfflineLeaderAcknowledgesNoRetryOfDuplicates(t *testing.T) {
	c, l := keysCluster(t, nil)
	applied, proposed := recordsOf(7, 0, "a=1"), recordsOf(7, 1, "a=1")
	wantAck(t, l.send("a=1"), 0, 0)
	wantAck(t, l.produce(applied), 0, 1)
	l.Isolate(true)
	l.submit(proposed, -1)
	c.Run()
	l.takeOffline()
	wantRetriable(t, l.produce(applied), raftgroup.ErrStopped)
	wantRetriable(t, l.produce(proposed), raftgroup.ErrStopped)
	l.Kill(true)
}

// A batch that went to an earlier leader keeps its response when later ones have filled the window.
func TestDuplicatesOfAnEarlierLeaderKeepTheirResponse(t *testing.T) {
	c, l := keysCluster(t, nil)
	wantAck(t, l.produce(recordsOf(7, 0, "a=1 b=1")), 0, 0)
	wantAck(t, l.produce(recordsOf(7, 2, "b=1 a=1")), keydedup.NoOffset, 2)
	next, _ := c.others(l)
	l.TransferTo(next.Node)
	for first := batch.Sequence(4); first < 10; first++ {
		wantAck(t, next.produce(recordsOf(7, first, "b=1")), 1, 1)
	}
	wantAck(t, next.produce(recordsOf(7, 0, "a=1 b=1")), 0, 0)
	wantAck(t, next.produce(recordsOf(7, 2, "b=1 a=1")), keydedup.NoOffset, 0)
}

func TestRejectionsForKeysAreConfirmedAndSpareRetries(t *testing.T) {
	c, l := keysCluster(t, func(s *Settings) { s.Keys.KeysMax = 4 })
	stored := recordsOf(7, 0, "a=1 a=2 =1")
	wantAck(t, l.produce(stored), 0, 1)
	c.changeKeys(func(s *keyrules.Settings) { s.Missing, s.Conflict = keyrules.MissingReject, keyrules.ConflictReject }, c.nodes...)
	cases := []struct {
		batch []byte
		want  error
	}{
		{recordsOf(8, 0, "b=1 a=2"), keydedup.ErrKeyConflict},
		{recordsOf(9, 0, "b=1 =1"), keydedup.ErrKeyMissing},
		{recordsOf(10, 0, numbered(0, 5)), ErrTooLarge},
		{batchOf(11, 0, 0, 1, []byte("no record")), keydedup.ErrKeyRecords},
	}
	for _, k := range cases {
		if a := l.produce(k.batch); !errors.Is(a.Err, k.want) {
			t.Fatalf("ack = %+v, want %v", a, k.want)
		}
	}
	if conflict, ok := errors.AsType[*keydedup.RecordsError](l.produce(cases[0].batch).Err); !ok || conflict.Deltas[0] != 1 {
		t.Errorf("conflict = %+v, want one in record 1", conflict)
	}
	wantAck(t, l.produce(stored), 0, 0)

	// Another leader may have stored the batches under other settings.
	l.Isolate(true)
	for _, k := range cases {
		l.submit(k.batch, -1)
	}
	c.Advance(5 * time.Second)
	for _, p := range c.open[len(c.open)-len(cases):] {
		wantAckError(t, p, raftgroup.ErrNotLeader)
	}
	wantAck(t, c.leader(l.ID).send("b=1"), 3, 0) // the rejected batches have left no key
}

// New keys get a retriable error until the oldest are old enough to be evicted.
func TestFloodOfNewKeysEvictsOnlyOldOnes(t *testing.T) {
	c, l := keysCluster(t, func(s *Settings) { s.Keys.KeysMax = 100 })
	wantAck(t, l.send(numbered(0, 50)), 0, 0)
	c.Skip(5 * time.Minute)
	wantAck(t, l.send(numbered(50, 100)), 50, 0)
	flood := recordsOf(7, 0, "k0=v "+numbered(100, 140))
	if a := l.produce(flood); !errors.Is(a.Err, keydedup.ErrTooManyKeys) {
		t.Fatalf("ack = %+v, want ErrTooManyKeys", a)
	}
	wantGapAfterRejection(t, l.produce(recordsOf(7, 41, "k1=v")))
	wantAck(t, l.send("k1=v"), 1, 1)

	c.Skip(13 * time.Minute)
	wantAck(t, l.produce(flood), 100, 0) // the eviction has made k0 new
	wantAck(t, l.send("k50=v"), 50, 1)
	if s := l.p.Status(); s.KeysHeld != 91 || s.KeyWindow >= time.Hour || l.keyCounts.EvictedEarly != 50 {
		t.Errorf("%d keys held for %v, counts %+v; want 91 for less than 1h, and 50 evicted", s.KeysHeld, s.KeyWindow, l.keyCounts)
	}

	c.Skip(5 * time.Minute)
	c.changeKeys(func(s *keyrules.Settings) { s.KeysMax = 50 }, c.nodes...)
	wantAck(t, l.send("k50=v"), 141, 0) // the lower limit evicts it first
}

func TestKeysExpireByLogTime(t *testing.T) {
	c, l := keysCluster(t, nil)
	wantAck(t, l.send("a=1"), 0, 0)
	c.Skip(time.Hour - 10*time.Second)
	wantAck(t, l.send("a=1"), 0, 1)
	c.Skip(2*time.Minute + 10*time.Second)
	wantAck(t, l.send("a=1"), 1, 0) // the duplicate has not extended the window

	// A shorter window needs a clock entry, although the latest one is recent.
	c.Skip(5 * time.Minute)
	wantAck(t, l.send("a=1"), 1, 1)
	c.changeKeys(func(s *keyrules.Settings) { s.Window = time.Minute }, c.nodes...)
	wantAck(t, l.send("a=1"), 2, 0)
}

// A shorter window that has reached the log expires no key after it was reverted, whatever the next
// clock entry is written for. A leader with stale metadata may have missed the revert.
func TestRevertedWindowExpiresNoKey(t *testing.T) {
	retention := func(l *clusterNode) { l.p.ScheduleMaintenance(raftgroup.TaskRetention) }
	for name, test := range map[string]struct {
		writeClock func(*clusterNode)
		stale      bool
	}{
		"retention":      {writeClock: retention},
		"compaction":     {writeClock: func(l *clusterNode) { l.decide() }},
		"stale metadata": {writeClock: retention, stale: true},
	} {
		t.Run(name, func(t *testing.T) {
			c, l := keysCluster(t, func(s *Settings) {
				compacted(s)
				s.Keys.By, s.Keys.Window, s.Retention = keyrules.ByHeader, time.Minute, 24*time.Hour
			})
			l.order([]string{"a=1", "a"}, c.nodes...) // leaves a tombstone, which needs clock entries
			b := recordsOf(-1, 0, "x/b=1")
			if name != "compaction" { // so does a segment without timestamps
				b = withTimestamp(b, time.UnixMilli(-1))
			}
			c.Until("a response", l.submitKeyed(b, -1).ended)
			revert := func() { c.changeKeys(func(s *keyrules.Settings) { s.Window = time.Hour }, c.nodes...) }
			setStale := func(stale bool) {
				for _, n := range c.nodes {
					n.stale.Store(stale)
				}
			}
			if setStale(test.stale); !test.stale {
				revert()
			}
			c.Skip(5 * time.Minute)
			test.writeClock(l)
			c.Advance(time.Second)
			setStale(false)
			revert()
			wantAck(t, l.send("x/b=1"), 2, 1)
		})
	}
}

// An idle partition records its time while it holds keys, so that failovers do not keep them for
// ever. It then deletes its runs and writes nothing more.
func TestIdlePartitionExpiresKeys(t *testing.T) {
	c, l := keysCluster(t, nil)
	wantAck(t, l.send(numbered(0, 20)), 0, 0)
	if l.p.KeyBytes() == 0 {
		t.Fatal("no run was written")
	}
	idle := func() {
		c.Skip(11 * time.Minute)
		l.p.ScheduleMaintenance(raftgroup.TaskExpireProducers)
		c.Advance(time.Second)
	}
	for i := range 6 {
		if held := l.p.Status().KeysHeld; held != 20 {
			t.Fatalf("%d keys held after %d minutes, want 20", held, i*11)
		}
		idle()
		next, _ := c.others(l)
		l.TransferTo(next.Node)
		l = next
	}
	last := l.p.sm.raft.LastIndex()
	idle()
	for _, n := range c.nodes {
		if n.p.Status().KeysHeld != 0 || n.p.KeyBytes() != 0 || n.p.sm.raft.LastIndex() != last {
			t.Errorf("node %d: %d keys, %d bytes of runs, %d new entries; want none",
				n.ID, n.p.Status().KeysHeld, n.p.KeyBytes(), n.p.sm.raft.LastIndex()-last)
		}
	}
}

func TestLeaderWithOlderMetadataKeepsTheKeySettings(t *testing.T) {
	c, l := keysCluster(t, func(s *Settings) { s.Keys = keyrules.Settings{} })
	wantAck(t, l.send("a=1"), 0, 0)
	var enabled Settings
	byKey(&enabled)
	c.changeKeys(func(s *keyrules.Settings) { *s = enabled.Keys }, l)
	wantAck(t, l.send("a=1"), 1, 0) // records from before are not known
	behind, _ := c.others(l)
	l.TransferTo(behind.Node)
	wantAck(t, behind.send("a=1"), 1, 1)

	c.changeKeys(func(s *keyrules.Settings) { *s = keyrules.Settings{} }, behind)
	wantAck(t, behind.send("a=1"), 2, 0)
	behind.TransferTo(l.Node)
	wantAck(t, l.send("a=1"), 3, 0)
	if s := l.p.Status(); s.KeyScheme != nil || s.KeysHeld != 0 || s.KeyWindow != 0 {
		t.Errorf("status = %+v, want no keys", s)
	}
}

func TestMixedBatchGetsLogAppendTime(t *testing.T) {
	c, l := keysCluster(t, func(s *Settings) { s.LogAppendTime = true })
	wantAck(t, l.send("a=1"), 0, 0)
	mixed := recordsOf(7, 0, "a=1 b=1")
	a := l.produce(mixed)
	wantAck(t, a, 1, 1)
	c.Advance(time.Second)
	data, err := l.p.Read(nil, 1, 1, true)
	must(t, err)
	h, err := batch.CheckCompacted(data)
	must(t, err)
	if again := l.produce(mixed); h.AppendTime() <= 0 || a.Decision.AppendTime != h.AppendTime() || again.Decision.AppendTime != h.AppendTime() {
		t.Errorf("stored at %d, acks %+v and %+v", h.AppendTime(), a, again)
	}
	wantAck(t, l.send("b=1"), 2, 1) // the frame belongs to the stamped batch
}

func TestKeysOutliveCompactionAndDeletion(t *testing.T) {
	settings := func(s *Settings) {
		byKey(s)
		compacted(s)
		s.Keys.By = keyrules.ByHeader
	}
	s := openWith(t, memfs.New(), 1, settings)
	defer func() { s.close() }()
	wantAck(t, s.produce(recordsOf(-1, 0, "x/a=1 y/a=2")), 0, 0)
	wantAck(t, s.produce(recordsOf(-1, 0, "x/a=1 z/a=3 w/b=1 y/a=2")), 2, 2)
	s.compact()
	wantRecords(t, s.partition, "3:a=3 4:b=1")
	s = s.reopen(settings)
	wantAck(t, s.produce(recordsOf(-1, 0, "x/a=1 y/a=2")), 0, 2)

	_, err := s.partition.DeleteRecords(t.Context(), -1)
	must(t, err)
	s.roll()
	s = s.reopen(settings)
	wantAck(t, s.produce(recordsOf(-1, 0, "z/a=3 w/b=1")), 3, 2)
}

func TestKeysFrameOfAnotherBatchTakesTheReplicaOffline(t *testing.T) {
	s := openWith(t, memfs.New(), 1, byKey)
	defer s.close()
	s.put("a=1")
	other, stored := recordsOf(-1, 0, "b=1"), recordsOf(-1, 0, "c=1")
	s.do(func(time.Time) {
		sm := s.partition.sm
		batch.SetOffsetAndTerm(other, 1, sm.raft.Term())
		batch.SetOffsetAndTerm(stored, 1, sm.raft.Term())
		h, _ := batch.ParseHeader(other)
		frame := keyrules.AppendKeys(raftlog.EncodeCommand(seglog.KindKeys, nil), h, make([]keyrules.Key, 1), keyrules.Counts{Stored: 1}, keyrules.Digest{})
		if _, err := sm.raft.Propose([]*pb.Entry{{Data: frame}, {Data: stored}}); err != nil {
			t.Error(err)
		}
	})
	s.settle()
	if _, mismatch := errors.AsType[*MismatchError](s.partition.Status().Offline); !mismatch {
		t.Errorf("offline = %v, want a MismatchError", s.partition.Status().Offline)
	}
}

func TestChecksumCoversTheKeyState(t *testing.T) {
	c, l := keysCluster(t, nil)
	wrong, _ := c.others(l)
	wantAck(t, l.send("a=1"), 0, 0)
	c.Skip(2 * time.Minute)
	wantAck(t, l.send("b=1"), 1, 0)
	c.wantDiverged()
	wrong.p.sm.keys.Applied().AddKeys(wrong.p.sm.table.Clock(), 1, 2)
	c.Skip(2 * time.Minute)
	wantAck(t, l.send("c=1"), 2, 0)
	c.wantDiverged(wrong)
	wrong.Kill(false) // the restart replays the log
}
