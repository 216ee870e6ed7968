package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// scrubPrefixBase plus an offset is the scrubPosition.first of a pass that has finished a Raft group's
// segments, and continues with the prefix files that end above that offset.
// scrubRunsBase is the same for the key runs, which come last.
const scrubPrefixBase, scrubRunsBase = seglog.Index(1 << 63), seglog.Index(3 << 62)

// scrubPrefix verifies a log's manifest, prefix files and key runs, and hands a corrupt replica to the
// repairer.
func (s *scrubber) scrubPrefix(stored *storedLog) {
	n, store := s.node, stored.log.Prefix()
	found, err := store.ScrubManifest()
	if errors.Is(err, vfs.ErrSync) {
		n.env.Fatal(err)
	}
	s.report(stored, found, err)
	if found != nil && err == nil {
		stored.logger.Warn("rewrote corrupt manifest; check this disk")
	}
	for _, f := range store.Manifest().AllFiles() {
		done := scrubPrefixBase + seglog.Index(f.Next)
		if f.IsKeyRun() {
			done = scrubRunsBase + seglog.Index(f.Next)
		}
		if done <= s.at.first {
			continue
		}
		s.chargeFile()
		err := store.VerifyFile(f, s.pace)
		if n.running.Err() != nil || errors.Is(err, fs.ErrClosed) {
			return
		}
		s.report(stored, err)
		if datadir.IsCorruption(err) {
			n.faults.add(newSuspect(stored.cfg.Identity, stored.log, stored.logger))
			n.members.scheduler.Wake(stored.cfg.Identity.Group) // a corrupt leader transfers leadership
		}
		s.advanceTo(done)
	}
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
			return fmt.Errorf("a prefix file or key run is repaired only by a rebuild: %w", err)
		}
	}
	return nil
}
