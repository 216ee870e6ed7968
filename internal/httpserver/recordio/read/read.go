// Package read returns pages of records from the partitions of a topic.
//
// Invariants:
//
//  1. Following the cursors of successive calls of Previews yields each record of the selected
//     partitions once, and in offset order within its partition.
//  2. The offsets of Consume pass only records that it has returned, unless it reports the others.
package read

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/render"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/recordclient"
)

const (
	// pollMax limits the wait of one fetch, which a node continues after its client has left.
	pollMax = time.Second
)

// Query selects records.
type Query struct {
	Topic string
	// Cursor, if not nil, replaces Partition and Start. Previews modifies it.
	Cursor    *Cursor
	Partition int32 // or AllPartitions
	Start     scan.Start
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
	Records []*render.Preview
	Cursor  *Cursor
	// More means that a partition that was read has offsets beyond the cursor.
	More bool
	// Incomplete, unless nil, has a line for each reason why partitions were not read as asked.
	Incomplete error
}

// reader is one call of Previews or Consume. Its Failures are those of the latest pass.
type reader struct {
	*scan.Scanner
	now         func() time.Time
	uncommitted bool
	cursor      *Cursor
	// late means that unplaced partitions have missed the first attempt to place them.
	late bool
}

func newReader(source *scan.Source, caller *scan.Caller, uncommitted bool) reader {
	return reader{Scanner: source.NewScanner(caller, uncommitted), now: source.Now, uncommitted: uncommitted}
}

// Previews returns a page of records. A partition whose leader fails, or does not respond before
// ctx ends, gets a warning and keeps its position. The error wraps one of package recordio, or that
// of a request.
func Previews(ctx context.Context, source *scan.Source, caller *scan.Caller, q Query) (*Page, error) {
	r := newReader(source, caller, q.Uncommitted)
	r.cursor = q.Cursor
	r.late = q.Cursor != nil
	defer r.Close()

	began := r.now()
	if err := r.Refresh(ctx, q.Topic); err != nil {
		return nil, err
	}
	if r.cursor == nil {
		r.cursor = &Cursor{topicID: r.Metadata.ID, partition: q.Partition, start: q.Start, began: began.UnixMilli()}
	}

	var page *Page
	err := r.repeat(ctx, q, began, func(wait time.Duration) (found bool, err error) {
		page, err = r.pass(ctx, q, wait)
		return err == nil && len(page.Records) > 0, err
	})
	if err != nil {
		return nil, err
	}

	n := decodePage(ctx, r.now, q, len(page.Records), func(ctx context.Context, i int) int {
		p := page.Records[i]
		p.DecodeWire(ctx, q.Schemas)
		return p.Size()
	})

	// The loop runs backward, so that each position ends at its partition's first record that is
	// left for the next page.
	for _, p := range slices.Backward(page.Records[n:]) {
		*r.cursor.position(p.Partition) = p.Offset
		page.More = true
	}
	page.Records = slices.Delete(page.Records, n, len(page.Records))
	return page, nil
}

// repeat calls pass until that has found records or the wait of q is over. pass may wait as long as
// its argument.
func (r *reader) repeat(
	ctx context.Context, q Query, began time.Time, pass func(wait time.Duration) (found bool, err error),
) error {
	for wait := time.Duration(0); ; {
		if found, err := pass(wait); found || err != nil {
			return err
		}

		waited := r.now().Sub(began)
		waitOver := waited >= q.Wait || q.Yield()
		awaitsLeader := len(r.Failures) > 0 && waited < scan.LeaderWait
		if waitOver && !awaitsLeader {
			return nil
		}
		if (wait > 0 || len(r.Failures) > 0) && !recordclient.Pause(ctx) { // a fetch with an error does not wait
			return nil
		}

		err := r.Refresh(ctx, q.Topic)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}

		left := q.Wait - r.now().Sub(began)
		wait = max(min(left, pollMax), 0)
		r.late = true
	}
}

// pass reads each partition once, and advances the cursor.
func (r *reader) pass(ctx context.Context, q Query, wait time.Duration) (*Page, error) {
	if err := r.selectPartitions(); err != nil {
		return nil, err
	}

	r.Failures = make(map[int32]error)
	r.Renew()
	r.place(ctx)

	var spans []*recordclient.Span
	for i, position := range r.cursor.positions {
		if position != unplaced {
			spans = append(spans, &recordclient.Span{Partition: r.cursor.partitionAt(i), Next: position, Until: math.MaxInt64})
		}
	}

	m := newMerger(q.Limit, r.Metadata.Keys)
	m.decoding = q.Schemas != nil
	m.topic = q.Topic
	r.Renew()
	r.Scan(ctx, spans, wait, m.add)
	moved := r.PassDeleted(ctx, spans)
	r.Scan(ctx, moved, 0, m.add)

	page := &Page{Records: m.previews(), Cursor: r.cursor}
	for _, sp := range spans {
		next := m.next(sp)
		*r.cursor.position(sp.Partition) = next
		page.More = page.More || next < sp.Until && sp.Until != math.MaxInt64
		r.Notes.Add(sp.Unreadable, "cannot decode a batch of partition %d", sp.Partition)
		if sp.Err != nil {
			r.Failures[sp.Partition] = sp.Err
		}
	}

	failures, err := r.unread()
	if n := len(r.Metadata.Leaders); r.cursor.partition == scan.AllPartitions && n > scan.PartitionsMax {
		failures.AddError(fmt.Errorf("only the first %d of %d partitions were read: choose a partition to read another",
			scan.PartitionsMax, n))
	}
	page.Incomplete = errors.Join(r.Notes.Summary(), failures.Summary())
	return page, err
}

// unread returns the failures of the latest pass, and an error if the ACLs denied it.
func (r *reader) unread() (failures adminclient.Failures, denied error) {
	for i := range r.cursor.positions {
		err := r.Failures[r.cursor.partitionAt(i)]
		if errors.Is(err, kerr.TopicAuthorizationFailed) {
			return failures, fmt.Errorf("read topic %s: %w", r.Metadata.Name, adminclient.Simplify(err))
		}
		failures.Add(err, "cannot read partition %d", r.cursor.partitionAt(i))
	}
	return failures, nil
}

// selectPartitions gives the cursor a position for each partition that it selects.
func (r *reader) selectPartitions() error {
	c := r.cursor
	if c.topicID != r.Metadata.ID {
		return fmt.Errorf("%w, or the cursor belongs to another topic: read without the cursor", recordclient.ErrRecreated)
	}

	count := 1
	if c.partition == scan.AllPartitions {
		count = min(len(r.Metadata.Leaders), scan.PartitionsMax)
	} else if err := r.Metadata.CheckPartition(c.partition); err != nil {
		return err
	}
	if len(c.positions) > count { // this node has yet to learn of new partitions
		return fmt.Errorf("the cursor has %d partitions and the topic %d: %w",
			len(c.positions), count, kerr.LeaderNotAvailable)
	}

	first := int64(unplaced)
	switch {
	case len(c.positions) > 0: // all records of an added partition are new
		first = 0
	case c.start.Kind == scan.StartOffset:
		first = c.start.N
	}
	c.positions = append(c.positions, slices.Repeat([]int64{first}, count-len(c.positions))...)
	return nil
}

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

	l := r.Leaders()
	start := r.cursor.start
	bound := int64(adminclient.LastStable)
	if start.Kind == scan.StartFirst {
		bound = adminclient.LogStart
	} else if r.uncommitted {
		bound = adminclient.LogEnd
	}

	positions := r.Offsets(ctx, l, partitions, bound)
	if start.Kind == scan.StartLast && start.N > 0 {
		begins := r.Offsets(ctx, l, slices.Collect(maps.Keys(positions)), adminclient.LogStart)
		positions = r.FindLast(ctx, begins, positions, int(start.N))
	}
	switch {
	case start.Kind == scan.StartTime:
		r.LowerToTime(ctx, l, positions, start.N)
	case start.Kind == scan.StartLast && r.late: // the end has moved since the first read
		r.LowerToTime(ctx, l, positions, r.cursor.began)
	}

	for partition, position := range positions {
		*r.cursor.position(partition) = position
	}
}
