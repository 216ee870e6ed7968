package statefile

import (
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// The position that SyncAll returns rises with every Advance, and survives a power loss, also across
// a rewrite of the file. Advance does not record the new boot.
func TestSyncedPositionSurvivesPowerLoss(t *testing.T) {
	mem, rng := vfstest.NewDisk(t, stateDir), rand.New(rand.NewPCG(1, 2))
	s := createState(t, mem)
	var last Position
	for round := range 20 {
		must(t, s.Advance())
		if round%5 == 4 {
			s.mu.Lock()
			s.rewrite()
			s.mu.Unlock()
			must(t, s.Advance())
		}
		reported, err := s.SyncAll()
		must(t, err)
		if reported <= last {
			t.Fatalf("round %d: position %d after Advance, was %d", round, reported, last)
		}
		must(t, s.Advance())
		mem = mem.CrashClone(50, rng)
		var report Report
		s, report = openState(t, mem, boot2)
		last, err = s.SyncAll()
		must(t, err)
		if last < reported || report.SameBoot {
			t.Fatalf("round %d: position %d after a power loss, was %d; report %+v", round, last, reported, report)
		}
	}
}

// Whatever a start writes, and however it ends, the next one claims the same sequence unless Confirm
// was called, and never less than Confirm has returned.
func TestClaimLastsUntilConfirm(t *testing.T) {
	mem, rng := vfstest.NewDisk(t, stateDir), rand.New(rand.NewPCG(1, 2))
	told, confirming := createState(t, mem).Claim(), false
	for round := range 500 {
		full := errfs.On(errfs.OpWrite, errfs.OnIndex(2+rng.IntN(6), errfs.Fail(syscall.ENOSPC)))
		s, _ := openState(t, errfs.Wrap(mem, full), [16]byte{byte(round)})
		if claim := s.Claim(); claim < told || claim > told && !confirming {
			t.Fatalf("round %d: Claim = %d, but the peers were told %d", round, claim, told)
		}
		told, confirming = s.Claim(), false
		for range rng.IntN(5) {
			switch rng.IntN(5) {
			case 0:
				must(t, ignoreFull(s.CreateReplica(raftid.Group(rng.Uint32()), 1, 1)))
			case 1:
				must(t, ignoreFull(s.FinishRecovery()))
			case 2:
				must(t, s.BeginRun(true))
				s.EndRun()
			case 3:
				s.mu.Lock()
				s.rewrite()
				s.mu.Unlock()
			case 4:
				confirming = true
				if durable, err := s.Confirm(); err == nil {
					told = durable
				}
			}
		}
		mem = mem.CrashClone(50*rng.IntN(3), rng)
	}
}
