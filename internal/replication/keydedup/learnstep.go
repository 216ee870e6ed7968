package keydedup

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"sort"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file holds the job that reads the keys for one step of learn.go.

const (
	// maxStepBytes limits what a step reads after its first read of stepReadBytes.
	maxStepBytes  = 32 << 20
	stepReadBytes = 1 << 20

	// stepsPerWindow limits the log time that one step covers. Its keys expire together, so the oldest
	// outlast the window by up to this fraction of it.
	stepsPerWindow = 64
)

// learnStep is the work of one job: the keys of the offsets from first to before next.
type learnStep struct {
	// log has no open transaction below next.
	log         StoredLog
	segments    *seglog.Log
	host        Host
	scheme      *keyrules.Scheme
	first, next batch.Offset
	limit       int // of rows
	// window is nil if a mirror's copier has chosen the offsets.
	window *stepWindow

	rows []keyindex.Row
	// clock is keyrules.Learned.Clock.
	clock int64
	bytes int
}

// stepWindow is what a step needs to leave out the records that are older than dedup.window.ms.
type stepWindow struct {
	applied     raftid.Index
	expiredUpTo int64 // see keyrules.State.ExpiredUpTo
	length      time.Duration
}

// run may raise first, and raises it to next if no record below that is within the window. It fails
// with keyrules.ErrTooManyRows if the step exceeds a limit, which one offset never does.
func (s *learnStep) run() error {
	if s.window != nil {
		if err := s.narrowToWindow(); err != nil {
			return s.log.ReadError(s.first, err)
		}
	}
	return s.read()
}

// fits reports whether the result of run is still valid for a pending state.
func (s *learnStep) fits(pending *keyrules.State) bool {
	sameWindow := s.window == nil || pending.Learning() && pending.Settings().Window == s.window.length
	return sameWindow && pending.Floor() == s.next && s.scheme.Equal(pending.Scheme()) &&
		len(s.rows) <= pending.LearnLimit()
}

// narrowToWindow keeps the offsets that are within the window and about as old as the newest, and
// sets clock. Their age comes from the clock entries, as that of any key does. A producer's
// timestamp says nothing about when a resend may come.
func (s *learnStep) narrowToWindow() error {
	log := s.segments
	frames, err := log.FramesOver(seglog.KindClock, s.first, s.next)
	if err != nil {
		return err
	}
	if len(frames) == 0 {
		return s.dateByNextClock()
	}

	var failed error
	timeOf := func(i int) int64 {
		ms, err := clockOf(log.Entry(frames[i].Index))
		failed = cmp.Or(failed, err)
		return ms
	}
	s.clock = timeOf(len(frames) - 1)
	tooOld := max(s.window.expiredUpTo, s.clock-s.window.length.Milliseconds()/stepsPerWindow-1)

	if i := sort.Search(len(frames), func(i int) bool { return timeOf(i) > tooOld }); i < len(frames) {
		s.first = max(s.first, frames[i].Offset)
	} else {
		s.first = s.next
	}
	return failed
}

// dateByNextClock is narrowToWindow for records whose clock entries compaction or retention has
// removed. They are at least as old as the next one.
func (s *learnStep) dateByNextClock() error {
	ms, err := clockOf(s.segments.FindFrame(seglog.KindClock, s.next, s.window.applied))
	switch {
	case errors.Is(err, seglog.ErrNoFrame): // clock is already that of the latest one
	case err != nil:
		return err
	default:
		s.clock = ms
	}

	if s.clock <= s.window.expiredUpTo {
		s.first = s.next
	}
	return nil
}

// clockOf returns the log time of a clock entry that was read with the result err.
func clockOf(e seglog.Entry, err error) (int64, error) {
	if err != nil {
		return 0, err
	}
	if len(e.Data) != 8 || int64(binary.BigEndian.Uint64(e.Data)) < 0 {
		return 0, errors.New("invalid clock entry")
	}
	return int64(binary.BigEndian.Uint64(e.Data)), nil
}

// read collects the rows. It leaves out aborted records, whose keys would suppress their resends.
func (s *learnStep) read() error {
	var buf []byte
	for from := s.first; from < s.next; {
		if s.bytes > maxStepBytes {
			return keyrules.ErrTooManyRows
		}

		batches, aborted, err := s.log.Read(buf[:0], from, s.next, stepReadBytes)
		if err != nil || len(batches) == 0 {
			return err
		}
		buf = batches
		s.bytes += len(buf)

		for rest := buf; len(rest) > 0 && from < s.next; {
			h, _ := batch.ParseHeader(rest) // a read returns whole, verified batches
			if !aborted.Contain(h) {
				s.rows, err = s.scheme.AppendStoredRows(s.rows, s.limit, s.host.KeyCodecs(), rest[:h.Size], h, s.first, s.next)
			}
			if err != nil {
				return fmt.Errorf("batch at offset %d: %w", h.BaseOffset, err)
			}
			from = h.NextOffset()
			rest = rest[h.Size:]
		}
	}
	return nil
}
