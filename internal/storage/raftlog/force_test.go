package raftlog

import (
	"errors"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// The log ends at each step of a move, and the machine or the process crashes before each operation
// of ForceSoleVoter. The group then opens either unchanged or completely forced.
func TestForceSurvivesEveryCrash(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for steps := range len(moveHere()) + 1 {
		g := newMovedGroup(t)
		g.store(2, 2, 1, append([]*pb.ConfChangeV2{nil}, moveHere()[:steps]...)...)
		g.flushers.Close()
		must(t, errors.Join(g.log.Close(), g.cfg.State.Close()))
		check := func(disk *memfs.FS, boot [16]byte, op errfs.Op) (forced bool) {
			t.Helper()
			state, report := openState(t, disk, boot)
			cfg := g.cfg
			cfg.FS, cfg.State, cfg.SameBoot = disk, state, report.SameBoot
			l, _, err := OpenGroup(cfg)
			if err != nil {
				t.Fatalf("%d steps, before %v: %v", steps, op, err)
			}
			defer func() { must(t, l.Close()) }()
			last := l.segments.LastIndex()
			if l.hard.GetTerm() == 2 && last == raftid.Index(2+steps) {
				return false
			}
			members, _, err := replayMembers(cfg)
			must(t, err)
			end, err := l.segments.Entry(last)
			must(t, err)
			if !members.IsOnly(uint64(logReplica)) || l.hard.GetTerm() != 1007 || l.hard.GetCommit() != uint64(last) ||
				end.Term != 1007 || end.Kind != seglog.KindRaiseWatermarks {
				t.Fatalf("%d steps, before %v: members %+v, state %v, entry %d is %+v", steps, op, members, l.hard, last, end)
			}
			return true
		}
		cfg := g.cfg
		cfg.FS = errfs.Wrap(g.disk, hook(func(op errfs.Op) {
			if op.Kind != errfs.OpRead && op.Kind != errfs.OpList && op.Kind != errfs.OpSize {
				check(g.disk.CrashClone(0, rng), boot2, op)
				check(g.disk.CrashClone(rng.IntN(101), rng), boot2, op)
				check(g.disk.KillClone(), boot1, op)
			}
		}))
		cfg.State, _ = openState(t, cfg.FS, boot1)
		must(t, ForceSoleVoter(cfg, 7))
		if !check(g.disk.CrashClone(0, nil), boot2, errfs.Op{Path: "the end"}) {
			t.Fatalf("%d steps: the log is not forced after a power cut", steps)
		}
	}
}
