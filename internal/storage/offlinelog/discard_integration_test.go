//go:build integration

package offlinelog

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// The machine or the process crashes before each operation of DiscardCorrupt. The group then opens,
// or a second call gives the same result.
func TestDiscardSurvivesEveryCrash(t *testing.T) {
	for _, c := range append(newClosedGroup(t).cases(t), trimmedCases(t)...) {
		p := c.group
		mem := c.disk.KillClone()
		loss := p.inspect(t, mem, boot1).Loss
		check := func(disk *memfs.FS, boot [16]byte, op errfs.Op) {
			t.Helper()
			cfg := p.on(t, disk, boot)
			if i := Inspect(cfg); i.Salvageable {
				must(t, discardAsPlanned(cfg))
			}
			l, _, err := raftlog.OpenGroup(cfg)
			if err != nil {
				t.Fatalf("%s, before %v: %v", c.name, op, err)
			}
			must(t, l.Close())
			p.checkDiscarded(t, cfg, loss, fmt.Sprintf("%s, before %v", c.name, op))
		}
		crashCheck := func(op errfs.Op) {
			if op.Kind == errfs.OpRead || op.Kind == errfs.OpList || op.Kind == errfs.OpSize {
				return
			}
			for _, percent := range []int{0, p.crashRNG.IntN(101)} {
				check(mem.CrashClone(percent, p.crashRNG), boot2, op)
			}
			check(mem.KillClone(), boot1, op)
		}
		cfg := p.on(t, errfs.Wrap(mem, vfstest.Hook(crashCheck)), boot1)
		must(t, discardAsPlanned(cfg))
		p.checkDiscarded(t, cfg, loss, c.name)
		check(mem.CrashClone(0, nil), boot2, errfs.Op{Path: "the end"})
	}
}

// Each operation of DiscardCorrupt fails. The call reports it or succeeds anyway, and can be
// repeated.
func TestDiscardCanBeRetriedAfterEveryError(t *testing.T) {
	for _, c := range append(newClosedGroup(t).cases(t), trimmedCases(t)...) {
		p := c.group
		loss := p.inspect(t, c.disk, boot1).Loss
		for i, failure := range []errfs.Injector{errfs.EIO, errfs.ShortWrite(20, syscall.ENOSPC)} {
			for n := i; ; n += *groupStride {
				mem := c.disk.KillClone()
				injector := errfs.OnIndex(n, failure)
				armed := false
				cfg := p.on(t, errfs.Wrap(mem, vfstest.Injector(func(op errfs.Op) error {
					if armed {
						return injector.Inject(op)
					}
					return nil
				})), boot1)
				armed = true
				err := DiscardCorrupt(cfg, testRules{}, loss, nil)
				if !injector.Reached() {
					must(t, err)
					break
				}
				if err != nil && !strings.Contains(err.Error(), "group 1") {
					t.Fatalf("%s, %s: %v", c.name, injector, err)
				}
				disk := mem.KillClone()
				cfg = p.on(t, disk, boot1)
				if Inspect(cfg).Salvageable {
					must(t, discardAsPlanned(cfg))
				}
				l, _, err := raftlog.OpenGroup(cfg)
				if err != nil {
					t.Fatalf("%s, %s: %v", c.name, injector, err)
				}
				must(t, l.Close())
				p.checkDiscarded(t, cfg, loss, c.name)
			}
		}
	}
}
