package read

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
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

// OffsetReset says where Consume begins in a partition without a usable committed offset.
type OffsetReset uint8

// The choices of OffsetReset. The last three are those of Kafka's auto.offset.reset.
const (
	// ResetMissing begins at the log start without an offset, and fails for one outside the log.
	ResetMissing OffsetReset = iota
	// ResetEarliest begins at the log start in both cases, with a warning in the second.
	ResetEarliest
	// ResetLatest begins at the end if no selected partition has an offset. Otherwise it is
	// ResetEarliest, so that the first records of an added partition are not skipped.
	ResetLatest
	// ResetNone fails in both cases.
	ResetNone
)

// Errors of Consume.
var (
	ErrNoOffset   = errors.New("the group has no committed offset")
	ErrOutOfRange = errors.New("the committed offset is outside the log")
)

// Resume is the position of a consumer group in a topic.
type Resume struct {
	TopicID [16]byte
	// Committed has the committed offset, or -1, for the selected partition or for all from 0.
	Committed []int64
	Reset     OffsetReset
	// Reserve waits for the memory of a record that exceeds a page, and holds it while the caller
	// uses the result. Consume calls it at most once, and does not use Caller.Client afterward.
	Reserve func(bytes int64) error
}

// Consumed is the result of Consume.
type Consumed struct {
	Records []*render.Whole
	// Next is parallel to Resume.Committed, and has the offsets to commit once Records are
	// processed. They also pass markers, aborted records and offset gaps. An offset is -1 if it is
	// still unknown.
	Next []int64
	// More means that a partition has offsets beyond Next, or could not be read.
	More bool
	// Incomplete is as in Page.
	Incomplete error
}

// partitionsPerPage is the least number of partitions that share a page, if so many are behind.
// Each of them costs at least one batch.
const partitionsPerPage = 16

// consumer is one call of Consume.
type consumer struct {
	reader
	from    Resume
	ends    map[int32]int64 // of the partitions whose leaders responded in the latest pass
	records []*render.Whole
}

// Consume returns whole records from a consumer group's committed offsets, and commits nothing. It
// ignores the Cursor and Start of q. Every record below Consumed.Next is on the page or was below
// the committed offset, unless Consumed.Incomplete says otherwise.
//
// The error is that of Previews, or wraps ErrNoOffset, ErrOutOfRange, scan.ErrUnreadable,
// scan.ErrUnavailable or schemaregistry.ErrUnavailable.
func Consume(ctx context.Context, source *scan.Source, caller *scan.Caller, q Query, from Resume) (*Consumed, error) {
	c := consumer{reader: newReader(source, caller, q.Uncommitted), from: from}
	c.cursor = &Cursor{topicID: from.TopicID, partition: q.Partition, positions: slices.Clone(from.Committed)}
	defer c.Close()

	began := c.now()
	if err := c.Refresh(ctx, q.Topic); err != nil {
		return nil, err
	}
	if c.Metadata.ID != from.TopicID {
		return nil, recordclient.ErrRecreated
	}
	if err := c.Metadata.CheckPartition(c.cursor.partitionAt(len(from.Committed) - 1)); err != nil {
		return nil, err
	}

	switch missing := slices.Index(from.Committed, unplaced); {
	case missing >= 0 && from.Reset == ResetNone:
		return nil, fmt.Errorf("partition %d: %w", c.cursor.partitionAt(missing), ErrNoOffset)
	case slices.Max(from.Committed) == unplaced && from.Reset == ResetLatest:
		return c.beginAtEnd(ctx)
	}

	err := c.repeat(ctx, q, began, func(wait time.Duration) (bool, error) {
		err := c.pass(ctx, q.Limit, wait)
		return len(c.records) > 0, err
	})
	failures, denied := c.unread()
	if err := cmp.Or(err, denied); err != nil {
		return nil, err
	}

	if err := c.complete(ctx, q); err != nil {
		return nil, err
	}
	if err := c.decode(ctx, q); err != nil {
		return nil, err
	}

	page := &Consumed{Records: c.records, Next: c.cursor.positions, More: len(c.Failures) > 0}
	for partition, end := range c.ends {
		page.More = page.More || *c.cursor.position(partition) < end
	}
	page.Incomplete = errors.Join(c.Notes.Summary(), failures.Summary())
	return page, nil
}

// beginAtEnd returns the end offsets and no records. If a caller got records before it has
// committed a start, and then crashed, its next read would begin after them.
func (c *consumer) beginAtEnd(ctx context.Context) (*Consumed, error) {
	c.findEnds(ctx)
	for i := range c.cursor.positions {
		partition := c.cursor.partitionAt(i)
		if err := c.Failures[partition]; err != nil {
			return nil, fmt.Errorf("get the end of partition %d: %w", partition, adminclient.Simplify(err))
		}
		c.cursor.positions[i] = c.ends[partition]
	}
	return &Consumed{Next: c.cursor.positions, Incomplete: errors.New("the group has no committed offsets: it begins at the end once these are committed")}, nil
}

// findEnds begins a pass.
func (c *consumer) findEnds(ctx context.Context) {
	c.Failures = make(map[int32]error)
	var partitions []int32
	for i := range c.cursor.positions {
		partitions = append(partitions, c.cursor.partitionAt(i))
	}

	if c.uncommitted {
		c.ends = c.bounds(ctx, partitions, adminclient.LogEnd)
	} else {
		c.ends = c.bounds(ctx, partitions, adminclient.LastStable)
	}
}

// bounds is Offsets without a wait for elections, which would delay the other partitions.
func (c *consumer) bounds(ctx context.Context, partitions []int32, bound int64) map[int32]int64 {
	if len(partitions) == 0 {
		return nil
	}
	l := c.Leaders()
	l.SkipLeaderless = true
	return c.Offsets(ctx, l, partitions, bound)
}

// pass reads some of the partitions that are behind, or else waits for a record in any.
func (c *consumer) pass(ctx context.Context, limit int, wait time.Duration) error {
	c.Renew()
	c.findEnds(ctx)

	unplacedPartitions := c.readable(func(p int32) bool { return *c.cursor.position(p) == unplaced })
	for partition, start := range c.bounds(ctx, unplacedPartitions, adminclient.LogStart) {
		*c.cursor.position(partition) = start
	}

	// An offset beyond the end is fetched too, because only a confirmed leader can reject it.
	behind := c.readable(func(p int32) bool { return *c.cursor.position(p) != c.ends[p] })
	behind = c.rotate(behind)
	for len(behind) > 0 && len(c.records) == 0 && ctx.Err() == nil {
		n := c.countForPage(behind, limit)
		if err := c.read(ctx, behind[:n], limit, 0); err != nil {
			return err
		}
		behind = behind[n:]
	}
	if len(c.records) > 0 || wait == 0 {
		return nil
	}

	all := c.readable(func(int32) bool { return true })
	return c.read(ctx, c.rotate(all), limit, wait)
}

// readable returns, in order, the partitions that have not failed in this pass and that keep
// accepts.
func (c *consumer) readable(keep func(partition int32) bool) []int32 {
	partitions := slices.Sorted(maps.Keys(c.ends))
	return slices.DeleteFunc(partitions, func(p int32) bool { return c.Failures[p] != nil || !keep(p) })
}

// countForPage returns how many of the first partitions it takes to fill a page of limit records.
func (c *consumer) countForPage(behind []int32, limit int) (n int) {
	perPartition := int64(limit+partitionsPerPage-1) / partitionsPerPage
	for offsets := int64(0); n < len(behind) && offsets < int64(limit); n++ {
		lag := c.ends[behind[n]] - *c.cursor.position(behind[n])
		offsets += min(max(lag, 1), perPartition)
	}
	return n
}

// rotate lets a hash of the positions choose the first partition. Each commit thus gives every
// partition the same chance to go first, on any node and without state.
func (c *consumer) rotate(partitions []int32) []int32 {
	if len(partitions) == 0 {
		return nil
	}

	positions, _ := binary.Append(nil, binary.BigEndian, c.cursor.positions) // integers always encode
	sum := sha256.Sum256(positions)
	first := binary.BigEndian.Uint32(sum[:]) % uint32(len(partitions))
	return slices.Concat(partitions[first:], partitions[:first])
}

// read sets c.records to one record from each of the partitions in turn. Timestamps play no part,
// because a record from the future would wait for as long as another partition is busy.
func (c *consumer) read(ctx context.Context, partitions []int32, limit int, wait time.Duration) error {
	spans := make([]*recordclient.Span, len(partitions))
	places := make(map[int32]int64, len(partitions))
	for i, partition := range partitions {
		spans[i] = &recordclient.Span{Partition: partition, Next: *c.cursor.position(partition), Until: math.MaxInt64}
		places[partition] = int64(i)
	}

	m := newSelection[*render.Whole](limit)
	visit := func(s *recordclient.Span, e *recordclient.Entry) bool {
		nextTurn := func(previous int64) int64 { return cmp.Or(previous, places[s.Partition]) + int64(len(spans)) }
		build := func() *render.Whole { return render.NewWhole(s.Partition, e, render.PageBytesMax) }
		return m.offer(s, e, nextTurn, build)
	}

	c.Scan(ctx, spans, wait, visit)
	moved, err := c.resetOutside(ctx, spans)
	if err != nil {
		return err
	}
	c.Scan(ctx, moved, 0, visit)

	for _, sp := range spans {
		*c.cursor.position(sp.Partition) = m.next(sp)
		if sp.Err != nil {
			c.Failures[sp.Partition] = sp.Err
		} else if sp.Until != math.MaxInt64 {
			c.ends[sp.Partition] = sp.Until
		}
	}
	c.records = m.items()
	return nil
}

// resetOutside moves the spans that are outside their logs to the log start, if the caller allows
// that, and returns them. From beyond the end, too, only the start skips no record.
func (c *consumer) resetOutside(ctx context.Context, spans []*recordclient.Span) (moved []*recordclient.Span, _ error) {
	var outside []int32
	for _, sp := range spans {
		if errors.Is(sp.Err, kerr.OffsetOutOfRange) {
			outside = append(outside, sp.Partition)
		}
	}
	if len(outside) == 0 {
		return nil, nil
	}

	l := c.Leaders()
	l.SkipLeaderless = true
	starts := l.Starts(ctx, adminclient.PartitionsOf(c.Metadata.Name, outside))
	for _, sp := range spans {
		found, ok := starts[adminclient.TopicPartition{Topic: c.Metadata.Name, Partition: sp.Partition}]
		if !ok {
			continue
		}
		if found.Err != nil {
			sp.Err = found.Err
			continue
		}

		start := found.Value.Offset
		if sp.Next < start && found.Value.Missed(sp.Next) == 0 { // only markers or offset gaps were deleted
			sp.Next = start
			sp.Err = nil
			moved = append(moved, sp)
			continue
		}

		problem := fmt.Sprintf("offset %d of partition %d is beyond the end of the log", sp.Next, sp.Partition)
		if sp.Next < start {
			problem = fmt.Sprintf("offsets %d to %d of partition %d were deleted before the group read them",
				sp.Next, start-1, sp.Partition)
		}
		committed := c.from.Committed[sp.Partition-c.cursor.partitionAt(0)] != unplaced
		if committed && (c.from.Reset == ResetMissing || c.from.Reset == ResetNone) {
			return nil, fmt.Errorf("%w: %s", ErrOutOfRange, problem)
		}

		c.Notes.Add(errRestarted, "%s", problem)
		sp.Next = start
		sp.Err = nil
		moved = append(moved, sp)
	}
	return moved, nil
}

var errRestarted = errors.New("the group continues at the log start")

// complete ends the page before a record that it lacks. If that is the first, it fetches the
// record, or fails if it is unreadable.
func (c *consumer) complete(ctx context.Context, q Query) error {
	at := slices.IndexFunc(c.records, func(w *render.Whole) bool { return w.Source == nil })
	if at != 0 {
		if at > 0 {
			c.endBefore(at)
		}
		return nil
	}

	c.endBefore(1)
	w := c.records[0]
	if w.Unreadable {
		return fmt.Errorf("offset %d of partition %d: %w; reset the group past it to continue",
			w.Offset, w.Partition, scan.ErrUnreadable)
	}

	// The memory is reserved before the fetch, so that no batch is held during the wait.
	bytes := w.EncodedBytes
	if q.Schemas != nil {
		bytes += schemaregistry.JSONBytesMax
	}
	if err := c.from.Reserve(int64(bytes)); err != nil {
		return err
	}

	sp := &recordclient.Span{Partition: w.Partition, Next: w.Offset, Until: w.Offset + 1}
	c.Renew()
	c.Scan(ctx, []*recordclient.Span{sp}, 0, func(s *recordclient.Span, e *recordclient.Entry) bool {
		*w = *render.NewWhole(s.Partition, e, w.EncodedBytes)
		return true
	})
	if w.Source == nil { // the leader has failed, or the record was just deleted
		return fmt.Errorf("%w: offset %d of partition %d: %v", scan.ErrUnavailable, w.Offset, w.Partition, adminclient.Simplify(cmp.Or(sp.Err, scan.ErrNoRecord))) //nolint:errorlint // the cause must not decide the status
	}
	return nil
}

// decode decodes the records, and ends the page before one whose schema is unavailable, because the
// caller would commit past it. If that is the first, it fails.
func (c *consumer) decode(ctx context.Context, q Query) error {
	n := decodePage(ctx, c.now, q, len(c.records), func(ctx context.Context, i int) int {
		w := c.records[i]
		w.Decode(ctx, q.Schemas, render.Encoded(q.Topic, w.Source))
		if w.Unavailable() != nil {
			return render.PageBytesMax + 1
		}
		return w.Size()
	})
	c.endBefore(n)
	if len(c.records) != 1 {
		return nil
	}
	w := c.records[0]
	size := w.Size()

	// complete has not reserved a record that exceeds a page only once it is decoded.
	if w.EncodedBytes <= render.PageBytesMax && size-w.EncodedBytes > render.PageBytesMax {
		w.DropDecoded()
		if err := c.from.Reserve(int64(size)); err != nil {
			return err
		}
		w.Decode(ctx, q.Schemas, render.Encoded(q.Topic, w.Source))
	}

	if err := w.Unavailable(); err != nil {
		return fmt.Errorf("decode offset %d of partition %d: %w", w.Offset, w.Partition, err)
	}
	return nil
}

// endBefore leaves the records from index n to the next page.
func (c *consumer) endBefore(n int) {
	for _, w := range slices.Backward(c.records[n:]) {
		*c.cursor.position(w.Partition) = w.Offset
	}
	c.records = slices.Delete(c.records, n, len(c.records))
}
