package transport

import (
	"encoding/binary"
	"errors"
	"io"
	"sync/atomic"
)

const (
	// notifyReceipt is the notification kind that the transport keeps for itself. Its body is the
	// number of bytes, as u64, that the sender has read from the recipient's data connection since
	// the handshake.
	notifyReceipt = 10
	// receiptTicks is the interval between receipts: 1 s.
	receiptTicks = 10
	// stalledReceipts is how many receipts in a row may show that none of the outstanding bytes
	// arrived. Receipts are counted, not ticks, so that a frozen process is not taken for a stalled
	// connection.
	stalledReceipts = 5
	// receivingTicks is how long Receiving holds after the last byte: 1 s.
	receivingTicks = 10
)

var errDataStalled = errors.New("peer received no data for 5 s")

// meteredReader counts the bytes that arrive on a connection, including parts of frames.
type meteredReader struct {
	io.Reader
	bytes atomic.Int64
}

func (r *meteredReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.bytes.Add(int64(n))
	return n, err
}

// delivery is the sender's view of how far a data connection has got.
type delivery struct {
	written atomic.Int64 // bytes since the handshake, including those of the running write
	// Guarded by peer.mu: the last receipt, and how many in a row have shown no progress.
	received int64
	stalled  int
}

// watchArrivals runs on every tick of an accepted data connection. It notes whether bytes have
// arrived, and sends the receipts. p.mu must be held.
func (c *connection) watchArrivals(now int64) {
	bytes := c.in.meter.bytes.Load()
	if bytes != c.arrived {
		c.arrived = bytes
		c.p.receivingUntil.Store(now + receivingTicks)
	}

	if now%receiptTicks == 0 {
		c.p.t.Notify(c.p.id, notifyReceipt, binary.BigEndian.AppendUint64(nil, uint64(bytes)))
	}
}

// receiveReceipt closes the dialed data connection if the peer is alive but has stopped getting its
// bytes. TCP would take minutes to give up, or to notice that the path works again. A receipt for
// the previous connection looks like progress, which only delays that by one receipt.
func (p *peer) receiveReceipt(body []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()

	c := p.attached[dialed][data]
	if c == nil || c.closed() || len(body) < 8 {
		return
	}

	d := &c.delivery
	received := int64(binary.BigEndian.Uint64(body))
	if received != d.received || received >= d.written.Load() {
		d.received = received
		d.stalled = 0
		if began := c.writing.Load(); began != 0 { // the write is slow, not blocked
			c.writing.CompareAndSwap(began, max(began, p.t.ticks.Load()))
		}
		return
	}
	d.stalled++
	if d.stalled == stalledReceipts {
		p.t.stalls.Add(1)
		p.t.log.warn("data connection to peer is stalled; reconnecting", "peer", p.id, "address", p.address())
		c.close(errDataStalled)
	}
}

// Receiving reports whether any bytes have arrived on a node's data connection within the last
// second. It implements raftgroup.LinkMonitor.
func (t *Transport) Receiving(node uint32) bool {
	p := t.peer(NodeID(node))
	return p != nil && t.ticks.Load() < p.receivingUntil.Load()
}

// StalledConnections returns how many data connections were replaced because they had stalled.
func (t *Transport) StalledConnections() int64 { return t.stalls.Load() }
