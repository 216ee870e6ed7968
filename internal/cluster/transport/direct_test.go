package transport

import (
	"bytes"
	"net"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// A connection without a writer goroutine sends until its socket is full. The writer then sends the
// rest of the last frame ahead of everything else.
func TestDirectWritesNeverWaitAndKeepTheOrder(t *testing.T) {
	l := ostest.Listen(t)
	local, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer local.Close()
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()
	if secure := defaultTLS(); secure != nil {
		local, far = handshakeTLS(t, secure, local, far)
	}
	c := newConnection(&peer{t: &Transport{ticks: new(atomic.Int64)}}, local, newFrameReader(local, kib), data, true, remote{}, moment{})
	payload, sent := bytes.Repeat([]byte{7}, 30_000), uint64(0)
	next := func() item {
		sent++
		return messageItem(1, &pb.Message{Type: pb.MsgApp.Enum(), Index: new(sent), Entries: []*pb.Entry{{Data: payload}}})
	}
	declined := func(why string) {
		t.Helper()
		i := next()
		if c.writeDirectly(&i) {
			t.Fatalf("direct write %s", why)
		}
		c.queue.push(i)
	}

	c.outbox.wroteAt = time.Now().Add(time.Hour)
	declined("right after a write")
	c.outbox.wroteAt = time.Time{}
	declined("ahead of the queue")
	c.flush()
	for !c.hasUnsent() {
		c.outbox.wroteAt = time.Time{}
		if i := next(); !c.writeDirectly(&i) {
			t.Fatalf("message %d: an idle connection declined a direct write", sent)
		}
	}
	c.outbox.wroteAt = time.Time{}
	declined("within a frame")

	go func() {
		for c.flush() {
		}
		local.Close()
	}()
	in := newFrameReader(far, readAhead)
	in.expect = dataIn
	for want := uint64(1); want <= sent; want++ {
		f, err := in.next()
		if err != nil {
			t.Fatalf("message %d of %d: %v", want, sent, err)
		}
		if m, err := parseMessage(f.head, f.payload); err != nil || m.message.GetIndex() != want || !bytes.Equal(f.payload, payload) {
			t.Fatalf("message %d: got %v, %v", want, m, err)
		}
	}
	if written, read := c.delivery.written.Load(), in.meter.bytes.Load(); written != read {
		t.Fatalf("%d bytes counted for receipts, %d arrived", written, read)
	}
}
