package recordio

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

// span is a range of offsets of one partition that is being read.
type span struct {
	partition int32
	// next is the first offset that has not been visited, and until the first that is not wanted.
	// until falls to the high watermark, or to the last stable offset, unless it is fixed.
	next, until int64
	fixed       bool
	stopped     bool  // the visitor has declined the record at next
	err         error // why the partition cannot be read
	unreadable  error // why the records of a batch were not decoded
}

func (s *span) done() bool { return s.stopped || s.err != nil || s.next >= s.until }

// entry is a record with the header of its batch.
type entry struct {
	record.Record
	header *batch.Header
	// unreadable means that only the offset and the timestamp of the batch are known.
	unreadable bool
}

// visitor gets the records of a span in order, and returns false to end the span before e. The
// slices of e are valid only during the call. Calls for spans on different nodes are concurrent.
type visitor func(s *span, e *entry) bool

// scanner fetches from the leaders of one topic, without a fetch session. It must be closed.
type scanner struct {
	store  *Store
	caller *Caller
	topic  *topic
	nodes  map[int32]*nodeScanner
	// uncommitted also visits the records of open and aborted transactions. Markers are never
	// visited.
	uncommitted bool
}

// nodeScanner is the part of a scanner that belongs to one node.
type nodeScanner struct {
	conn
	scanned     int // bytes; see scanBytesMax
	uncommitted bool
	// wide lets the first partition fill a response, which takes the fewest fetches to read all.
	wide bool
	// halted is set by a visitor that wants no further batch of any span.
	halted    bool
	throttled time.Duration // by a quota, according to the latest response
}

func (n *nodeScanner) hasRoom() bool { return n.scanned < scanBytesMax && !n.halted }

func (s *scanner) node(id int32) *nodeScanner {
	if s.nodes == nil {
		s.nodes = make(map[int32]*nodeScanner)
	}
	if s.nodes[id] == nil {
		s.nodes[id] = &nodeScanner{conn: conn{node: id, caller: s.caller, memory: &s.store.memory}, uncommitted: s.uncommitted}
	}
	return s.nodes[id]
}

func (s *scanner) close() {
	for _, n := range s.nodes {
		n.close()
	}
}

// renew grants another scanBytesMax for each node.
func (s *scanner) renew() {
	for _, n := range s.nodes {
		n.scanned = 0
	}
}

// refresh updates the metadata of the topic.
func (s *scanner) refresh(ctx context.Context, name string) error {
	t, err := lookUp(ctx, s.node(s.store.node), name, false)
	if err != nil {
		return err
	}
	if s.topic != nil && s.topic.id != t.id {
		return ErrRecreated
	}
	s.topic = t
	return nil
}

// scan visits the records of spans, until each is done or its node has reached scanBytesMax.
//
// If wait is not 0, each node waits that long for a record. The first node that has one ends the
// scan, which leaves the spans of the others as they are.
func (s *scanner) scan(ctx context.Context, spans []*span, wait time.Duration, visit visitor) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var nodes panics.Group
	for n, led := range s.byLeader(spans) {
		nodes.Go(func() {
			if n.scan(ctx, s.topic, led, wait, visit) && wait > 0 {
				cancel(errOvertaken)
			}
		})
	}
	nodes.Wait()
}

// byLeader groups spans by their leader, and fails those without one.
func (s *scanner) byLeader(spans []*span) map[*nodeScanner][]*span {
	led := make(map[*nodeScanner][]*span)
	for _, sp := range spans {
		if leader := s.topic.leaders[sp.partition]; leader < 0 {
			sp.err = adminclient.ErrNoLeader
		} else {
			led[s.node(leader)] = append(led[s.node(leader)], sp)
		}
	}
	return led
}

// errOvertaken ends the wait at one node because another has records.
var errOvertaken = errors.New("another node has records")

// scan reports whether a span has advanced.
func (n *nodeScanner) scan(ctx context.Context, t *topic, spans []*span, wait time.Duration, visit visitor) (advanced bool) {
	for ; n.hasRoom(); wait = 0 {
		if spans = slices.DeleteFunc(spans, (*span).done); len(spans) == 0 {
			break
		}
		moved, err := n.fetch(ctx, t, spans, wait, visit)
		if err != nil && !errors.Is(context.Cause(ctx), errOvertaken) {
			for _, sp := range slices.DeleteFunc(spans, (*span).done) {
				sp.err = err
			}
		}
		advanced = advanced || moved
		if err != nil || !moved && !slices.ContainsFunc(spans, (*span).done) {
			break
		}
	}
	return advanced
}

// fetch sends one request, and reports whether a span has advanced.
func (n *nodeScanner) fetch(ctx context.Context, t *topic, spans []*span, wait time.Duration, visit visitor) (moved bool, err error) {
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.SessionEpoch = fetchVersion, -1
	req.MaxWaitMillis, req.MinBytes, req.MaxBytes = int32(wait.Milliseconds()), 1, fetchBytes
	if !n.uncommitted {
		req.IsolationLevel = 1
	}
	req.Topics = []kmsg.FetchRequestTopic{{TopicID: t.id}}
	share := max(fetchBytes/len(spans), partitionBytesMin)
	if n.wide {
		share = fetchBytes
	}
	for _, sp := range spans {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = sp.partition, sp.next, int32(share)
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	response, f, err := n.roundTrip(ctx, req, wait)
	if err != nil {
		return false, err
	}
	defer f.release()
	resp := response.(*kmsg.FetchResponse)
	n.throttled = time.Duration(resp.ThrottleMillis) * time.Millisecond
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != len(spans) {
		return false, cmp.Or(kerr.ErrorForCode(resp.ErrorCode), adminclient.ErrMissingResult)
	}
	d := decompressor{memory: n.memory}
	defer d.release()
	for i := range resp.Topics[0].Partitions {
		p := &resp.Topics[0].Partitions[i]
		at := slices.IndexFunc(spans, func(sp *span) bool { return sp.partition == p.Partition })
		if at < 0 {
			return moved, adminclient.ErrMissingResult
		}
		sp, from := spans[at], spans[at].next
		sp.err = kerr.ErrorForCode(p.ErrorCode)
		if sp.err != nil {
			continue
		}
		if !sp.fixed { // a new leader's offsets can be behind for a moment
			sp.until = min(sp.until, p.HighWatermark)
			if !n.uncommitted {
				sp.until = min(sp.until, p.LastStableOffset)
			}
		}
		err = n.visitBatches(ctx, &d, sp, p.RecordBatches, abortedIn(p), visit)
		moved = moved || sp.next > from
		if err != nil {
			return moved, err
		}
	}
	return moved, nil
}

// aborted holds the first offsets of a response's aborted transactions, ascending for each
// producer.
type aborted map[batch.ProducerID][]batch.Offset

// abortedIn relies on the ascending order in which a node lists the transactions.
func abortedIn(p *kmsg.FetchResponseTopicPartition) aborted {
	a := make(aborted)
	for _, t := range p.AbortedTransactions {
		a[batch.ProducerID(t.ProducerID)] = append(a[batch.ProducerID(t.ProducerID)], batch.Offset(t.FirstOffset))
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
func (n *nodeScanner) visitBatches(ctx context.Context, d *decompressor, sp *span, b []byte, a aborted, visit visitor) error {
	for len(b) > 0 && !sp.done() && n.hasRoom() {
		h, err := batch.CheckCompacted(b)
		if err != nil {
			sp.err = err
			break
		}
		if a.hides(&h) {
			sp.next = max(sp.next, min(int64(h.NextOffset()), sp.until))
			n.scanned, b = n.scanned+h.Size, b[h.Size:]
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
		if !sp.stopped { // this also passes a gap at the end of the batch
			sp.next = max(sp.next, min(int64(h.NextOffset()), sp.until))
		}
		n.scanned += max(h.Size, len(plain))
		b = b[h.Size:]
	}
	return nil
}

// offer passes e to visit if it lies in the span, and reports whether later records are wanted.
func (s *span) offer(e *entry, visit visitor) bool {
	switch offset := int64(e.Offset); {
	case offset < s.next:
	case offset >= s.until:
		return false
	case visit(s, e):
		s.next = offset + 1
	default:
		s.next, s.stopped = offset, true
	}
	return !s.stopped
}

func (s *span) visitRecords(plain []byte, h *batch.Header, visit visitor) error {
	e := entry{header: h}
	for r, err := range record.All(plain, *h) {
		e.Record = r
		if err != nil || !s.offer(&e, visit) {
			return err
		}
	}
	return nil
}

// visitUnreadable offers an entry for each remaining offset of a batch that the broker stored without
// checking its records, so that the batch neither vanishes nor blocks what follows it.
func (s *span) visitUnreadable(h *batch.Header, reason error, visit visitor) {
	s.unreadable = reason
	e := entry{header: h, unreadable: true}
	e.Offset, e.Timestamp = max(h.BaseOffset, batch.Offset(s.next)), h.MaxTimestamp
	for e.Offset <= h.LastOffset() && s.offer(&e, visit) {
		e.Offset++
	}
}
