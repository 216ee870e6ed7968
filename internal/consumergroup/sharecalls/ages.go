package sharecalls

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// The log has no other time for a record than its producer's timestamp, which may be missing, or from
// a wrong clock. So each scrape also notes the partition's high watermark, and a record's age is kept
// within what those notes allow. If the high watermark was 5 at 10:00 and 9 at 10:01, then at 10:30
// offset 7 is 29 to 30 minutes old, whatever its timestamp says.

const (
	// timestampMin is September 2001. Lower timestamps are missing, or in seconds instead of milliseconds.
	timestampMin = 1_000_000_000_000
	// lookupsMax limits the node's searches for a timestamp, which may read the disk. A scrape starts
	// and awaits them for lookupTimeout.
	lookupsMax    = 4
	lookupTimeout = 500 * time.Millisecond
	// notesMax limits the notes of a partition, and notesIdleMax is how long they outlast its series.
	notesMax     = 32
	notesIdleMax = 10 * time.Minute
)

// ages finds the ages of the records at which groups start.
type ages struct {
	// lookups is a semaphore.
	lookups chan struct{}

	mu    sync.Mutex
	notes map[metadata.PartitionID]*notes
	// timestamps has the results of the lookups that the latest scrape has needed, or -1 for none.
	timestamps map[recordAt]int64
}

// recordAt names a record.
type recordAt struct {
	partition metadata.PartitionID
	offset    batch.Offset
}

// lookup is a search for the timestamp of the first record in a range of offsets.
type lookup struct {
	recordAt
	end     batch.Offset
	replica Replica
}

// setAges sets the Age of each row.
func (s *Service) setAges(ctx context.Context, rows []row) {
	a := &s.ages
	s.lookUp(ctx, a.observe(monotonic.Now(), rows))

	now := monotonic.Now()
	wall := s.parts.Node.ClusterTime()

	a.mu.Lock()
	defer a.mu.Unlock()
	for i := range rows {
		r := &rows[i]
		if r.Lag == 0 {
			continue
		}

		oldest := r.oldest()
		if timestamp := a.timestamps[oldest]; timestamp >= timestampMin {
			r.Age = wall.Sub(time.UnixMilli(timestamp))
		}
		least, most := a.notes[oldest.partition].ageBounds(now, oldest.offset)
		r.Age = min(max(r.Age, least), most)
	}
}

// oldest returns the row's first unfinished offset that may have a record.
func (r *row) oldest() recordAt {
	at := max(r.Start, r.log.LogStart)
	for _, gap := range r.log.Gaps {
		if gap.First <= at && at < gap.Next {
			at = gap.Next
		}
	}
	return recordAt{partition: r.partition.id, offset: at}
}

// observe notes the high watermarks of the rows, and returns the lookups that they need.
func (a *ages) observe(now time.Time, rows []row) (needed []lookup) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if a.notes == nil {
		a.notes = map[metadata.PartitionID]*notes{}
	}
	maps.DeleteFunc(a.notes, func(_ metadata.PartitionID, n *notes) bool { return now.Sub(n.newest().last) > notesIdleMax })

	known := a.timestamps
	a.timestamps = map[recordAt]int64{}
	seen := map[recordAt]bool{}
	for i := range rows {
		r := &rows[i]
		if a.notes[r.partition.id] == nil {
			a.notes[r.partition.id] = new(notes)
		}
		a.notes[r.partition.id].add(now, r.log.HighWatermark)

		oldest := r.oldest()
		if r.Lag == 0 || seen[oldest] {
			continue
		}
		seen[oldest] = true

		if timestamp, found := known[oldest]; found {
			a.timestamps[oldest] = timestamp
		} else {
			needed = append(needed, lookup{recordAt: oldest, end: r.log.HighWatermark, replica: r.partition.Replica})
		}
	}
	return needed
}

// lookUp runs lookups until its timeout. One that hangs keeps its place in the semaphore, so a stalled
// disk gets no more of them.
func (s *Service) lookUp(ctx context.Context, needed []lookup) {
	ctx, cancel := context.WithTimeoutCause(ctx, lookupTimeout, leadercall.ErrTimeout)
	defer cancel()

	a := &s.ages
	ended := make(chan struct{}, len(needed))
	for _, l := range needed {
		select {
		case a.lookups <- struct{}{}:
		case <-ctx.Done():
			return
		}

		end := func() {
			<-a.lookups
			ended <- struct{}{}
		}
		started := s.calls.Go(func() {
			defer end()
			a.find(l)
		})
		if !started {
			end()
		}
	}

	for range needed {
		select {
		case <-ended:
		case <-ctx.Done():
			return
		}
	}
}

// find stores the timestamp of the first batch that has one. After an error the next scrape tries again.
func (a *ages) find(l lookup) {
	first, err := l.replica.FindTime(l.offset, l.end, timestampMin)
	timestamp := int64(-1)
	if first = max(first, l.offset); err == nil && first < l.end {
		timestamp, err = l.replica.NewestTime(first, first+1)
	}

	if err == nil {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.timestamps[l.recordAt] = timestamp
	}
}

// note says that a partition had a high watermark at two times.
type note struct {
	end         batch.Offset
	first, last time.Time
}

// notes are those of one partition, oldest first.
type notes struct{ list []note }

func (n *notes) newest() *note { return &n.list[len(n.list)-1] }

func (n *notes) add(now time.Time, end batch.Offset) {
	// A concurrent scrape may have seen more, and an accepted loss lowers the high watermark.
	n.list = slices.DeleteFunc(n.list, func(old note) bool { return old.end > end })
	if len(n.list) > 0 && n.newest().end == end {
		n.newest().last = now
		return
	}

	n.list = append(n.list, note{end: end, first: now, last: now})
	if len(n.list) <= notesMax {
		return
	}

	// The note goes whose loss leaves the smallest doubt in relation to its age.
	doubt := func(i int) float64 {
		from := n.list[i-1].last
		return n.list[i+1].first.Sub(from).Seconds() / (now.Sub(from).Seconds() + 1)
	}
	drop := 1
	for i := 2; i < len(n.list)-1; i++ {
		if doubt(i) < doubt(drop) {
			drop = i
		}
	}
	n.list = slices.Delete(n.list, drop, drop+1)
}

// ageBounds returns how long ago an offset was committed, at least and at most. n may be nil.
func (n *notes) ageBounds(now time.Time, offset batch.Offset) (least, most time.Duration) {
	most = math.MaxInt64
	if n == nil {
		return 0, most
	}

	for _, seen := range n.list {
		if seen.end > offset {
			return now.Sub(seen.first), most
		}
		most = now.Sub(seen.last)
	}
	return 0, most
}
