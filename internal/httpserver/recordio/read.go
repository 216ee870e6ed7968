package recordio

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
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
	// Yield ends the wait for records or for schemas early by returning true. It must be safe for
	// concurrent use.
	Yield func() bool
	// Schemas, unless nil, decodes the keys and values that are in its wire format.
	Schemas *schemaregistry.Decoder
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
	var page *Page
	err := r.repeat(ctx, q, began, func(wait time.Duration) (found bool, err error) {
		page, err = r.pass(ctx, q, wait)
		return err == nil && len(page.Records) > 0, err
	})
	if err != nil {
		return nil, err
	}
	n := s.decodePage(ctx, q, len(page.Records), func(ctx context.Context, i int) int {
		p := page.Records[i]
		p.decode(ctx, q.Schemas, p.wireKey, p.wireValue)
		return p.size()
	})
	for _, p := range slices.Backward(page.Records[n:]) {
		*r.cursor.position(p.Partition), page.More = p.Offset, true
	}
	page.Records = slices.Delete(page.Records, n, len(page.Records))
	return page, nil
}

// repeat calls pass until that has found records or the wait of q is over. pass may wait as long as
// its argument.
func (r *reader) repeat(ctx context.Context, q Query, began time.Time, pass func(wait time.Duration) (found bool, err error)) error {
	for wait := time.Duration(0); ; {
		if found, err := pass(wait); found || err != nil {
			return err
		}
		waited := r.store.now().Sub(began)
		if (waited >= q.Wait || q.Yield()) && (len(r.failures) == 0 || waited >= leaderWait) {
			return nil
		}
		if (wait > 0 || len(r.failures) > 0) && !pause(ctx) { // a fetch with an error does not wait
			return nil
		}
		if err := r.refresh(ctx, q.Topic); ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
		wait, r.late = max(min(q.Wait-r.store.now().Sub(began), pollMax), 0), true
	}
}

// pass reads each partition once, and advances the cursor.
func (r *reader) pass(ctx context.Context, q Query, wait time.Duration) (*Page, error) {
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
	m := newMerger(q.Limit, r.topic.keys)
	m.decoding = q.Schemas != nil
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
	failures, err := r.unread()
	if n := len(r.topic.leaders); r.cursor.partition == AllPartitions && n > PartitionsMax {
		failures.AddError(fmt.Errorf("only the first %d of %d partitions were read: choose a partition to read another", PartitionsMax, n))
	}
	page.Incomplete = errors.Join(r.notes.Summary(), failures.Summary())
	return page, err
}

// unread returns the failures of the latest pass, and an error if the ACLs denied it.
func (r *reader) unread() (failures adminclient.Failures, denied error) {
	for i := range r.cursor.positions {
		err := r.failures[r.cursor.partitionAt(i)]
		if errors.Is(err, kerr.TopicAuthorizationFailed) {
			return failures, fmt.Errorf("read topic %s: %w", r.topic.name, adminclient.Simplify(err))
		}
		failures.Add(err, "cannot read partition %d", r.cursor.partitionAt(i))
	}
	return failures, nil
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
