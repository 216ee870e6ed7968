package recordio

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
)

// This file turns a Start into offsets.

// place gives a position to each unplaced partition whose leader responds.
func (r *reader) place(ctx context.Context) {
	var partitions []int32
	for i, position := range r.cursor.positions {
		if position == unplaced {
			partitions = append(partitions, r.cursor.partitionAt(i))
		}
	}
	if len(partitions) == 0 {
		return
	}
	l, start := r.leaders(), r.cursor.start
	bound := int64(adminclient.LastStable)
	if start.Kind == StartFirst {
		bound = adminclient.LogStart
	} else if r.uncommitted {
		bound = adminclient.LogEnd
	}
	positions := r.offsets(ctx, l, partitions, bound)
	if start.Kind == StartLast && start.N > 0 {
		begins := r.offsets(ctx, l, slices.Collect(maps.Keys(positions)), adminclient.LogStart)
		positions = r.findLast(ctx, begins, positions, int(start.N))
	}
	switch {
	case start.Kind == StartTime:
		r.lowerToTime(ctx, l, positions, start.N)
	case start.Kind == StartLast && r.late: // the end has moved since the first read
		r.lowerToTime(ctx, l, positions, r.cursor.began)
	}
	for partition, position := range positions {
		*r.cursor.position(partition) = position
	}
}

// lowerToTime moves positions back to the first record at or after a time in Unix milliseconds. It
// removes the partitions whose lookup fails.
func (r *reader) lowerToTime(ctx context.Context, l *adminclient.Leaders, positions map[int32]int64, millis int64) {
	found := r.offsets(ctx, l, slices.Collect(maps.Keys(positions)), millis)
	for partition, position := range positions {
		if offset, ok := found[partition]; !ok {
			delete(positions, partition)
		} else if offset >= 0 {
			positions[partition] = min(position, offset)
		}
	}
}

func (r *reader) leaders() *adminclient.Leaders {
	detail := kadm.TopicDetail{Topic: r.topic.name, ID: r.topic.id, Partitions: make(kadm.PartitionDetails)}
	for p, leader := range r.topic.leaders {
		detail.Partitions[int32(p)] = kadm.PartitionDetail{Topic: r.topic.name, Partition: int32(p), Leader: leader}
	}
	return r.caller.Client.Leaders(r.store.now, detail)
}

// offsets is Leaders.Offsets, and puts the partitions without a result into r.failures.
func (r *reader) offsets(ctx context.Context, l *adminclient.Leaders, partitions []int32, timestamp int64) map[int32]int64 {
	found := make(map[int32]int64, len(partitions))
	for at, result := range l.Offsets(ctx, adminclient.PartitionsOf(r.topic.name, partitions), timestamp) {
		if result.Err != nil {
			r.failures[at.Partition] = result.Err
		} else {
			found[at.Partition] = result.Value
			r.topic.leaders[at.Partition] = l.Of(at) // it may have changed meanwhile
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

// findLast returns the offsets from which the partitions in begins hold their newest n records
// together. Offsets have gaps, so it reads backward in growing windows until each partition has n.
func (r *reader) findLast(ctx context.Context, begins, ends map[int32]int64, n int) map[int32]int64 {
	const growth = 8
	tails, positions := make(map[int32]*tail, len(begins)), make(map[int32]int64, len(begins))
	for partition, begin := range begins {
		tails[partition] = &tail{begin: begin, end: ends[partition], searched: ends[partition]}
	}
	collect := func(s *span, e *entry) bool {
		t := tails[s.partition]
		t.window = lastOf(append(t.window, stamp{int64(e.Offset), e.Timestamp}), n)
		return true
	}
	for width := int64(n); ; width = min(width, 1<<59) * growth {
		var spans []*span
		for partition, t := range tails {
			if len(t.found) < n && t.searched > t.begin {
				spans = append(spans, &span{partition: partition, next: max(t.searched-width, t.begin), until: t.searched})
			}
		}
		if len(spans) == 0 {
			break
		}
		r.scan(ctx, spans, 0, collect)
		for _, sp := range spans {
			switch t := tails[sp.partition]; {
			case sp.err != nil:
				r.failures[sp.partition] = sp.err
				delete(tails, sp.partition)
			case !sp.done():
				r.notes.Add(errSearchLimit, "counted offsets instead of records in partition %d", sp.partition)
				positions[sp.partition] = max(t.end-int64(n), t.begin)
				delete(tails, sp.partition)
			default:
				t.searched, t.found, t.window = max(t.searched-width, t.begin), lastOf(append(t.window, t.found...), n), nil
			}
		}
	}
	maps.Copy(positions, takeNewest(tails, n))
	return positions
}

func lastOf(stamps []stamp, n int) []stamp { return stamps[max(len(stamps)-n, 0):] }

// takeNewest takes n records from the ends of tails, newest first, and returns the lowest offset that
// it took from each, or else its end.
func takeNewest(tails map[int32]*tail, n int) map[int32]int64 {
	positions := make(map[int32]int64, len(tails))
	for partition, t := range tails {
		positions[partition] = t.end
	}
	for range n {
		var newest rank
		var from *tail
		for partition, t := range tails {
			for _, s := range lastOf(t.found, 1) {
				if last := (rank{s.timestamp, partition, s.offset}); from == nil || last.compare(newest) > 0 {
					newest, from = last, t
				}
			}
		}
		if from == nil {
			break
		}
		positions[newest.partition], from.found = newest.offset, from.found[:len(from.found)-1]
	}
	return positions
}
