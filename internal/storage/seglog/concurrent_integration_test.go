//go:build integration

package seglog

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// All read methods run during appends, syncs and rolls, and see only complete, unchanging entries.
func TestReadsDuringAppendsSeeCompleteEntries(t *testing.T) {
	m := newEntryGen(12)
	entries := m.randomEntries(1500, 120)
	offsets := nextOffsets(entries)
	cfg := testConfig(vfs.OS())
	cfg.Dir = t.TempDir()
	l := create(t, cfg)
	var done atomic.Bool
	var wg sync.WaitGroup
	for reader := range 3 {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(reader), 5))
			for last := false; !last; {
				last = done.Load() // read once more after the last append
				readSome(t, l, entries, offsets, rng)
			}
		})
	}
	rng := rand.New(rand.NewPCG(9, 9))
	for rest := entries; len(rest) > 0; {
		n := min(len(rest), 1+rng.IntN(6))
		must(t, l.Append(rest[:n]))
		rest = rest[n:]
		if rng.IntN(10) == 0 {
			must(t, l.Sync())
		}
	}
	done.Store(true)
	wg.Wait()
	must(t, l.Close())
}
