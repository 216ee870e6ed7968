package cleaner

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

var seeds = flag.Int("seeds", testsize.Pick(10, 40), "number of random histories")

var errCanceled = errors.New("canceled")

func randomOptions(rng *rand.Rand) Options {
	return Options{
		MapBytes: 1 << rng.IntN(12), FileBytes: 64 << rng.IntN(7), Salt: [16]byte{byte(rng.Int())},
		StepBytes: func() int { return 64 },
	}
}

// advance appends batches and returns a later goal.
func (h *history) advance(rng *rand.Rand, keys int, g Goal) Goal {
	for range 1 + rng.IntN(12) {
		h.appendRandom(rng, keys)
	}
	if rng.IntN(5) > 0 {
		g.Target = max(g.Target, h.ends[len(h.ends)-1-rng.IntN(min(3, len(h.ends)))])
	}
	upTo := func(from, to batch.Offset) batch.Offset { return from + batch.Offset(rng.Int64N(int64(to-from)+1)) }
	switch rng.IntN(8) {
	case 0, 1:
		g.Floor = g.Target
	case 2, 3:
		g.Floor = upTo(g.Floor, g.Target)
	case 4:
		g.Start = upTo(g.Start, upTo(g.Start, h.end()))
	}
	return g
}

// Replicas that clean at different moments, with tiny maps and files, and whose passes are canceled
// anywhere, never lose or resurrect a record, and all end with the model's records. The last third
// of the histories have transactions.
func TestRandomHistoriesMatchTheModel(t *testing.T) {
	for seed := range *seeds * 3 / 2 {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(uint64(seed), 0))
			h, keys := newHistory(t, memfs.New(), "/log"), 1+rng.IntN(40)
			replicas := []*replica{newReplica(h), newReplica(h)}
			var g Goal
			if seed >= *seeds {
				h.aborted, g.Aborted = map[batch.Offset]bool{}, h.abortedBetween
			}
			for round := 8; round >= 0; round-- {
				earlier := g
				g = h.advance(rng, keys, g)
				for i, r := range replicas {
					if round > 0 && rng.IntN(3) == 0 {
						continue
					}
					r.interruptedPass(rng, earlier, g) // the applied state after a restart
					r.interruptedPass(rng, g, g)
					if rng.IntN(4) == 0 {
						r = r.afterPowerCut(rng)
						replicas[i] = r
					}
					if round == 0 || rng.IntN(2) == 0 {
						r.clean(g, randomOptions(rng))
						r.checkReached(g)
						r.interruptedPass(rng, earlier, g)
						r.checkReached(g)
					}
				}
			}
		})
	}
}

// interruptedPass runs a pass toward goal that may be canceled, or overtaken by the retention of
// the latest goal.
func (r *replica) interruptedPass(rng *rand.Rand, goal, latest Goal) {
	o, cancelAt, trimAt := randomOptions(rng), rng.IntN(200), rng.IntN(100)
	o.Pace = func(int, int) error {
		if cancelAt--; cancelAt < 0 {
			return errCanceled
		}
		if trimAt--; trimAt == 0 {
			return r.store.Trim(latest.Start)
		}
		return nil
	}
	if _, err := Run(r.store, r.log, goal, o); !errors.Is(err, errCanceled) {
		must(r.t, err)
	}
	r.checkSafe(latest)
	r.checkNoLeftovers()
}

// halfCleaned returns a replica with several files, and a goal that replaces some and adds others.
func halfCleaned(t *testing.T, rng *rand.Rand) (*replica, Goal, Options) {
	h, o := newHistory(t, memfs.New(), "/log"), Options{MapBytes: 200 << rng.IntN(4), FileBytes: 300}
	for range 20 {
		h.appendRandom(rng, 30)
	}
	r := newReplica(h)
	r.clean(Goal{Target: h.ends[11]}, o)
	return r, Goal{Target: h.end(), Floor: h.ends[15]}, o
}

func TestPowerCutAtEveryOperation(t *testing.T) {
	for seed := range max(*seeds/20, 1) {
		rng := rand.New(rand.NewPCG(uint64(seed), 1))
		r, g, o := halfCleaned(t, rng)
		cuts := -1
		r = openReplica(r.history, r.disk, errfs.Wrap(r.disk, vfstest.Injector(func(op errfs.Op) error {
			if cuts >= 0 && op.Kind != errfs.OpRead {
				cuts++
				after := r.afterPowerCut(rng)
				after.checkSafe(g)
				after.checkNoLeftovers()
				after.clean(g, Options{MapBytes: 4096, FileBytes: 4096})
				after.checkReached(g)
			}
			return nil
		})), r.recorded)
		cuts = 0
		if r.clean(g, o); cuts < 30 {
			t.Fatalf("seed %d: only %d operations", seed, cuts)
		}
	}
}

// A failed operation leaves a valid prefix. A full disk needs no restart.
func TestErrorAtEveryOperation(t *testing.T) {
	for seed := range max(*seeds/40, 1) {
		rng := rand.New(rand.NewPCG(uint64(seed), 2))
		before, g, o := halfCleaned(t, rng)
		for _, errno := range []syscall.Errno{syscall.EIO, syscall.ENOSPC} {
			for n, reached := 0, true; reached; n++ {
				disk, left := before.disk.KillClone(), -1
				var failed errfs.Op
				r := openReplica(before.history, disk, errfs.Wrap(disk, vfstest.Injector(func(op errfs.Op) error {
					if left--; left != -1 {
						return nil
					}
					failed = op
					return errno
				})), before.recorded)
				left = n
				_, err := Run(r.store, r.log, g, o)
				reached, left = left < 0, -1
				if !reached && n < 30 || err != nil && !reached {
					t.Fatalf("seed %d: pass of %d operations: %v", seed, n, err)
				}
				r.checkSafe(g)
				if err != nil && (errno == syscall.EIO || failed.Kind == errfs.OpSyncDir) {
					r = r.afterPowerCut(rng)
					r.checkSafe(g)
				}
				r.clean(g, Options{MapBytes: 4096, FileBytes: 4096})
				r.checkReached(g)
			}
		}
	}
}
