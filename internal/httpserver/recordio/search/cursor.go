package search

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/httpserver/recordio"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/recordclient"
)

const (
	// cursorVersion differs from that of a read.Cursor, so that neither passes for the other.
	cursorVersion = 0x81
	// waitingMax limits the partitions that a search passes over because their leaders do not respond.
	// With PartitionsMax, it limits a cursor to 12 KB.
	waitingMax = 1024
)

// ErrOtherSearch means that a cursor was returned for other parameters.
var ErrOtherSearch = errors.New("the cursor belongs to another search: repeat the parameters of the first request")

// cursor is the state of a search between two steps. It grants nothing.
//
// A selected partition is first unopened, then waits for its leader to give it a range, is open
// until that range has been searched, and is then forgotten. So the size does not depend on the
// topic's.
type cursor struct {
	topicID     [16]byte
	fingerprint [8]byte
	// from and to are kept, because a relative time would differ in the next request.
	from, to scan.Start
	// The search selects the partitions from first to below end. Those from unopened on are unopened.
	first, unopened, end int32
	waiting              []int32              // at most waitingMax, least recently tried first
	open                 []*recordclient.Span // at most PartitionsMax
	offsets              int64                // in all ranges so far
}

// unplaced returns the number of partitions that have no range yet.
func (c *cursor) unplaced() int { return int(c.end-c.unopened) + len(c.waiting) }

func (c *cursor) finished() bool { return c.unplaced() == 0 && len(c.open) == 0 }

// Progress counts the offsets of a whole search.
type Progress struct {
	Searched int64 `json:"searched_offsets"`
	// Total is above Searched until the search has finished. It is an estimate while some partitions
	// have no range yet.
	Total int64 `json:"total_offsets"`
}

func (c *cursor) progress() Progress {
	p := Progress{Searched: c.offsets, Total: c.offsets}
	for _, sp := range c.open {
		p.Searched -= sp.Until - sp.Next
	}

	// A partition without a range counts as an average one, and as at least one offset, so that an
	// unfinished search never looks complete.
	placed := max(int(c.end-c.first)-c.unplaced(), 1)
	p.Total += int64(c.unplaced()) * max(c.offsets/int64(placed), 1)
	return p
}

// String encodes the cursor for a URL.
func (c *cursor) String() string {
	b := slices.Concat([]byte{cursorVersion}, c.topicID[:], c.fingerprint[:])
	put := func(numbers ...int64) {
		for _, n := range numbers {
			b = binary.AppendUvarint(b, uint64(n))
		}
	}

	put(int64(c.from.Kind), c.from.N)
	put(int64(c.to.Kind), c.to.N)
	put(int64(c.first), int64(c.unopened), int64(c.end))
	put(c.offsets)
	put(int64(len(c.waiting)), int64(len(c.open)))
	for _, partition := range c.waiting {
		put(int64(partition))
	}
	for _, sp := range c.open {
		put(int64(sp.Partition), sp.Next, sp.Until-sp.Next)
	}
	return recordio.EncodeCursor(b)
}

// parseCursor is the inverse of String. The error is ErrInvalidCursor.
func parseCursor(text string) (*cursor, error) {
	c := new(cursor)
	b, err := recordio.DecodeCursor(text)
	if err != nil || len(b) <= len(c.topicID)+len(c.fingerprint) || b[0] != cursorVersion {
		return nil, recordio.ErrInvalidCursor
	}

	r := fields.NewReader(b[1:])
	r.Fill(c.topicID[:])
	r.Fill(c.fingerprint[:])
	take := func(least, most int64) int64 {
		n := r.Number(math.MaxInt64)
		if !r.Require(n >= least && n <= most) {
			return 0
		}
		return n
	}

	for _, s := range []*scan.Start{&c.from, &c.to} {
		s.Kind = scan.StartKind(take(0, int64(scan.StartTime)))
		s.N = take(0, math.MaxInt64)
		r.Require(s.Kind != scan.StartLast || s.N <= scan.RecordsMax)
	}

	first := take(0, math.MaxInt32)
	unopened := take(first, math.MaxInt32)
	c.first = int32(first)
	c.unopened = int32(unopened)
	c.end = int32(take(unopened, math.MaxInt32))
	c.offsets = take(0, math.MaxInt64)
	c.waiting = make([]int32, take(0, waitingMax))
	c.open = make([]*recordclient.Span, take(0, scan.PartitionsMax))

	seen := make(map[int32]bool)
	takePartition := func() int32 {
		partition := int32(take(first, unopened-1))
		r.Require(!seen[partition])
		seen[partition] = true
		return partition
	}
	for i := range c.waiting {
		c.waiting[i] = takePartition()
	}
	for i := range c.open {
		partition := takePartition()
		next := take(0, math.MaxInt64)
		length := take(1, math.MaxInt64-next)
		c.open[i] = &recordclient.Span{Partition: partition, Next: next, Until: next + length, Fixed: true}
	}

	if !r.Done() {
		return nil, recordio.ErrInvalidCursor
	}
	return c, nil
}
