package scan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// This file finds the offsets at which spans begin.

// LowerToTime moves positions back to the first record at or after a time in Unix milliseconds. It
// removes the partitions whose lookup fails.
func (s *Scanner) LowerToTime(ctx context.Context, l *adminclient.Leaders, positions map[int32]int64, millis int64) {
	found := s.Offsets(ctx, l, slices.Collect(maps.Keys(positions)), millis)
	for partition, position := range positions {
		if offset, ok := found[partition]; !ok {
			delete(positions, partition)
		} else if offset >= 0 {
			positions[partition] = min(position, offset)
		}
	}
}

// Leaders returns the leaders in Metadata, for listing offsets with Caller.Client.
func (s *Scanner) Leaders() *adminclient.Leaders {
	return s.caller.Client.Leaders(s.source.now, s.Metadata.Detail())
}

// Offsets is Leaders.Offsets, and puts the partitions without a result into Failures.
func (s *Scanner) Offsets(
	ctx context.Context, l *adminclient.Leaders, partitions []int32, timestamp int64,
) map[int32]int64 {
	found := make(map[int32]int64, len(partitions))
	for at, result := range l.Offsets(ctx, adminclient.PartitionsOf(s.Metadata.Name, partitions), timestamp) {
		if result.Err != nil {
			s.Failures[at.Partition] = result.Err
		} else {
			found[at.Partition] = result.Value
			s.Metadata.Leaders[at.Partition] = l.Of(at) // it may have changed meanwhile
		}
	}
	return found
}

// tail is the search for the newest records of a partition.
type tail struct {
	begin, end int64
	// The offsets from searched to end have been read. found has their last records, ascending, and
	// window the last ones of the offsets that are being read.
	searched      int64
	found, window []stamp
}

type stamp struct{ offset, timestamp int64 }

var errSearchLimit = errors.New("the newest records are too large to search")

// FindLast returns the offsets from which the partitions in begins hold their newest n records
// together. Logs have offset gaps, so it reads backward in growing windows until each partition has
// n.
func (s *Scanner) FindLast(ctx context.Context, begins, ends map[int32]int64, n int) map[int32]int64 {
	const growth = 8
	tails := make(map[int32]*tail, len(begins))
	positions := make(map[int32]int64, len(begins))
	for partition, begin := range begins {
		tails[partition] = &tail{begin: begin, end: ends[partition], searched: ends[partition]}
	}

	collect := func(sp *recordclient.Span, e *recordclient.Entry) bool {
		t := tails[sp.Partition]
		t.window = lastOf(append(t.window, stamp{int64(e.Offset), e.Timestamp}), n)
		return true
	}

	for width := int64(n); ; width = min(width, 1<<59) * growth {
		var spans []*recordclient.Span
		for partition, t := range tails {
			if len(t.found) < n && t.searched > t.begin {
				spans = append(spans, &recordclient.Span{Partition: partition, Next: max(t.searched-width, t.begin), Until: t.searched})
			}
		}
		if len(spans) == 0 {
			break
		}

		s.Scan(ctx, spans, 0, collect)
		for _, sp := range spans {
			switch t := tails[sp.Partition]; {
			case sp.Err != nil:
				s.Failures[sp.Partition] = sp.Err
				delete(tails, sp.Partition)
			case !sp.Done():
				s.Notes.Add(errSearchLimit, "counted offsets instead of records in partition %d", sp.Partition)
				positions[sp.Partition] = max(t.end-int64(n), t.begin)
				delete(tails, sp.Partition)
			default:
				t.searched = max(t.searched-width, t.begin)
				t.found = lastOf(append(t.window, t.found...), n)
				t.window = nil
			}
		}
	}

	maps.Copy(positions, takeNewest(tails, n))
	return positions
}

func lastOf(stamps []stamp, n int) []stamp { return stamps[max(len(stamps)-n, 0):] }

// takeNewest takes n records from the ends of tails, newest first, and returns the lowest offset
// that it took from each, or else its end.
func takeNewest(tails map[int32]*tail, n int) map[int32]int64 {
	positions := make(map[int32]int64, len(tails))
	for partition, t := range tails {
		positions[partition] = t.end
	}

	for range n {
		var newest stamp
		from := int32(-1)
		for partition, t := range tails {
			for _, last := range lastOf(t.found, 1) {
				order := cmp.Or(cmp.Compare(last.timestamp, newest.timestamp), cmp.Compare(partition, from))
				if from < 0 || order > 0 {
					newest = last
					from = partition
				}
			}
		}
		if from < 0 {
			break
		}

		positions[from] = newest.offset
		t := tails[from]
		t.found = t.found[:len(t.found)-1]
	}
	return positions
}

// PassDeleted moves the spans that begin below their log start up to it, and returns them.
func (s *Scanner) PassDeleted(ctx context.Context, spans []*recordclient.Span) (moved []*recordclient.Span) {
	outside := slices.DeleteFunc(slices.Clone(spans), func(sp *recordclient.Span) bool { return !errors.Is(sp.Err, kerr.OffsetOutOfRange) })
	if len(outside) == 0 {
		return nil
	}

	partitions := make([]int32, len(outside))
	for i, sp := range outside {
		partitions[i] = sp.Partition
	}
	starts := s.Offsets(ctx, s.Leaders(), partitions, adminclient.LogStart)

	for _, sp := range outside {
		switch start, ok := starts[sp.Partition]; {
		case !ok:
			sp.Err = s.Failures[sp.Partition]
		case sp.Next < start:
			s.Notes.Add(ErrDeleted, "skipped offsets %d to %d of partition %d", sp.Next, start-1, sp.Partition)
			sp.Next = start
			sp.Err = nil
			moved = append(moved, sp)
		default:
			sp.Err = fmt.Errorf("offset %d is beyond the end of the log", sp.Next)
		}
	}
	return moved
}

// ErrDeleted is the reason for skipping offsets below the log start.
var ErrDeleted = errors.New("the records are deleted")
