package kafkatest

import (
	"encoding/binary"
	"iter"
	"net"
	"slices"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// Listen accepts connections on a loopback port, and calls serve for each on its own goroutine.
// The test's cleanup closes the listener and waits until all calls of serve have returned.
func Listen(t testing.TB, serve func(net.Conn)) net.Listener {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() { serve(conn) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		running.Wait()
	})
	return listener
}

// Call is a request that a scripted broker has received.
type Call struct {
	Request kmsg.Request
	Bytes   int // of the request's header and body

	conn          net.Conn
	correlationID []byte
}

// Calls yields the requests that arrive on conn, and closes conn when the loop ends. A request
// that cannot be decoded fails the test.
func Calls(t testing.TB, conn net.Conn) iter.Seq[Call] {
	return func(yield func(Call) bool) {
		defer conn.Close()
		for {
			frame, err := readFrame(conn)
			if err != nil {
				return
			}
			var req kmsg.Request = new(wire.AdminRequest)
			if key := int16(binary.BigEndian.Uint16(frame)); key != req.Key() {
				req = kmsg.RequestForKey(key)
			}
			req.SetVersion(int16(binary.BigEndian.Uint16(frame[2:])))
			clientIDBytes := max(0, int16(binary.BigEndian.Uint16(frame[8:])))
			body := frame[10+clientIDBytes:]
			if req.IsFlexible() {
				body = body[1:] // the header's empty list of tags
			}
			if err := req.ReadFrom(body); err != nil {
				t.Errorf("decode request with API key %d: %v", req.Key(), err)
				return
			}
			if !yield(Call{Request: req, Bytes: len(frame), conn: conn, correlationID: frame[4:8]}) {
				return
			}
		}
	}
}

// Respond sends resp in the version that resp has. Any goroutine may call it, also after later
// requests have arrived. It ignores a broken connection, because that ends Calls.
func (c Call) Respond(resp kmsg.Response) {
	frame := slices.Concat(make([]byte, 4), c.correlationID)
	if HasHeaderTags(resp) {
		frame = append(frame, 0)
	}
	frame = resp.AppendTo(frame)
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
	_, _ = c.conn.Write(frame)
}

// HasHeaderTags reports whether the header of resp ends with a list of tagged fields.
func HasHeaderTags(resp kmsg.Response) bool {
	return resp.IsFlexible() && resp.Key() != int16(kmsg.ApiVersions)
}
