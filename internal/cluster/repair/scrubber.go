package repair

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"log/slog"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// scrubName is the file in the data directory that holds a scrubPosition.
	scrubName = "scrub"
	// scrubCheckInterval is how long after the start the Scrubber begins, and how often it looks
	// whether a pass is due, unless log.scrub.interval.ms is shorter.
	scrubCheckInterval = time.Minute
	// scrubSaveInterval is the minimum time between writes of the position during a pass.
	scrubSaveInterval = 10 * time.Second
)

// ScrubberConfig is what a Scrubber needs. All fields are required.
type ScrubberConfig struct {
	Reader *Reader
	FS     vfs.FS
	Dir    string // the data directory
	// Rate is in bytes per second, and must be positive for Run. Interval is the time between the
	// starts of two passes.
	Rate     int64
	Interval time.Duration
	Now      func() time.Time // the wall clock
	Logger   *slog.Logger
}

// Scrubber reads all segments, snapshots, prefix files and key runs in the background, so that
// corruption is repaired while the other copies are intact. A pass continues after a restart.
type Scrubber struct {
	cfg       ScrubberConfig
	completed atomic.Int64 // at.completed, for Stats

	// Owned by Run.
	at    scrubPosition
	saved time.Time
}

// NewScrubber returns a Scrubber that does nothing until Run.
func NewScrubber(cfg ScrubberConfig) *Scrubber { return &Scrubber{cfg: cfg} }

// ScrubStats describes the work of a Scrubber. The counters include all use of its Reader.
type ScrubStats struct {
	// ScrubbedBytes counts what was read, and ScrubFindings the corrupt files in it.
	ScrubbedBytes, ScrubFindings int64
	// ScrubCompleted is when the last pass ended, in Unix milliseconds, or 0.
	ScrubCompleted int64
}

// Stats may be called concurrently with Run.
func (s *Scrubber) Stats() ScrubStats {
	return ScrubStats{
		ScrubbedBytes:  s.cfg.Reader.bytes.Load(),
		ScrubFindings:  s.cfg.Reader.findings.Load(),
		ScrubCompleted: s.completed.Load(),
	}
}

// Run scrubs until ctx ends.
func (s *Scrubber) Run(ctx context.Context) {
	s.at = s.load()
	s.completed.Store(s.at.completed)

	r := &reading{Reader: s.cfg.Reader, ctx: ctx, rate: s.cfg.Rate, fileCost: scrubFileCost, advanced: s.advanceTo}
	workqueue.Repeat(ctx, min(scrubCheckInterval, s.cfg.Interval), nil, func() {
		s.beginPassIfDue()
		if s.at.inPass() {
			s.continuePass(r)
			s.save()
		}
	})
}

func (s *Scrubber) beginPassIfDue() {
	now := s.cfg.Now().UnixMilli()
	since := now - s.at.started
	interval := s.cfg.Interval.Milliseconds()

	// A start in the future is from a wrong clock, and must not delay the next pass.
	if !s.at.inPass() && (since >= interval || since < -interval) {
		s.at = scrubPosition{started: now, completed: s.at.completed, first: 1}
	}
}

// continuePass scrubs from the position to the end of the pass, or until the reading ends.
func (s *Scrubber) continuePass(r *reading) {
	for _, g := range r.logs.groups() {
		stored := r.logs.get(g)
		if g < s.at.group || stored == nil || stored.log == nil {
			continue
		}
		if g > s.at.group {
			s.at.group = g
			s.at.first = 1
		}

		r.readLog(stored, s.at.first)
		if r.ctx.Err() != nil {
			return
		}
	}

	s.at = scrubPosition{started: s.at.started, completed: s.cfg.Now().UnixMilli()}
	s.completed.Store(s.at.completed)
}

// advanceTo moves the position within its Raft group.
func (s *Scrubber) advanceTo(first raftid.Index) {
	s.at.first = first
	if monotonic.Since(s.saved) >= scrubSaveInterval {
		s.save()
	}
}

// load returns the saved position, or the zero one.
func (s *Scrubber) load() scrubPosition {
	file, err := s.cfg.FS.Open(filepath.Join(s.cfg.Dir, scrubName))
	if err != nil {
		return scrubPosition{}
	}

	var b [scrubPositionBytes]byte
	_, _ = file.ReadAt(b[:], 0) // a failed read shows in the checksum
	_ = file.Close()
	return parseScrubPosition(b)
}

func (s *Scrubber) save() {
	s.saved = monotonic.Now()
	file, err := openOrCreate(s.cfg.FS, filepath.Join(s.cfg.Dir, scrubName))
	if err == nil {
		_, err = file.WriteAt(s.at.encode(), 0)
		err = errors.Join(err, file.Close())
	}

	if err != nil && !datadir.IsDiskFull(err) {
		s.cfg.Logger.Warn("failed to save the scrubber's position", "error", err)
	}
}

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
	// is 0 between passes; see also prefixBase.
	group raftid.Group
	first raftid.Index
}

const (
	scrubMagic         = "OMP1"
	scrubPositionBytes = 40
)

func (p scrubPosition) inPass() bool { return p.first > 0 }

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
	p := scrubPosition{
		started:   int64(field(0)),
		completed: int64(field(1)),
		group:     raftid.Group(field(2)),
		first:     raftid.Index(field(3)),
	}

	if !slices.Equal(p.encode(), b[:]) {
		return scrubPosition{}
	}
	return p
}
