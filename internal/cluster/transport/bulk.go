package transport

import (
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// bulkMax is the queue size from which bulk messages are dropped. Senders stay far below it by
// watching BulkBytes.
const bulkMax = 64 * mib

// bulkItem is a queued bulk message. It waits until after ordinary items have been taken.
type bulkItem struct {
	item
	after uint64
}

// SendBulk is Send for catch-up traffic. Its MsgApps take no space from those passed to Send, and
// delay them by at most one message per write. They are delivered in order, and after all MsgApps
// that were passed to Send before.
func (t *Transport) SendBulk(group seglog.GroupID, messages []*pb.Message) {
	for _, m := range messages {
		p := t.peer(NodeOf(replicaOf(m)))
		if p == nil || m.GetType() != pb.MsgApp {
			t.send(group, m)
			continue
		}
		if c := p.out[data].Load(); c == nil || !t.fits(group, m) || c.queue.pushBulk(messageItem(group, m)) != queued {
			p.dropped.Store(true)
		}
	}
}

// BulkBytes returns the bytes of the bulk messages and snapshots that are queued for a node.
func (t *Transport) BulkBytes(node uint32) int {
	p := t.peer(NodeID(node))
	if p == nil {
		return 0
	}
	c := p.out[data].Load()
	if c == nil {
		return 0
	}
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()
	return c.queue.bulkBytes + c.queue.snapshotBytes
}

func messageItem(group seglog.GroupID, m *pb.Message) item {
	head, payload := measure(m)
	return item{group: group, message: m, size: payload + head + itemBytes + entryCost*len(m.GetEntries())}
}

func (q *queue) pushBulk(i item) pushResult {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed:
		return queueClosed
	case q.bulkBytes >= bulkMax:
		return queueFull
	}
	q.bulk = append(q.bulk, bulkItem{i, q.taken + uint64(len(q.items))})
	q.bulkBytes += i.size
	q.signal()
	return queued
}

// takeBulk appends to batch up to chunkBytes of the bulk items that are due, or one larger item.
// The caller holds q.mu.
func (q *queue) takeBulk(batch []item) []item {
	n, bytes := 0, 0
	for ; n < len(q.bulk) && q.bulk[n].after <= q.taken && (n == 0 || bytes+q.bulk[n].size <= chunkBytes); n++ {
		batch = append(batch, q.bulk[n].item)
		bytes += q.bulk[n].size
	}
	clear(q.bulk[:n])
	q.bulkBytes -= bytes
	q.bulk = q.bulk[n:]
	if len(q.bulk) == 0 {
		q.bulk = nil
	}
	return batch
}
