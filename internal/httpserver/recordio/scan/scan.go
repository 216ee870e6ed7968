package scan

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/recordclient"
)

const (
	// partitionBytesMin is the least that a fetch asks of a partition: a client's default batch.
	partitionBytesMin = 32 << 10
	// scanBytesMax limits the uncompressed batches that a scanner takes from one node. The batch that
	// exceeds it is the last.
	scanBytesMax = 128 << 20
)

// Scanner fetches from the leaders of one topic, without a fetch session. It must be closed.
type Scanner struct {
	// Metadata is the result of the latest Refresh.
	Metadata *recordclient.Topic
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
	t, err := recordclient.LookUp(ctx, s.node(s.source.node), name, false)
	if err != nil {
		return err
	}
	if s.Metadata != nil && s.Metadata.ID != t.ID {
		return recordclient.ErrRecreated
	}
	s.Metadata = &t
	return nil
}

// Scan visits the records of spans, until each is done or its node has reached scanBytesMax. It
// calls visit concurrently for the spans on different nodes.
//
// If wait is not 0, each node waits that long for a record. The first node that has one ends the
// scan, which leaves the spans of the others as they are.
func (s *Scanner) Scan(ctx context.Context, spans []*recordclient.Span, wait time.Duration, visit recordclient.Visitor) {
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
func (s *Scanner) ByLeader(spans []*recordclient.Span) map[*Node][]*recordclient.Span {
	led := make(map[*Node][]*recordclient.Span)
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
	ctx context.Context, t *recordclient.Topic, spans []*recordclient.Span, wait time.Duration, visit recordclient.Visitor,
) (advanced bool) {
	for ; n.HasRoom(); wait = 0 {
		spans = slices.DeleteFunc(spans, (*recordclient.Span).Done)
		if len(spans) == 0 {
			break
		}

		moved, err := n.Fetch(ctx, t, spans, wait, visit)
		if err != nil && !errors.Is(context.Cause(ctx), errOvertaken) {
			for _, sp := range slices.DeleteFunc(spans, (*recordclient.Span).Done) {
				sp.Err = err
			}
		}
		advanced = advanced || moved

		stuck := !moved && !slices.ContainsFunc(spans, (*recordclient.Span).Done)
		if err != nil || stuck {
			break
		}
	}
	return advanced
}

// Fetch sends one request, and reports whether a span has advanced.
func (n *Node) Fetch(
	ctx context.Context, t *recordclient.Topic, spans []*recordclient.Span, wait time.Duration, visit recordclient.Visitor,
) (moved bool, err error) {
	fetch := n.plan(t, spans, wait)
	req := fetch.Request()
	req.Version = fetchVersion
	response, f, err := n.roundTrip(ctx, req, wait)
	defer f.release()

	resp, _ := response.(*kmsg.FetchResponse)
	if err := fetch.Complete(resp, err); err != nil {
		return false, err
	}
	n.Throttled = time.Duration(resp.ThrottleMillis) * time.Millisecond

	n.decompressor = decompressor{memory: n.memory, sweeping: n.wide}
	defer n.decompressor.release()
	for i, sp := range spans {
		read := &fetch.Reads[i]
		sp.Err = read.Err
		if sp.Err != nil {
			continue
		}
		if !sp.Fixed { // a new leader's offsets can be behind for a moment
			sp.Until = min(sp.Until, read.Response.HighWatermark)
			if !n.uncommitted {
				sp.Until = min(sp.Until, read.Response.LastStableOffset)
			}
		}

		err = n.visitBatches(ctx, &n.decompressor, sp, read.Response, visit)
		moved = moved || sp.Next > int64(read.Offset)
		if err != nil {
			return moved, err
		}
	}
	return moved, nil
}

func (n *Node) plan(t *recordclient.Topic, spans []*recordclient.Span, wait time.Duration) *recordclient.Fetch {
	partitionBytes := max(recordclient.FetchBytes/len(spans), partitionBytesMin)
	if n.wide {
		partitionBytes = recordclient.FetchBytes
	}

	fetch := &recordclient.Fetch{BytesMax: recordclient.FetchBytes, Wait: wait, Committed: !n.uncommitted}
	for _, sp := range spans {
		fetch.Reads = append(fetch.Reads, sp.NextRead(t, partitionBytes))
	}
	return fetch
}

// visitBatches advances sp through the batches of a response. The error is errBusy.
func (n *Node) visitBatches(ctx context.Context, d *decompressor, sp *recordclient.Span, r recordclient.Response, visit recordclient.Visitor) error {
	for b, err := range r.Batches(batch.Offset(sp.Next)) {
		if sp.Done() || !n.HasRoom() {
			break
		}
		sp.Err = err
		if err != nil {
			break
		}

		var plain []byte
		if b.Visible() {
			plain, err = d.records(ctx, b.Bytes, b.Header)
		}
		switch {
		case errors.Is(err, errBusy):
			return err
		case errors.Is(err, record.ErrTooLarge):
			n.scanned = scanBytesMax
		}

		sp.VisitBatch(&b, plain, err, visit)
		n.scanned += max(b.Size, len(plain))
	}
	return nil
}
