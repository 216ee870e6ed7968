package search

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// This file gives the partitions of a search their ranges of offsets.

// withClient runs f with a Kafka client, which a search needs only to list offsets.
func (s *step) withClient(ctx context.Context, f func()) error {
	client, release, err := s.Connect(ctx)
	if err != nil {
		return err
	}
	release = sync.OnceFunc(release)
	defer release()

	s.search.caller.Client = client
	f()
	release()
	s.Close()                      // a connection that is over its fetch quota would delay the next request
	return s.Refresh(ctx, s.Topic) // offsets are listed by name, so they may be those of a new topic
}

// nextWave removes as many partitions from the unopened and the waiting ones as may be opened. The
// unopened come first, so that partitions without a leader do not keep out the others.
func (s *step) nextWave() (wave []int32) {
	c := s.at
	room := scan.PartitionsMax - len(c.open)
	for ; c.unopened < c.end && len(wave) < min(room, waitingMax-len(c.waiting)); c.unopened++ {
		wave = append(wave, c.unopened)
	}
	if len(wave) > 0 {
		return wave
	}

	c.waiting = slices.DeleteFunc(c.waiting, func(partition int32) bool {
		retry := len(wave) < room && s.Failures[partition] == nil
		if retry {
			wave = append(wave, partition)
		}
		return retry
	})
	return wave
}

// openWave opens the partitions whose leaders respond and whose ranges are not empty.
func (s *step) openWave(ctx context.Context, wave []int32) {
	c := s.at
	l := s.Leaders()

	ends := s.Offsets(ctx, l, wave, adminclient.LogEnd)
	stable := ends
	if !s.Uncommitted { // listed second, or new records would look like an open transaction
		stable = s.Offsets(ctx, l, slices.Collect(maps.Keys(ends)), adminclient.LastStable)
		for partition, offset := range stable {
			stable[partition] = min(offset, ends[partition])
		}
	}
	begins := s.Offsets(ctx, l, slices.Collect(maps.Keys(stable)), adminclient.LogStart)

	froms := s.resolve(ctx, l, c.from, begins, stable)
	untils := ends
	// A record of any time can follow a newer one, so a time does not end the range.
	if c.to.Kind != scan.StartTime && c.to != ToEnd {
		untils = s.resolve(ctx, l, c.to, begins, stable)
	}

	for _, partition := range wave {
		if s.Failures[partition] != nil {
			c.waiting = append(c.waiting, partition)
			continue
		}

		from := max(froms[partition], begins[partition])
		until := min(untils[partition], ends[partition])
		if c.from.Kind == scan.StartOffset && c.from.N < min(from, until) {
			s.Notes.Add(scan.ErrDeleted, "skipped offsets %d to %d of partition %d",
				c.from.N, min(from, until)-1, partition)
		}
		if held := stable[partition]; max(from, held) < until {
			s.Notes.Add(errOpenTransaction, "skipped offsets %d to %d of partition %d",
				max(from, held), until-1, partition)
			until = held
		}

		if from < until {
			c.open = append(c.open, &recordclient.Span{Partition: partition, Next: from, Until: until, Fixed: true})
			c.offsets += until - from
		}
	}
}

var errOpenTransaction = errors.New("a transaction is open there; isolation_level=read_uncommitted includes them")

// resolve returns the offset of a position in each partition of begins, which may be outside the
// log.
func (s *step) resolve(
	ctx context.Context, l *adminclient.Leaders, at scan.Start, begins, stable map[int32]int64,
) map[int32]int64 {
	offsets := maps.Clone(begins)
	switch at.Kind {
	case scan.StartLast:
		return s.FindLast(ctx, begins, stable, int(at.N))
	case scan.StartOffset:
		for partition := range offsets {
			offsets[partition] = at.N
		}
	case scan.StartTime:
		for partition := range offsets {
			offsets[partition] = math.MaxInt64
		}
		s.LowerToTime(ctx, l, offsets, at.N)
	}
	return offsets
}

// passRetention moves the open partitions that retention has overtaken up to their log start.
func (s *step) passRetention(ctx context.Context) error {
	if !slices.ContainsFunc(s.at.open, func(sp *recordclient.Span) bool { return errors.Is(sp.Err, kerr.OffsetOutOfRange) }) {
		return nil
	}
	return s.withClient(ctx, func() { s.PassDeleted(ctx, s.at.open) })
}
