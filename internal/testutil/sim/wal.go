package sim

import (
	"errors"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// Counters of the situations of the write-ahead log (WAL) that some seeds must reach.
const (
	walFrames          = "WAL frames"
	walShared          = "WAL writes that complete several flushes"
	walOverlapped      = "WAL frames that overlap an earlier one"
	walReused          = "WAL files reused"
	walBypassed        = "small flushes that bypassed the WAL"
	walCheckpoints     = "WAL checkpoints"
	walErased          = "WAL files erased"
	walVoided          = "changes that voided WAL records"
	walReplayed        = "starts that replayed WAL records"
	walReplayedOff     = "starts that replayed WAL records and disabled the WAL"
	walReplayCrashed   = "crashes during a WAL replay"
	walReplayFull      = "full disks during a WAL replay"
	walWriteCut        = "power losses during a WAL write"
	walReorderedCut    = "power losses with a WAL frame on disk before an earlier one"
	walCheckpointCut   = "crashes aimed at a WAL checkpoint"
	walWriteFailed     = "failed WAL writes and syncs"
	walWriteFull       = "WAL writes and syncs that found the disk full"
	walInMemory        = "turns that appended to a buffer"
	walBufferKilled    = "crashes with buffered entries"
	walBufferCut       = "power losses with buffered entries"
	walBufferTruncated = "truncations with buffered entries"
	walBufferRolled    = "rolls with buffered entries"
	walBufferFull      = "disks that filled with buffered entries"
)

var walSituations = []string{
	walFrames, walShared, walOverlapped, walReused, walBypassed, walCheckpoints, walErased, walVoided, walReplayed, walReplayedOff,
	walReplayCrashed, walReplayFull, walWriteCut, walReorderedCut, walCheckpointCut, walWriteFailed, walWriteFull,
	walInMemory, walBufferKilled, walBufferCut, walBufferTruncated, walBufferRolled, walBufferFull,
}

// walWatch is what has been observed of a process's WAL.
type walWatch struct {
	enabled bool
	stats   raftlog.WALStats
	begun   map[string]int // how often each file was written from its start, once to prepare it
	// stepping is set while a flusher runs as an event of its own, after which the process may end.
	stepping bool
	// cut is the disk that a power loss during that step has left.
	cut *memfs.FS
	// replayFault fails the operations of the replay, after replayOps of them.
	replayFault error
	replayOps   int
}

// replayWAL replays the WAL of the previous process, and sometimes crashes or finds the disk full.
func (p *process) replayWAL() error {
	w := p.node.world
	if names, _ := p.node.disk.List(dataDir + "/" + wal.DirName); len(names) > 0 && w.fault(10*w.swarm.WALFaults) {
		p.wal.replayFault, p.wal.replayOps = []error{errSync, errSync, syscall.ENOSPC}[w.rng.IntN(3)], w.rng.IntN(8)
	}
	report, err := raftlog.ReplayWAL(p.state, groupDir, sections.Schema)
	p.wal.replayFault = nil
	switch {
	case errors.Is(err, errSync):
		w.counts[walReplayCrashed]++
		if n := p.node; w.chance(500) {
			n.disk = n.disk.CrashClone(w.swarm.Unsynced, w.rng)
			n.boot++
		}
	case errors.Is(err, vfs.ErrDiskFull):
		w.counts[walReplayFull]++
	}
	// The WAL's settings change with each start.
	p.wal.enabled = w.swarm.WALBytes > 0 && !w.chance(100)
	if report.Groups > 0 {
		w.trace.add(w.now, "node %d replays %d bytes of %d groups", p.node.id, report.Bytes, report.Groups)
		if w.counts[walReplayed]++; !p.wal.enabled {
			w.counts[walReplayedOff]++
		}
	}
	return err
}

// enableWAL gives the flushers a WAL of small files. Its salt is always the same, which must not
// matter.
func (p *process) enableWAL() {
	if !p.wal.enabled {
		return
	}
	w := p.node.world
	p.wal.begun = map[string]int{}
	var now func() time.Time
	if w.chance(300) { // otherwise frames may always overlap
		now = p.node.clock.Now
	}
	p.flushers.EnableWAL(raftlog.WALConfig{
		Now:             now,
		Bytes:           4*wal.BlockBytes + w.rng.Int64N(w.swarm.WALBytes),
		LargeFlushBytes: 64 << w.rng.IntN(8),
		BufferAfter:     max(w.rng.IntN(16)-8, 1),
		MayGrow:         func(int64) bool { return !p.node.full },
		Warn: func(err error) {
			w.trace.add(w.now, "node %d: WAL is degraded: %v", p.node.id, err)
			if !errors.Is(err, errSync) && !errors.Is(err, syscall.ENOSPC) {
				w.fail("node %d: %v", p.node.id, err)
			}
		},
	})
}

// checkpointWAL starts checkpoints periodically, and sometimes ends the process during one.
func (p *process) checkpointWAL() {
	if !p.wal.enabled {
		return
	}
	n, w := p.node, p.node.world
	p.later(w.between(100*time.Millisecond, 3*time.Second), func() {
		p.flushers.AgeWAL()
		p.flush()
		p.checkpointWAL()
		if !w.fault(2 * w.swarm.WALFaults) {
			return
		}
		p.later(w.between(0, 2*w.swarm.Flush), func() {
			if w.healed {
				return
			}
			if w.counts[walCheckpointCut]++; w.chance(300) {
				n.crash(p)
			} else {
				n.powerOff()
			}
		})
	})
}

// stepFlushers runs any one job of the flushers, during which the machine may lose power.
func (p *process) stepFlushers() bool {
	buffering := map[*seglog.Log]raftid.Index{} // to the active segment
	for _, m := range p.replicas {
		if log := m.log.Segments(); log.Buffered() > 0 {
			buffering[log] = log.End().Segment
		}
	}
	p.wal.stepping = true
	direct := p.flushers.DirectBytes()
	worked := p.flushers.StepAny(p.node.world.rng.IntN)
	p.wal.stepping = false
	p.node.world.countIf(directWritten, p.flushers.DirectBytes() > direct)
	counts, before, now := p.node.world.counts, p.wal.stats, p.flushers.WALStats()
	p.wal.stats = now
	counts[walFrames] += int(now.Frames - before.Frames)
	counts[walOverlapped] += int(now.Overlapped - before.Overlapped)
	counts[walBypassed] += int(now.Bypassed - before.Bypassed)
	counts[walCheckpoints] += int(now.Checkpoints - before.Checkpoints)
	counts[walErased] += int(now.Erased - before.Erased)
	counts[walVoided] += int(now.Voids - before.Voids)
	if now.Records-before.Records > 1 {
		counts[walShared]++
	}
	for log, segment := range buffering {
		switch {
		case log.Buffered() > 0:
		case now.Voids > before.Voids:
			counts[walBufferTruncated]++
		case log.End().Segment > segment:
			counts[walBufferRolled]++
		}
	}
	if p.wal.cut != nil {
		p.node.disk = p.wal.cut
		p.node.powerOff()
	} else if now.Reordered > before.Reordered && p.node.world.fault(4*p.node.world.swarm.WALFaults) {
		p.cutBehindFrame()
	}
	return worked
}

// cutBehindFrame keeps a frame from the disk that a later one has overtaken, and cuts the power
// once the replicas have had time to send any acknowledgment.
func (p *process) cutBehindFrame() {
	w := p.node.world
	p.flushing = true
	p.later(w.between(0, 4*w.swarm.Turn), func() {
		p.flushing = false
		if w.healed {
			p.flush()
			return
		}
		w.counts[walReorderedCut]++
		p.node.powerOff()
	})
}

// countBuffered counts a situation if the node has entries that are not in their segment file.
func (n *node) countBuffered(situation string) {
	if p := n.process; p != nil && slices.ContainsFunc(p.ordered(), func(m *member) bool { return m.log.Segments().Buffered() > 0 }) {
		n.world.counts[situation]++
	}
}

// injectWALFault returns the error for an operation on the WAL, or for one of its replay.
func (p *process) injectWALFault(op errfs.Op) error {
	w, v := p.node.world, &p.wal
	switch {
	case op.Kind != errfs.OpWrite && op.Kind != errfs.OpSyncData:
		return nil
	case v.replayFault != nil:
		if v.replayOps--; v.replayOps >= 0 || op.Kind == errfs.OpSyncData && v.replayFault != errSync {
			return nil
		}
		return v.replayFault
	case !strings.Contains(op.Path, "/"+wal.DirName+"/"):
		return nil
	case v.cut != nil:
		return errSync
	}
	if op.Kind == errfs.OpWrite && op.Off == 0 {
		if v.begun[op.Path]++; v.begun[op.Path] > 2 {
			w.counts[walReused]++
		}
	}
	if !v.stepping || !w.fault(w.swarm.WALFaults) || !w.chance(50) {
		return nil
	}
	switch w.rng.IntN(3) {
	case 0:
		w.counts[walWriteCut]++
		v.cut = p.node.disk.CrashClone(w.swarm.Unsynced, w.rng)
		return errSync
	case 1:
		w.counts[walWriteFailed]++
		return errSync
	}
	w.counts[walWriteFull]++ // as on a copy-on-write file system
	return errfs.ShortWrite(w.rng.IntN(2*wal.BlockBytes), syscall.ENOSPC).Inject(op)
}
