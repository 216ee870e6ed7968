package offlinelog

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

var mangleSeeds = flag.Int("mangle.seeds", testsize.Pick(15, 60),
	"number of random scripts in TestDiscardRepairsRandomCorruption")

// mangle corrupts up to three files of a group and describes the changes.
func mangle(t *testing.T, disk *memfs.FS, dir string, rng *rand.Rand) string {
	t.Helper()
	what := ""
	names := slices.Sorted(maps.Keys(vfstest.ReadDir(t, disk, dir)))
	for range 1 + rng.IntN(3) {
		name := names[rng.IntN(len(names))]
		content, ok := vfstest.ReadDir(t, disk, dir)[name]
		if !ok {
			continue
		}
		path := filepath.Join(dir, name)
		must(t, disk.Remove(path))
		b, at := []byte(content), rng.IntN(len(content)+1)
		switch change := rng.IntN(4); {
		case change == 0:
			what += " removed " + name
			continue
		case change == 1 || at == len(b):
			what += fmt.Sprintf(" truncated %s to %d of %d", name, at, len(b))
			b = b[:at]
		case change == 2:
			what += fmt.Sprintf(" flipped %s at %d of %d", name, at, len(b))
			b[at] ^= 0x10
		default:
			end := min(len(b), at+1+rng.IntN(600))
			what += fmt.Sprintf(" zeroed %s %d-%d of %d", name, at, end, len(b))
			clear(b[at:end])
		}
		vfstest.Write(t, disk, path, b)
	}
	return what
}

// Inspect always agrees with OpenGroup. If it reports the group as salvageable, one DiscardCorrupt
// repairs it, leaving exactly the announced offsets and only original entries.
func TestDiscardRepairsRandomCorruption(t *testing.T) {
	seen := map[string]int{}
	for seed := range uint64(*mangleSeeds) {
		rng := rand.New(rand.NewPCG(seed, 77))
		mem := vfstest.NewDisk(t, stateDir)
		c := newGroupScript(t, seed, mem, 2500)
		for range 10 + rng.IntN(40) {
			c.step()
		}
		boot, left := boot1, mem.KillClone()
		if rng.IntN(2) == 0 {
			boot, left = boot2, mem.CrashClone(rng.IntN(101), rng)
		}
		for n := range 6 {
			disk := left.KillClone()
			what := fmt.Sprintf("seed %d/%d, boot %d:%s", seed, n, boot[0], mangle(t, disk, c.cfg.Dir, rng))
			seen[(&closedGroup{groupScript: c, disk: disk}).recover(t, disk, boot, what)]++
		}
	}
	for _, result := range []string{"healthy", "discarded"} {
		if seen[result] == 0 {
			t.Errorf("no group was %s: %v", result, seen)
		}
	}
}

// recover inspects, opens and repairs a corrupt group, and returns the outcome.
func (p *closedGroup) recover(t *testing.T, disk *memfs.FS, boot [16]byte, what string) string {
	t.Helper()
	i := p.inspect(t, disk, boot)
	l, _, err := raftlog.OpenGroup(p.on(t, disk.KillClone(), boot))
	if (err == nil) != (i.Err == nil) {
		t.Errorf("%s: Inspect error = %v, OpenGroup error = %v", what, i.Err, err)
	}
	if err == nil {
		must(t, l.Close())
	}
	switch {
	case i.Err == nil && len(i.Log.Findings) == 0:
		return "healthy"
	case !i.Salvageable:
		return "unsalvageable"
	}
	cfg := p.on(t, disk, boot)
	discardErr := discardAsPlanned(cfg)
	if l, _, err = raftlog.OpenGroup(cfg); err != nil || discardErr != nil {
		t.Errorf("%s: for %v: DiscardCorrupt = %v, OpenGroup = %v", what, i.Err, discardErr, err)
		return "discarded"
	}
	p.checkLoss(t, l, i.Loss, what)
	for index := l.Segments().FirstIndex(); index <= p.lastOriginal(l); index++ {
		e, err := l.Segments().Entry(index)
		switch {
		case err != nil:
			t.Errorf("%s: %v", what, err)
		case !p.holds(index, e):
			t.Errorf("%s: entry %d differs from the original", what, index)
		}
	}
	must(t, l.Close())
	return "discarded"
}
