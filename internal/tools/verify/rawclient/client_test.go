package rawclient

import (
	"encoding/binary"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// peer is the broker's end of a connection, driven by the test.
type peer struct {
	t    *testing.T
	conn net.Conn
}

func connect(t *testing.T, opt Options) (*Client, *peer) {
	ours, theirs := net.Pipe()
	c := New(ours, opt)
	t.Cleanup(func() { _ = c.Close(); _ = theirs.Close() })
	return c, &peer{t, theirs}
}

// request reads one frame and returns its API key, version, correlation ID and remaining bytes.
func (p *peer) request() (key, version int16, correlation int32, rest []byte) {
	var size [4]byte
	if _, err := io.ReadFull(p.conn, size[:]); err != nil {
		p.t.Errorf("peer: read length: %v", err)
		return
	}
	b := make([]byte, binary.BigEndian.Uint32(size[:]))
	if _, err := io.ReadFull(p.conn, b); err != nil {
		p.t.Errorf("peer: read frame: %v", err)
		return
	}
	return int16(binary.BigEndian.Uint16(b)), int16(binary.BigEndian.Uint16(b[2:])), int32(binary.BigEndian.Uint32(b[4:])), b[8:]
}

func (p *peer) respond(correlation int32, tags bool, body []byte) {
	b := binary.BigEndian.AppendUint32(nil, uint32(correlation))
	if tags {
		b = append(b, 0)
	}
	b = append(b, body...)
	if _, err := p.conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...)); err != nil {
		p.t.Errorf("peer: write: %v", err)
	}
}

// Key and version determine which of the three response header formats applies.
func TestResponseHeaders(t *testing.T) {
	tests := []struct {
		name    string
		req     kmsg.Request
		version int16
		tags    bool
	}{
		{name: "not flexible", req: kmsg.NewPtrInitProducerIDRequest(), version: 1, tags: false},
		{name: "flexible", req: kmsg.NewPtrInitProducerIDRequest(), version: 4, tags: true},
		{name: "ApiVersions, flexible with the old header", req: kmsg.NewPtrApiVersionsRequest(), version: 3, tags: false},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			c, p := connect(t, Options{})
			test.req.SetVersion(test.version)
			done := make(chan struct{})
			go func() {
				defer close(done)
				key, version, correlation, rest := p.request()
				if key != test.req.Key() || version != test.version {
					t.Errorf("unexpected key %d or version %d in the request", key, version)
				}
				const client = "\x00\x08rawkafka"
				if !strings.HasPrefix(string(rest), client) || test.req.IsFlexible() && rest[len(client)] != 0 {
					t.Errorf("unexpected rest of the request header: %q", rest)
				}
				resp := test.req.ResponseKind()
				p.respond(correlation, test.tags, resp.AppendTo(nil))
			}()
			got, err := Roundtrip[kmsg.Response](c, test.req)
			if err != nil || got.GetVersion() != test.version {
				t.Errorf("received %+v, %v", got, err)
			}
			<-done
		})
	}
}

func TestPipelinedResponsesArriveInOrder(t *testing.T) {
	c, p := connect(t, Options{})
	done := make(chan struct{})
	go func() {
		defer close(done)
		var ids []int32
		for range 5 {
			_, _, correlation, _ := p.request()
			ids = append(ids, correlation)
		}
		for i, correlation := range ids {
			resp := kmsg.NewPtrInitProducerIDResponse()
			resp.Version, resp.ProducerID = 4, int64(i)
			p.respond(correlation, true, resp.AppendTo(nil))
		}
	}()
	var reqs []kmsg.Request
	for range 5 {
		req := kmsg.NewPtrInitProducerIDRequest()
		req.Version = 4
		reqs = append(reqs, req)
	}
	if err := c.SendAll(reqs...); err != nil {
		t.Fatal(err)
	}
	for i := range int64(5) {
		got, err := c.Receive()
		if err != nil || got.(*kmsg.InitProducerIDResponse).ProducerID != i {
			t.Fatalf("response %d = %+v, %v", i, got, err)
		}
	}
	if _, err := c.Receive(); err == nil {
		t.Error("Receive succeeded without a request in flight")
	}
	<-done
}

func TestReceiveRejectsMalformedResponses(t *testing.T) {
	tests := []struct {
		name  string
		bytes string
		text  string
	}{
		{"wrong correlation ID", "\x00\x00\x00\x0a\x00\x00\x00\x63\x00\x00\x00\x00\x00\x00", "correlation ID 99, want 1"},
		{"no correlation ID", "\x00\x00\x00\x02\x00\x00", "no correlation ID"},
		{"tagged fields in the header", "\x00\x00\x00\x05\x00\x00\x00\x01\x01", "tagged fields"},
		{"no header", "\x00\x00\x00\x04\x00\x00\x00\x01", "tagged fields"},
		{"truncated body", "\x00\x00\x00\x06\x00\x00\x00\x01\x00\x00", "decode response"},
		{"too long", "\x00\x00\x10\x01", "length 4097"},
		{"negative", "\xff\xff\xff\xff", "length -1"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			c, p := connect(t, Options{MaxFrameBytes: 4096})
			go func() {
				p.request()
				_, _ = p.conn.Write([]byte(test.bytes))
			}()
			req := kmsg.NewPtrInitProducerIDRequest()
			req.Version = 4
			if _, err := Roundtrip[kmsg.Response](c, req); err == nil || !strings.Contains(err.Error(), test.text) {
				t.Errorf("error = %v, want it to contain %q", err, test.text)
			}
		})
	}
}

func TestAwaitClose(t *testing.T) {
	c, p := connect(t, Options{})
	go func() { _ = p.conn.Close() }()
	if err := c.AwaitClose(); err != nil {
		t.Error(err)
	}
	c, p = connect(t, Options{})
	go func() { _, _ = p.conn.Write([]byte("x")) }()
	if err := c.AwaitClose(); err == nil {
		t.Error("AwaitClose = nil after data arrived, want an error")
	}
	c, _ = connect(t, Options{Timeout: time.Millisecond})
	if err := c.AwaitClose(); err == nil || !strings.Contains(err.Error(), "still open") {
		t.Errorf("AwaitClose on an open connection = %v, want a timeout", err)
	}
}

func TestDeadlines(t *testing.T) {
	c, _ := connect(t, Options{Timeout: time.Millisecond})
	if err := c.SendRaw([]byte("unread")); err == nil {
		t.Error("write to a peer that does not read succeeded, want a timeout")
	}
	if _, err := c.ReceiveFrame(); err == nil {
		t.Error("read from a silent peer succeeded, want a timeout")
	}
}

func TestPendingRequestsAreLimited(t *testing.T) {
	c, p := connect(t, Options{})
	go func() { _, _ = io.Copy(io.Discard, p.conn) }()
	for i := range maxPending + 1 {
		req := kmsg.NewPtrInitProducerIDRequest()
		if err := c.Send(req); (err != nil) != (i == maxPending) {
			t.Fatalf("send %d: %v", i, err)
		}
	}
}
