package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// A start with a corrupt metadata group fails after startupPatchAttempts without progress in which
// every peer has responded, or after startupPatchTimeout without progress.
const (
	startupPatchAttempts = 5
	startupPatchTimeout  = 30 * time.Second
)

var errNoIntactEntryFollows = errors.New("the end of the log is corrupt, or the disk does not keep what is written")

// Patcher rewrites the corrupt parts of a log with what the peers lend. It needs no metadata. The
// Repairer decides when to patch, except during a start.
type Patcher struct {
	borrower
	logs  *Logs
	fatal func(error)

	ranges, entries, snapshots atomic.Int64
}

// NewPatcher returns the Patcher of node self. It calls fatal after a failed fsync.
func NewPatcher(self int32, logs *Logs, peers Peers, fatal func(error)) *Patcher {
	return &Patcher{borrower: borrower{self: self, peers: peers}, logs: logs, fatal: fatal}
}

// PatchStats counts what a Patcher has patched.
type PatchStats struct {
	// PatchedRanges counts the corrupt ranges of segments that were rewritten, PatchedEntries their
	// entries, and PatchedSnapshots the corrupt snapshots that were replaced or removed.
	PatchedRanges, PatchedEntries, PatchedSnapshots int64
}

// Stats returns the counters.
func (p *Patcher) Stats() PatchStats {
	return PatchStats{
		PatchedRanges:    p.ranges.Load(),
		PatchedEntries:   p.entries.Load(),
		PatchedSnapshots: p.snapshots.Load(),
	}
}

// peerNodes returns the other nodes, each of which may have a replica of the metadata group.
func (p *Patcher) peerNodes() (nodes []int32) {
	for _, peer := range p.peers.Peers() {
		nodes = append(nodes, int32(peer.ID))
	}
	return nodes
}

func (p *Patcher) patchOpen(ctx context.Context, s *storedLog, lenders []raftlog.Lender) (raftlog.Patched, error) {
	patched, err := s.log.Patch(ctx, lenders)
	err = errors.Join(err, recheckPrefix(ctx, s.log.Prefix()))

	for _, first := range p.logs.badSnapshots(s) {
		failed := s.log.PatchSnapshot(first, lenders)
		err = errors.Join(err, failed)
		if failed == nil {
			p.logs.setBadSnapshot(s, first, false)
			patched.Snapshots++
		}
	}
	return patched, err
}

// recheckPrefix reads the file again in which corruption was found, since the error may have
// been transient. That is all that a patch can do, because the files differ between replicas.
func recheckPrefix(ctx context.Context, store *prefix.Store) error {
	corruption := store.Corruption()
	for _, f := range store.Manifest().AllFiles() {
		if corruption == nil || filepath.Base(corruption.File) != f.Name() {
			continue
		}
		if err := store.VerifyFile(f, func(int) error { return ctx.Err() }); err != nil {
			return fmt.Errorf("no replica can lend a prefix file or key run: %w", err)
		}
	}
	return nil
}

// guard runs a change of a closed log's files while nothing else can open or remove them.
type guard = func(change func() error) error

// patchClosed patches a log that has failed to open. g may be nil.
func patchClosed(ctx context.Context, s *storedLog, lenders []raftlog.Lender, g guard) (raftlog.Patched, error) {
	patched, err := raftlog.Patch(ctx, s.cfg, s.openErr, lenders, g)
	if patched != (raftlog.Patched{}) {
		s.salvage.Store(raftlog.NewSalvage(s.cfg))
	}
	return patched, err
}

// report logs and counts the result of a patch.
func (p *Patcher) report(s *storedLog, patched raftlog.Patched, err error) {
	if errors.Is(err, vfs.ErrSync) {
		p.fatal(err)
	}
	if patched == (raftlog.Patched{}) {
		return
	}

	p.ranges.Add(int64(patched.Ranges))
	p.entries.Add(int64(patched.Entries))
	p.snapshots.Add(int64(patched.Snapshots))
	s.logger.Warn("patched corrupt data; check this disk",
		"ranges", patched.Ranges, "entries", patched.Entries, "snapshots", patched.Snapshots)
}

// OpenMetadata opens the log of the metadata group with open, which must call Logs.Opened. If the
// log is corrupt, it is first patched from the peers. waiting then gets the reason for the delay,
// and "" at its end.
func (p *Patcher) OpenMetadata(
	ctx context.Context, open func() (*raftlog.Log, error), waiting func(reason string),
) (*raftlog.Log, error) {
	log, err := open()
	s := p.logs.get(datadir.MetadataGroup)
	if err == nil || s == nil || len(p.peerNodes()) == 0 {
		return log, err
	}

	s.logger.Error("metadata group is corrupt; patching it from the other nodes", "error", err)
	waiting("patching the corrupt metadata from the other nodes")
	defer waiting("")

	reason := err
	failures := 0
	progressed := monotonic.Now()
	for failures < startupPatchAttempts && monotonic.Since(progressed) < startupPatchTimeout {
		if !delay.Sleep(ctx, faultInterval) {
			return nil, context.Cause(ctx)
		}

		lenders, silent := p.lenders(ctx, datadir.MetadataGroup, p.peerNodes())
		patched, failed := patchClosed(ctx, s, lenders, nil)
		p.report(s, patched, failed)
		if errors.Is(failed, vfs.ErrSync) {
			return nil, failed
		}

		// A peer that has not responded may still have the entries, so that attempt does not count.
		reason = cmp.Or(failed, errNoIntactEntryFollows)
		if silent.allResponded() {
			failures++
		}
		if patched == (raftlog.Patched{}) {
			continue
		}

		before := err
		log, err = open()
		if !needsRepair(err) {
			return log, err
		}

		// Another error means that the patch has worked, and opening got to the next corruption.
		s = p.logs.get(datadir.MetadataGroup)
		if err.Error() != before.Error() {
			failures = 0
			progressed = monotonic.Now()
		}
	}

	if !datadir.IsCorruption(err) {
		err = fmt.Errorf("%w: %w", datadir.ErrCorrupt, err)
	}
	return nil, fmt.Errorf("%w; patching failed: %s", err, reason.Error())
}
