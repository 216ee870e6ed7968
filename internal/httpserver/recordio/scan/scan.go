package scan

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/httpserver/recordio"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

const (
	// fetchBytes limits a fetch response, except for its first batch.
	fetchBytes = 1 << 20
	// partitionBytesMin is the least that a fetch asks of a partition: a client's default batch.
	partitionBytesMin = 32 << 10
	// scanBytesMax limits the uncompressed batches that a scanner takes from one node. The batch that
	// exceeds it is the last.
	scanBytesMax = 128 << 20
)

// Span is a range of offsets of one partition that is being read.
type Span struct {
	Partition int32
	// Next is the first offset that has not been visited, and Until the first that is not wanted.
	// Until falls to the high watermark, or to the last stable offset, unless it is Fixed.
	Next, Until int64
	Fixed       bool
	Stopped     bool  // the visitor has declined the record at Next
	Err         error // why the partition cannot be read
	Unreadable  error // why the records of a batch were not decoded
}

// Done reports whether the span has been read to its end, or cannot advance.
func (s *Span) Done() bool { return s.Stopped || s.Err != nil || s.Next >= s.Until }

// Entry is a record with the header of its batch.
type Entry struct {
	record.Record
	Batch *batch.Header
	// Unreadable means that only the offset and the timestamp of the batch are known.
	Unreadable bool
}

// Visitor gets the records of a span in order, and returns false to end the span before e. The
// slices of e are valid only during the call. Calls for spans on different nodes are concurrent.
type Visitor func(s *Span, e *Entry) bool

// Scanner fetches from the leaders of one topic, without a fetch session. It must be closed.
type Scanner struct {
	// Metadata is the result of the latest Refresh.
	Metadata *recordio.Topic
	// Failures has the partitions whose offsets could not be found. The owner may add and remove some.
	Failures map[int32]error
	// Notes has the reasons why records were skipped, or not selected as asked.
	Notes adminclient.Failures

	source      *Source
	caller      *Caller
	nodes       map[int32]*Node
	uncommitted bool
}

// Node is the part of a scanner that belongs to one node.
type Node struct {
	conn
	scanned      int // bytes; see scanBytesMax
	uncommitted  bool
	decompressor decompressor // of the response that is being visited
	// wide lets the first partition fill a response, which takes the fewest fetches to read all.
	wide bool
	// Halted is set by a visitor that wants no further batch of any span.
	Halted    bool
	Throttled time.Duration // by a quota, according to the latest response
}

// Sweep prepares for reading whole spans with the fewest fetches, until end is called. beforeRead
// may wait between the header of each response and the reservation for its body.
func (n *Node) Sweep(beforeRead func() error) (end func()) {
	n.beforeRead = beforeRead
	n.wide = true
	return func() {
		n.beforeRead = nil
		n.wide = false
		n.Halted = false
	}
}

// HoldsSharedTurn reports whether the batch that is being visited is so large that it still has the
// broker's only turn for large batches. Its visitor must then wait for nothing.
func (n *Node) HoldsSharedTurn() bool { return n.decompressor.releaseShared != nil }

// Obstructs reports whether a producer, or a read other than a sweep, may be waiting for the memory
// of the batch that is being visited. A sweep should then give that batch up.
func (n *Node) Obstructs() bool {
	return n.memory.waitingReads.Load() > 0 || n.HoldsSharedTurn() && n.memory.shared.LargeWanted()
}

// HasRoom reports whether the node may visit another batch.
func (n *Node) HasRoom() bool { return n.scanned < scanBytesMax && !n.Halted }

func (s *Scanner) node(id int32) *Node {
	if s.nodes == nil {
		s.nodes = make(map[int32]*Node)
	}
	if s.nodes[id] == nil {
		s.nodes[id] = &Node{
			conn:        conn{node: id, caller: s.caller, memory: &s.source.memory},
			uncommitted: s.uncommitted,
		}
	}
	return s.nodes[id]
}

// Close closes the connections. A later fetch opens them again.
func (s *Scanner) Close() {
	for _, n := range s.nodes {
		n.close()
	}
}

// ScannedBytes returns the size of the uncompressed batches that were visited since Renew.
func (s *Scanner) ScannedBytes() (bytes int64) {
	for _, n := range s.nodes {
		bytes += int64(n.scanned)
	}
	return bytes
}

// Renew grants another scanBytesMax for each node.
func (s *Scanner) Renew() {
	for _, n := range s.nodes {
		n.scanned = 0
	}
}

// Refresh updates the metadata of the topic.
func (s *Scanner) Refresh(ctx context.Context, name string) error {
	t, err := recordio.LookUp(ctx, s.node(s.source.node), name, false)
	if err != nil {
		return err
	}
	if s.Metadata != nil && s.Metadata.ID != t.ID {
		return recordio.ErrRecreated
	}
	s.Metadata = &t
	return nil
}

// Scan visits the records of spans, until each is done or its node has reached scanBytesMax.
//
// If wait is not 0, each node waits that long for a record. The first node that has one ends the
// scan, which leaves the spans of the others as they are.
func (s *Scanner) Scan(ctx context.Context, spans []*Span, wait time.Duration, visit Visitor) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var nodes panics.Group
	for n, led := range s.ByLeader(spans) {
		nodes.Go(func() {
			if n.scan(ctx, s.Metadata, led, wait, visit) && wait > 0 {
				cancel(errOvertaken)
			}
		})
	}
	nodes.Wait()
}

// ByLeader groups spans by their leader, and fails those without one.
func (s *Scanner) ByLeader(spans []*Span) map[*Node][]*Span {
	led := make(map[*Node][]*Span)
	for _, sp := range spans {
		if leader := s.Metadata.Leaders[sp.Partition]; leader < 0 {
			sp.Err = adminclient.ErrNoLeader
		} else {
			led[s.node(leader)] = append(led[s.node(leader)], sp)
		}
	}
	return led
}

// errOvertaken ends the wait at one node because another has records.
var errOvertaken = errors.New("another node has records")

// scan reports whether a span has advanced.
func (n *Node) scan(
	ctx context.Context, t *recordio.Topic, spans []*Span, wait time.Duration, visit Visitor,
) (advanced bool) {
	for ; n.HasRoom(); wait = 0 {
		spans = slices.DeleteFunc(spans, (*Span).Done)
		if len(spans) == 0 {
			break
		}

		moved, err := n.Fetch(ctx, t, spans, wait, visit)
		if err != nil && !errors.Is(context.Cause(ctx), errOvertaken) {
			for _, sp := range slices.DeleteFunc(spans, (*Span).Done) {
				sp.Err = err
			}
		}
		advanced = advanced || moved

		stuck := !moved && !slices.ContainsFunc(spans, (*Span).Done)
		if err != nil || stuck {
			break
		}
	}
	return advanced
}

// Fetch sends one request, and reports whether a span has advanced.
func (n *Node) Fetch(
	ctx context.Context, t *recordio.Topic, spans []*Span, wait time.Duration, visit Visitor,
) (moved bool, err error) {
	response, f, err := n.roundTrip(ctx, n.fetchRequest(t, spans, wait), wait)
	if err != nil {
		return false, err
	}
	defer f.release()

	resp := response.(*kmsg.FetchResponse)
	n.Throttled = time.Duration(resp.ThrottleMillis) * time.Millisecond
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != len(spans) {
		return false, cmp.Or(kerr.ErrorForCode(resp.ErrorCode), adminclient.ErrMissingResult)
	}

	n.decompressor = decompressor{memory: n.memory, sweeping: n.wide}
	defer n.decompressor.release()
	for i := range resp.Topics[0].Partitions {
		p := &resp.Topics[0].Partitions[i]
		at := slices.IndexFunc(spans, func(sp *Span) bool { return sp.Partition == p.Partition })
		if at < 0 {
			return moved, adminclient.ErrMissingResult
		}

		sp := spans[at]
		from := sp.Next
		sp.Err = kerr.ErrorForCode(p.ErrorCode)
		if sp.Err != nil {
			continue
		}
		if !sp.Fixed { // a new leader's offsets can be behind for a moment
			sp.Until = min(sp.Until, p.HighWatermark)
			if !n.uncommitted {
				sp.Until = min(sp.Until, p.LastStableOffset)
			}
		}

		err = n.visitBatches(ctx, &n.decompressor, sp, p.RecordBatches, abortedIn(p), visit)
		moved = moved || sp.Next > from
		if err != nil {
			return moved, err
		}
	}
	return moved, nil
}

func (n *Node) fetchRequest(t *recordio.Topic, spans []*Span, wait time.Duration) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.Version = fetchVersion
	req.SessionEpoch = -1
	req.MaxWaitMillis = int32(wait.Milliseconds())
	req.MinBytes = 1
	req.MaxBytes = fetchBytes
	if !n.uncommitted {
		req.IsolationLevel = 1
	}

	partitionBytes := max(fetchBytes/len(spans), partitionBytesMin)
	if n.wide {
		partitionBytes = fetchBytes
	}

	req.Topics = []kmsg.FetchRequestTopic{{TopicID: t.ID}}
	for _, sp := range spans {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition = sp.Partition
		p.FetchOffset = sp.Next
		p.PartitionMaxBytes = int32(partitionBytes)
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	return req
}

// aborted holds the first offsets of a response's aborted transactions, ascending for each
// producer.
type aborted map[batch.ProducerID][]batch.Offset

// abortedIn relies on the ascending order in which a node lists the transactions.
func abortedIn(p *kmsg.FetchResponseTopicPartition) aborted {
	a := make(aborted)
	for _, t := range p.AbortedTransactions {
		producer := batch.ProducerID(t.ProducerID)
		a[producer] = append(a[producer], batch.Offset(t.FirstOffset))
	}
	return a
}

// hides reports whether a batch is a marker or was aborted. It must see each batch in order.
func (a aborted) hides(h *batch.Header) bool {
	firsts := a[h.ProducerID]
	within := h.Transactional() && len(firsts) > 0 && firsts[0] <= h.LastOffset()
	if within && h.Control() {
		a[h.ProducerID] = firsts[1:]
	}
	return within || h.Control()
}

// visitBatches advances sp through the batches in b. The error is errBusy.
func (n *Node) visitBatches(ctx context.Context, d *decompressor, sp *Span, b []byte, a aborted, visit Visitor) error {
	for len(b) > 0 && !sp.Done() && n.HasRoom() {
		h, err := batch.CheckCompacted(b)
		if err != nil {
			sp.Err = err
			break
		}

		if a.hides(&h) {
			sp.Next = max(sp.Next, min(int64(h.NextOffset()), sp.Until))
			n.scanned += h.Size
			b = b[h.Size:]
			continue
		}

		plain, err := d.records(ctx, b[:h.Size], h)
		switch {
		case errors.Is(err, errBusy):
			return err
		case errors.Is(err, record.ErrTooLarge):
			n.scanned = scanBytesMax
		case err == nil:
			err = sp.visitRecords(plain, &h, visit)
		}
		if err != nil {
			sp.visitUnreadable(&h, err, visit)
		}

		if !sp.Stopped { // this also passes an offset gap at the end of the batch
			sp.Next = max(sp.Next, min(int64(h.NextOffset()), sp.Until))
		}
		n.scanned += max(h.Size, len(plain))
		b = b[h.Size:]
	}
	return nil
}

// offer passes e to visit if it lies in the span, and reports whether later records are wanted.
func (s *Span) offer(e *Entry, visit Visitor) bool {
	switch offset := int64(e.Offset); {
	case offset < s.Next:
	case offset >= s.Until:
		return false
	case visit(s, e):
		s.Next = offset + 1
	default:
		s.Next = offset
		s.Stopped = true
	}
	return !s.Stopped
}

func (s *Span) visitRecords(plain []byte, h *batch.Header, visit Visitor) error {
	e := Entry{Batch: h}
	for r, err := range record.All(plain, *h) {
		e.Record = r
		if err != nil || !s.offer(&e, visit) {
			return err
		}
	}
	return nil
}

// visitUnreadable offers an entry for each remaining record of a batch that the broker stored
// without checking its records, so that the batch neither vanishes nor blocks what follows it.
//
// A mirror's batch can have billions of offsets more than records. Their places are unknown, so
// they count as its first offsets, and a span that starts behind those gets one entry.
func (s *Span) visitUnreadable(h *batch.Header, reason error, visit Visitor) {
	s.Unreadable = reason
	e := Entry{Batch: h, Unreadable: true}
	e.Offset = max(h.BaseOffset, batch.Offset(s.Next))
	e.Timestamp = h.MaxTimestamp

	lastRecord := h.BaseOffset + batch.Offset(h.Count) - 1
	last := min(max(lastRecord, e.Offset), h.LastOffset())
	for e.Offset <= last && s.offer(&e, visit) {
		e.Offset++
	}
}
