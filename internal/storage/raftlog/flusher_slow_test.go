//go:build integration || race

package raftlog

import (
	"math/rand/v2"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// The recovery point never exceeds the durable log, in any interleaving of recorder and
// flushers and across rolls. Before each file operation the recorder writes, and the worst
// machine crash is simulated: the whole state file survives, but only the durable part of the log.
// The log must open with all acknowledged entries.
func TestRecoveryPointNeverExceedsDurableLog(t *testing.T) {
	mem := newStateFS(t)
	var f *Flushers
	acked := raftid.Index(1)
	checks := 0
	crashCheck := func(op errfs.Op) {
		if f == nil || !strings.Contains(op.Path, "groups") {
			return
		}
		must(t, f.recorder.write())
		_, err := f.state.SyncAll()
		must(t, err)
		disk := mem.CrashClone(0, nil)
		state, _ := openState(t, disk, boot2)
		l, _, err := OpenGroup(logConfig(disk, state, 1))
		if err != nil {
			t.Fatalf("before %v: %v", op, err)
		}
		if last := l.segments.LastIndex(); last < acked {
			t.Fatalf("before %v: entry %d was acknowledged, but the log ends at %d", op, acked, last)
		}
		must(t, l.Close())
		must(t, state.Close())
		checks++
	}
	fs := errfs.Wrap(mem, hook(crashCheck))
	state, cfg := createState(t, mem), logConfig(fs, nil, 1)
	cfg.State, cfg.SegmentBytes = state, 1500
	must(t, mem.MkdirAll("groups"))
	must(t, mem.SyncDir("/"))
	must(t, CreateGroup(cfg, snapshot.Snapshot{
		Cluster: cfg.Identity.Cluster, Group: 1, Index: 1, Term: 1,
		Members: snapshot.Members{Voters: []uint64{uint64(logReplica)}}, Body: []byte("body"),
	}))
	l, _, err := OpenGroup(cfg)
	must(t, err)
	defer l.Close()

	f = &Flushers{state: state, recorder: recorder{state: state, pending: map[raftid.Group]seglog.RecoveryPoint{}}}
	w := f.NewWriter(l, sink{func(responses []*pb.Message) {
		if n := len(responses); n > 0 {
			acked = raftid.Index(responses[n-1].GetIndex())
		}
	}, func(err error) { t.Error(err) }})
	must(t, w.flushNow([]*pb.Message{storageAppend(2, uint64(logReplica), 2, entry(2, 2, nil))}))
	rng := rand.New(rand.NewPCG(1, 1))
	next := uint64(3)
	for range 60 {
		var messages []*pb.Message
		for range rng.IntN(3) + 1 {
			var entries []*pb.Entry
			for range rng.IntN(4) {
				payload := strings.Repeat("x", rng.IntN(400))
				entries = append(entries, entry(next, 2, storedBatch(batch.Offset(next-3), 2, payload)))
				next++
			}
			messages = append(messages, storageAppend(0, 0, next-1, entries...))
		}
		if rng.IntN(3) == 0 {
			// makes this flush write the recovery point itself
			w.uncoveredBytes = recoveryPointBytes
		}
		must(t, w.flushNow(messages))
	}
	if s, _ := state.Group(1); s.RecoveryPoint.Segment == 2 || checks < 100 {
		t.Fatalf("recovery point %+v after %d checks, want a later segment and 100 checks", s.RecoveryPoint, checks)
	}
	f = nil
}
