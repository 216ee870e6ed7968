package sim

import (
	"math/rand/v2"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// Counters of the situations of direct writes that some seeds must reach.
const (
	directWritten = "steps with direct writes"
	directCut     = "power losses during a direct write"
	directFailed  = "failed direct writes"
)

// directFaults is how many of 1,000 direct writes fail, and how many are torn.
const directFaults = 15

var directSituations = []string{directWritten, directCut, directFailed}

// directWrites draws Swarm.DirectBytes. It has its own source, and so leaves the other seeds alone.
func (s *Swarm) directWrites(seed uint64) {
	d := drawer{rand.New(rand.NewPCG(seed, 21))}
	if d.IntN(2) == 0 {
		s.DirectBytes = 1 << d.IntN(7)
	}
}

// enableDirect lets the replicas write directly. A read stops that only briefly, so that both ways of
// writing take turns within a block.
func (p *process) enableDirect() {
	bytes := p.node.world.swarm.DirectBytes
	if bytes == 0 {
		return
	}

	p.flushers.EnableDirect(seglog.DirectConfig{
		MemoryBytes: 1 << 20,
		MayReserve:  func(int64) bool { return !p.node.full },
		BytesMin:    bytes,
		CachedBytes: bytes,
	})
}

// directWatch recognizes the direct writes of a process among its calls.
type directWatch struct {
	previous errfs.Op
	unsynced string // the segment of a direct write that the next call may sync
}

// injectDirectFault sometimes fails a direct write, or cuts the power before it is synced, which tears
// it by sector.
func (p *process) injectDirectFault(op errfs.Op) error {
	w, v := p.node.world, &p.direct
	if w.swarm.DirectBytes == 0 || !p.wal.stepping {
		return nil
	}

	// Of the other writes of a segment, hardly any but that of its header starts a block.
	writes := op.Kind == errfs.OpWrite && filepath.Ext(op.Path) == ".log" && op.Off%vfs.DirectAlignment == 0 &&
		v.previous.Kind != errfs.OpCreate
	syncs := op.Kind == errfs.OpSyncData && op.Path == v.unsynced
	*v = directWatch{previous: op}
	if writes {
		v.unsynced = op.Path
	}

	switch {
	case !writes && !syncs || p.wal.cut != nil || !w.fault(directFaults):
		return nil
	case syncs:
		w.counts[directCut]++
		p.wal.cut = p.node.disk.CrashClone(w.swarm.Unsynced, w.rng)
		return errSync
	}
	w.counts[directFailed]++
	return errfs.ShortWrite(w.rng.IntN(vfs.DirectAlignment), errSync).Inject(op)
}
