package recordio

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

const (
	// pollMax limits the wait of one fetch, which a node continues after its client has left.
	pollMax = time.Second
	// leaderWait is how long a read that has no records waits for the leaders that failed it. It
	// covers the first election of a new topic.
	leaderWait = 500 * time.Millisecond
)

// Query selects records.
type Query struct {
	Topic string
	// Cursor, if not nil, replaces Partition and Start. Read modifies it.
	Cursor    *Cursor
	Partition int32 // or AllPartitions
	Start     Start
	// Uncommitted also reads the records of open and aborted transactions.
	Uncommitted bool
	// Limit is the most records to return, from 1 to RecordsMax.
	Limit int
	// Wait is how long to wait while there is no record.
	Wait time.Duration
	// Yield ends the wait early by returning true.
	Yield func() bool
}

// Page is the result of a Query.
type Page struct {
	// Records are merged by timestamp.
	Records []*Preview
	Cursor  *Cursor
	// More means that a partition that was read has offsets beyond the cursor.
	More bool
	// Incomplete, unless nil, has a line for each reason why partitions were not read as asked.
	Incomplete error
}

// reader is one call of Read.
type reader struct {
	scanner
	cursor *Cursor
	// late means that unplaced partitions have missed the first attempt to place them.
	late     bool
	notes    adminclient.Failures // hold for the whole call
	failures map[int32]error      // of the latest pass, by partition
}

// Read returns a page of records. A partition whose leader fails, or does not respond before ctx
// ends, gets a warning and keeps its position. The error wraps ErrNoTopic, ErrNoPartition,
// ErrRecreated or that of a request.
func (s *Store) Read(ctx context.Context, caller *Caller, q Query) (*Page, error) {
	r := reader{scanner: scanner{store: s, caller: caller, uncommitted: q.Uncommitted}, cursor: q.Cursor, late: q.Cursor != nil}
	defer r.close()
	began := s.now()
	if err := r.refresh(ctx, q.Topic); err != nil {
		return nil, err
	}
	if r.cursor == nil {
		r.cursor = &Cursor{topicID: r.topic.id, partition: q.Partition, start: q.Start, began: began.UnixMilli()}
	}
	for wait := time.Duration(0); ; {
		page, err := r.pass(ctx, q.Limit, wait)
		if err != nil {
			return nil, err
		}
		waited := s.now().Sub(began)
		if len(page.Records) > 0 || (waited >= q.Wait || q.Yield()) && (len(r.failures) == 0 || waited >= leaderWait) {
			return page, nil
		}
		if (wait > 0 || len(r.failures) > 0) && !pause(ctx) { // a fetch with an error does not wait
			return page, nil
		}
		if err := r.refresh(ctx, q.Topic); ctx.Err() != nil {
			return page, nil
		} else if err != nil {
			return nil, err
		}
		wait, r.late = max(min(q.Wait-s.now().Sub(began), pollMax), 0), true
	}
}

// pass reads each partition once, and advances the cursor.
func (r *reader) pass(ctx context.Context, limit int, wait time.Duration) (*Page, error) {
	if err := r.selectPartitions(); err != nil {
		return nil, err
	}
	r.failures = make(map[int32]error)
	r.renew()
	r.place(ctx)
	var spans []*span
	for i, position := range r.cursor.positions {
		if position != unplaced {
			spans = append(spans, &span{partition: r.cursor.partitionAt(i), next: position, until: math.MaxInt64})
		}
	}
	m := newMerger(limit, r.topic.keys)
	r.renew()
	r.scan(ctx, spans, wait, m.add)
	r.scan(ctx, r.passDeleted(ctx, spans), 0, m.add)
	page := &Page{Records: m.previews(), Cursor: r.cursor}
	for _, sp := range spans {
		next := m.next(sp)
		*r.cursor.position(sp.partition) = next
		page.More = page.More || next < sp.until && sp.until != math.MaxInt64
		r.notes.Add(sp.unreadable, "cannot decode a batch of partition %d", sp.partition)
		if sp.err != nil {
			r.failures[sp.partition] = sp.err
		}
	}
	var failures adminclient.Failures
	for i := range r.cursor.positions {
		err := r.failures[r.cursor.partitionAt(i)]
		if errors.Is(err, kerr.TopicAuthorizationFailed) {
			return nil, fmt.Errorf("read topic %s: %w", r.topic.name, adminclient.Simplify(err))
		}
		failures.Add(err, "cannot read partition %d", r.cursor.partitionAt(i))
	}
	if n := len(r.topic.leaders); r.cursor.partition == AllPartitions && n > PartitionsMax {
		failures.AddError(fmt.Errorf("only the first %d of %d partitions were read: choose a partition to read another", PartitionsMax, n))
	}
	page.Incomplete = errors.Join(r.notes.Summary(), failures.Summary())
	return page, nil
}

// selectPartitions gives the cursor a position for each partition that it selects.
func (r *reader) selectPartitions() error {
	c, count := r.cursor, 1
	if c.topicID != r.topic.id {
		return fmt.Errorf("%w, or the cursor belongs to another topic: read without the cursor", ErrRecreated)
	}
	if c.partition == AllPartitions {
		count = min(len(r.topic.leaders), PartitionsMax)
	} else if err := r.topic.checkPartition(c.partition); err != nil {
		return err
	}
	if len(c.positions) > count { // this node has yet to learn of new partitions
		return fmt.Errorf("the cursor has %d partitions and the topic %d: %w", len(c.positions), count, kerr.LeaderNotAvailable)
	}
	first := int64(unplaced)
	switch {
	case len(c.positions) > 0: // all records of an added partition are new
		first = 0
	case c.start.Kind == StartOffset:
		first = c.start.N
	}
	c.positions = append(c.positions, slices.Repeat([]int64{first}, count-len(c.positions))...)
	return nil
}

// passDeleted moves the spans that begin below their log start up to it, and returns them.
func (r *reader) passDeleted(ctx context.Context, spans []*span) (moved []*span) {
	outside := slices.DeleteFunc(slices.Clone(spans), func(sp *span) bool { return !errors.Is(sp.err, kerr.OffsetOutOfRange) })
	if len(outside) == 0 {
		return nil
	}
	partitions := make([]int32, len(outside))
	for i, sp := range outside {
		partitions[i] = sp.partition
	}
	starts := r.offsets(ctx, r.leaders(), partitions, adminclient.LogStart)
	for _, sp := range outside {
		switch start, ok := starts[sp.partition]; {
		case !ok:
			sp.err = r.failures[sp.partition]
		case sp.next < start:
			r.notes.Add(errDeleted, "skipped offsets %d to %d of partition %d", sp.next, start-1, sp.partition)
			sp.next, sp.err, moved = start, nil, append(moved, sp)
		default:
			sp.err = fmt.Errorf("offset %d is beyond the end of the log", sp.next)
		}
	}
	return moved
}

var errDeleted = errors.New("the records are deleted")

// pageBytesMax limits the previews of a page.
const pageBytesMax = 1 << 20

// rank orders the records of a page. Producers set timestamps in any order, so time is the largest
// one of the partition so far, which keeps each partition in offset order.
type rank struct {
	time      int64
	partition int32
	offset    int64
}

func (a rank) compare(b rank) int {
	return cmp.Or(cmp.Compare(a.time, b.time), cmp.Compare(a.partition, b.partition), cmp.Compare(a.offset, b.offset))
}

type ranked struct {
	rank
	preview *Preview
}

// merger keeps the first records of several partitions that fit into a page. The records that it
// keeps of a partition always precede those that it drops.
type merger struct {
	limit int
	keys  wire.KeySource

	mu      sync.Mutex
	kept    []ranked // ascending
	bytes   int
	cutoff  *rank           // the lowest that was dropped
	times   map[int32]int64 // the latest rank.time of each partition
	dropped map[int32]int64 // the lowest offset of each partition that was kept at first
}

func newMerger(limit int, keys wire.KeySource) *merger {
	return &merger{limit: limit, keys: keys, times: make(map[int32]int64), dropped: make(map[int32]int64)}
}

// add is a visitor.
func (m *merger) add(s *span, e *entry) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := rank{max(m.times[s.partition], e.Timestamp), s.partition, int64(e.Offset)}
	if m.cutoff != nil && r.compare(*m.cutoff) >= 0 {
		return false
	}
	m.times[s.partition] = r.time
	p := newPreview(s.partition, e, m.keys)
	at, _ := slices.BinarySearchFunc(m.kept, r, ranked.compare)
	m.kept, m.bytes = slices.Insert(m.kept, at, ranked{r, p}), m.bytes+p.size()
	for len(m.kept) > m.limit || m.bytes > pageBytesMax {
		last := m.kept[len(m.kept)-1]
		m.kept, m.bytes = slices.Delete(m.kept, len(m.kept)-1, len(m.kept)), m.bytes-last.preview.size()
		m.cutoff, m.dropped[last.partition] = &last.rank, last.offset
	}
	return at < len(m.kept)
}

// next returns the offset after what the page has of a span.
func (m *merger) next(s *span) int64 {
	if offset, ok := m.dropped[s.partition]; ok {
		return offset
	}
	return s.next
}

func (m *merger) previews() []*Preview {
	previews := make([]*Preview, len(m.kept))
	for i := range m.kept {
		previews[i] = m.kept[i].preview
	}
	return previews
}
