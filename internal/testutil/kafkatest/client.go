// Package kafkatest is a Kafka client for unit tests: a connection to a server, builders
// for batches and requests, and formatters that reduce a response to one comparable line.
// Listen and Calls are the other side, on which tests of clients build scripted brokers.
//
// It does not import the server, so the server's internal tests can use it too.
package kafkatest

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// Client is a connection to a server. Sends are asynchronous, because a pipe has no buffer and the
// server may be writing. Methods fail the test on errors.
type Client struct {
	T             testing.TB
	Conn          net.Conn
	Raw           chan []byte
	once          sync.Once
	CorrelationID int32
	Sent          []kmsg.Request
}

// NewClient returns a client that owns conn.
func NewClient(t testing.TB, conn net.Conn) *Client {
	c := &Client{T: t, Conn: conn, Raw: make(chan []byte, 1000)}
	go func() {
		for b := range c.Raw {
			c.Conn.Write(b) // a closed connection is reported by the next read
		}
	}()
	return c
}

// Close closes the connection. It is idempotent.
func (c *Client) Close() {
	c.once.Do(func() {
		close(c.Raw)
		c.Conn.Close()
	})
}

// Frame encodes a request with its length and header.
func Frame(req kmsg.Request, correlation int32) []byte {
	frame := kmsg.NewRequestFormatter(kmsg.FormatterClientID("test")).AppendRequest(nil, req, correlation)
	if frame == nil {
		panic("kafkatest: the request has a string above 32,767 bytes; use Stretch")
	}
	return frame
}

// Send sends requests without waiting for responses.
func (c *Client) Send(reqs ...kmsg.Request) {
	c.T.Helper()
	for _, req := range reqs {
		c.CorrelationID++
		c.Sent = append(c.Sent, req)
		c.Raw <- Frame(req, c.CorrelationID)
	}
}

// Receive returns the response to the oldest pending request. It checks that the response
// re-encodes to exactly the bytes received.
func (c *Client) Receive() kmsg.Response {
	c.T.Helper()
	body, err := c.ReceiveFrame()
	if err != nil {
		c.T.Fatalf("receive: %v", err)
	}
	req := c.Sent[0]
	c.Sent = c.Sent[1:]
	want := c.CorrelationID - int32(len(c.Sent))
	if got := int32(binary.BigEndian.Uint32(body)); got != want {
		c.T.Fatalf("correlation ID = %d, want %d", got, want)
	}
	body = body[4:]
	if key := wire.Key(req.Key()); key != wire.KeyApiVersions && key.Flexible(req.GetVersion()) {
		if body[0] != 0 {
			c.T.Fatal("response header has tagged fields, want none")
		}
		body = body[1:]
	}
	resp := req.ResponseKind()
	resp.SetVersion(req.GetVersion())
	if err := resp.ReadFrom(body); err != nil {
		c.T.Fatalf("decode %T v%d: %v", resp, resp.GetVersion(), err)
	}
	if again := resp.AppendTo(nil); !bytes.Equal(again, body) {
		c.T.Fatalf("%T v%d: response of %d bytes re-encodes to %d different bytes:\n%x\n%x", resp, resp.GetVersion(), len(body), len(again), body, again)
	}
	return resp
}

// ReceiveFrame reads one response frame and returns it without its length.
func (c *Client) ReceiveFrame() ([]byte, error) { return readFrame(c.Conn) }

func readFrame(conn net.Conn) ([]byte, error) {
	var length [4]byte
	if _, err := io.ReadFull(conn, length[:]); err != nil {
		return nil, err
	}
	body := make([]byte, binary.BigEndian.Uint32(length[:]))
	_, err := io.ReadFull(conn, body)
	return body, err
}

// WantClosed checks that the server closes the connection without sending anything more.
func (c *Client) WantClosed() {
	c.T.Helper()
	if n, err := c.Conn.Read(make([]byte, 1)); n > 0 || err != io.EOF {
		c.T.Fatalf("read = %d bytes, %v; want EOF", n, err)
	}
	c.Close()
}

// Ask sends a request and returns its response, which must be of type R.
func Ask[R kmsg.Response](c *Client, req kmsg.Request) R {
	c.T.Helper()
	c.Send(req)
	return c.Receive().(R)
}

// RoundTrip is like Ask for a response of any type.
func RoundTrip(c *Client, req kmsg.Request) kmsg.Response {
	c.T.Helper()
	c.Send(req)
	return c.Receive()
}

// WantOpen checks that the server still responds on the connection.
func (c *Client) WantOpen() {
	c.T.Helper()
	Ask[*kmsg.MetadataResponse](c, Metadata(9))
}
