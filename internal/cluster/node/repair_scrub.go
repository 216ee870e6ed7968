package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// scrubName is the file in the data directory that holds a scrubPosition.
	scrubName = "scrub"
	// scrubCheckInterval is how long after the start the scrubber begins, and how often it looks
	// whether a pass is due, unless log.scrub.interval.ms is shorter.
	scrubCheckInterval = time.Minute
	// scrubSaveInterval is the minimum time between writes of the position during a pass.
	scrubSaveInterval = 10 * time.Second
	// scrubSegmentCost is the bytes that a segment counts for besides its size, so that the rate
	// also limits how many small files are read. Opening them takes CPU time, which an idle node
	// with thousands of partitions would notice.
	scrubSegmentCost = 1 << 20
	// scrubMinPause is the shortest sleep of the scrubber.
	scrubMinPause = 20 * time.Millisecond
	// scrubFilesPause is how much of scrubSegmentCost is paid in one sleep. Waking an idle process
	// takes more CPU time than reading a small file.
	scrubFilesPause = 2 * time.Second
)

// scrubProgress holds the scrubber's values of RepairStats.
type scrubProgress struct{ bytes, findings, completed atomic.Int64 }

// scrubPosition is how far the scrubber is. Its file is neither synced nor replaced atomically: an
// invalid one only starts a new pass.
//
//	at  size  field
//	 0     4  magic "OMP1"
//	 4     8  started
//	12     8  completed
//	20     8  group
//	28     8  first
//	36     4  CRC-32C of all earlier bytes
type scrubPosition struct {
	// started is when the latest pass began, and completed when one last ended, in Unix
	// milliseconds.
	started, completed int64
	// The pass continues with the segments of this Raft group that start at first or later. first
	// is 0 between passes; see also scrubPrefixBase.
	group seglog.GroupID
	first seglog.Index
}

const (
	scrubMagic         = "OMP1"
	scrubPositionBytes = 40
)

func (p scrubPosition) encode() []byte {
	b := []byte(scrubMagic)
	for _, field := range []uint64{uint64(p.started), uint64(p.completed), uint64(p.group), uint64(p.first)} {
		b = binary.BigEndian.AppendUint64(b, field)
	}
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
}

// parseScrubPosition returns the zero position if b is invalid.
func parseScrubPosition(b [scrubPositionBytes]byte) scrubPosition {
	field := func(i int) uint64 { return binary.BigEndian.Uint64(b[len(scrubMagic)+8*i:]) }
	p := scrubPosition{int64(field(0)), int64(field(1)), seglog.GroupID(field(2)), seglog.Index(field(3))}
	if !slices.Equal(p.encode(), b[:]) {
		return scrubPosition{}
	}
	return p
}

// scrubber reads all segments, snapshots, prefix files and key runs in the background, so that
// corruption is repaired while the other copies are intact.
type scrubber struct {
	node  *Node
	rate  int64 // in bytes per second
	at    scrubPosition
	saved time.Time
	debt  time.Duration // the time that the reads since the last pause take at the rate
	files time.Duration // the same for scrubSegmentCost, until it is added to debt
	// verifying is the revision for which the verifier has one log read, or 0 in a pass.
	verifying uint64
	// incomplete is set once a file was not read for another reason than corruption.
	incomplete bool
}

// runScrubber runs until the node is closed.
func (r *repairer) runScrubber() {
	n := r.node
	s := &scrubber{node: n, rate: n.cfg.Settings.ScrubRate}
	if file, err := n.env.FS.Open(filepath.Join(n.cfg.Dir, scrubName)); err == nil {
		var b [scrubPositionBytes]byte
		_, _ = file.ReadAt(b[:], 0) // the checksum tells
		_ = file.Close()
		s.at = parseScrubPosition(b)
	}
	r.scrub.completed.Store(s.at.completed)
	interval := n.cfg.Settings.ScrubInterval
	workqueue.Repeat(n.running, min(scrubCheckInterval, interval), nil, func() {
		// A start in the future is from a wrong clock, and must not delay the next pass.
		now := n.env.Clock.Now().UnixMilli()
		if since := now - s.at.started; s.at.first == 0 && (since >= interval.Milliseconds() || since < -interval.Milliseconds()) {
			s.at = scrubPosition{started: now, completed: s.at.completed, first: 1}
		}
		if s.at.first > 0 {
			s.continuePass()
			s.save()
		}
	})
}

// continuePass scrubs from the position to the end of the pass, or until the node is closed.
func (s *scrubber) continuePass() {
	n := s.node
	for _, g := range n.repair.logs.groups() {
		stored := n.repair.logs.get(g)
		if g < s.at.group || stored == nil || stored.log == nil {
			continue
		}
		if g > s.at.group {
			s.at.group, s.at.first = g, 1
		}
		s.scrubLog(stored)
		if n.running.Err() != nil {
			return
		}
	}
	s.at = scrubPosition{started: s.at.started, completed: n.env.Clock.Now().UnixMilli()}
	n.repair.scrub.completed.Store(s.at.completed)
}

// scrubLog scrubs an open log from the position within it, or until the node is closed.
func (s *scrubber) scrubLog(stored *storedLog) {
	for _, segment := range stored.log.Segments().Segments() {
		if segment.First < s.at.first {
			continue
		}
		if s.verifying > 0 && s.node.moves.verifier.isObsolete(stored, s.verifying) {
			s.incomplete = true
			return
		}
		s.scrub(stored, segment.First)
		if s.node.running.Err() != nil {
			return
		}
		s.advanceTo(segment.First + 1)
	}
	s.scrubPrefix(stored)
}

// advanceTo moves the position within its Raft group.
func (s *scrubber) advanceTo(first seglog.Index) {
	s.at.first = first
	if s.verifying == 0 && monotonic.Since(s.saved) >= scrubSaveInterval {
		s.save()
	}
}

// scrub verifies a segment and its snapshot, and hands what is corrupt to the repairer.
func (s *scrubber) scrub(stored *storedLog, first seglog.Index) {
	n := s.node
	s.chargeFile()
	var segmentErr error
	marked := func(c seglog.CorruptSegment) bool { return c.First == first }
	if log := stored.log.Segments(); !slices.ContainsFunc(log.CorruptSegments(), marked) {
		segmentErr = log.Scrub(first, s.pace)
	}
	snapshotErr := stored.log.ScrubSnapshot(first, s.pace)
	if n.running.Err() != nil || n.repair.logs.get(stored.cfg.Identity.Group) != stored {
		return // closed meanwhile
	}
	s.report(stored, segmentErr, snapshotErr)
	if datadir.IsCorruption(snapshotErr) {
		n.repair.logs.setBadSnapshot(stored, first, true)
		n.faults.add(newSuspect(stored.cfg.Identity, stored.log, stored.logger))
	}
}

// report logs and counts the results of scrubbing a log's files.
func (s *scrubber) report(stored *storedLog, results ...error) {
	for _, err := range results {
		if datadir.IsCorruption(err) {
			s.node.repair.scrub.findings.Add(1)
			stored.logger.Error("scrubber found corruption", "error", err)
		} else if err != nil && !errors.Is(err, seglog.ErrOutOfRange) && !errors.Is(err, fs.ErrClosed) {
			s.incomplete = true
			stored.logger.Warn("failed to scrub a file", "error", err)
		}
	}
}

// duration returns how long a read may take at the rate.
func (s *scrubber) duration(bytes int) time.Duration {
	return time.Duration(bytes) * time.Second / time.Duration(s.rate)
}

// chargeFile counts scrubSegmentCost against the rate.
func (s *scrubber) chargeFile() {
	s.files += s.duration(scrubSegmentCost)
	if s.verifying == 0 && s.files >= scrubFilesPause {
		s.debt, s.files = s.debt+s.files, 0
	}
}

// pace waits until a read is within the rate. It fails when the node is closed.
func (s *scrubber) pace(bytes int) error {
	n := s.node
	s.debt += s.duration(bytes)
	if s.debt >= scrubMinPause {
		select {
		case <-n.running.Done():
		case <-time.After(s.debt):
		}
		s.debt = 0
	}
	n.repair.scrub.bytes.Add(int64(bytes))
	return n.running.Err()
}

func (s *scrubber) save() {
	s.saved = monotonic.Now()
	file, err := openOrCreate(s.node.env.FS, filepath.Join(s.node.cfg.Dir, scrubName))
	if err == nil {
		_, err = file.WriteAt(s.at.encode(), 0)
		err = errors.Join(err, file.Close())
	}
	if err != nil && !datadir.IsDiskFull(err) {
		s.node.events.Warn("failed to save the scrubber's position", "error", err)
	}
}

func openOrCreate(fsys vfs.FS, name string) (vfs.File, error) {
	file, err := fsys.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return fsys.Create(name)
	}
	return file, err
}

// scrubPrefixBase plus an offset is the scrubPosition.first of a pass that has finished a Raft
// group's segments, and continues with the prefix files that end above that offset. scrubRunsBase
// is the same for the key runs, which come last.
const scrubPrefixBase, scrubRunsBase = seglog.Index(1 << 63), seglog.Index(3 << 62)

// scrubPrefix verifies a log's manifest, prefix files and key runs, and hands a corrupt replica to
// the repairer.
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
			n.members.Scheduler.Wake(stored.cfg.Identity.Group) // a corrupt leader transfers leadership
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

// reportCorruptPrefix hands a replica whose prefix a backup has found corrupt to the repairer.
func (r *repairer) reportCorruptPrefix(g seglog.GroupID) {
	if s := r.logs.get(g); s != nil && s.log != nil {
		r.node.faults.add(newSuspect(s.cfg.Identity, s.log, s.logger))
		r.node.members.Scheduler.Wake(g) // a corrupt leader transfers leadership
	}
}
