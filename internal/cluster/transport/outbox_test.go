package transport

import (
	"bytes"
	"net"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/sys/eventloop"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// writerOn returns a dialed data connection whose writer runs on loop, and the reader of its other end.
func writerOn(t *testing.T, loop *eventloop.Loop) (*connection, *frameReader) {
	t.Helper()
	l := ostest.Listen(t)
	local, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	if secure := defaultTLS(); secure != nil {
		local, far = handshakeTLS(t, secure, local, far)
	}
	t.Cleanup(func() { local.Close(); far.Close() })

	transport := &Transport{config: Config{Loop: loop}, ticks: new(atomic.Int64)}
	in := newFrameReader(far, readAhead)
	in.expect = dataIn
	return newConnection(&peer{t: transport}, local, newFrameReader(local, kib), data, true, remote{}, moment{}), in
}

func TestFullSocketStopsOnlyItsOwnWriter(t *testing.T) {
	loop := new(eventloop.Loop)
	full, fullEnd := writerOn(t, loop)
	other, otherEnd := writerOn(t, loop)
	payload := bytes.Repeat([]byte{7}, 300_000)
	send := func(c *connection, index uint64) {
		m := &pb.Message{Type: pb.MsgApp.Enum(), Index: &index, Entries: []*pb.Entry{{Data: payload}}}
		if result := c.queue.push(messageItem(1, m)); result != queued {
			t.Fatalf("message %d: push = %v", index, result)
		}
	}
	receive := func(in *frameReader, index uint64) {
		f, err := in.next()
		if err != nil {
			t.Fatalf("message %d: %v", index, err)
		}
		if m, err := parseMessage(f.head, f.payload); err != nil || m.message.GetIndex() != index || !bytes.Equal(f.payload, payload) {
			t.Fatalf("message %d: got %v, %v", index, m, err)
		}
	}

	// The writer says when it has to wait. The watchdog is not needed for that.
	var waits atomic.Bool
	leave := full.socket.BeforeWait
	full.socket.BeforeWait = func() {
		leave()
		waits.Store(true)
	}
	var sent uint64
	for !waits.Load() {
		sent++
		send(full, sent)
		send(other, sent)
		receive(otherEnd, sent)
	}
	send(other, 0)
	receive(otherEnd, 0)

	// The rest follows in order, although no further message wakes the writer.
	for index := range sent {
		receive(fullEnd, index+1)
	}
	if written, read := full.delivery.written.Load(), fullEnd.meter.bytes.Load(); written != read {
		t.Fatalf("%d bytes counted for receipts, %d arrived", written, read)
	}
}
