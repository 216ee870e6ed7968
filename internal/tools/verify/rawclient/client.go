// Package rawclient is a minimal Kafka client for checking brokers: one connection, with requests
// and responses passed through unchanged.
//
// It allows what client libraries hide or forbid: a byte-identical retry, five requests in flight,
// a batch with one invalid field, half a frame. Client sends raw bytes, or kmsg types at exactly
// the version that the caller set, optionally pipelined. Batch builds valid uncompressed v2 record
// batches; a test can corrupt a field of the result and call Seal to fix the checksum.
//
//  1. Nothing is retried, reconnected, split, reordered or decompressed.
//  2. Every read and write has the deadline Options.Timeout.
//  3. Every response is checked against Options.MaxFrameBytes before it is allocated.
//  4. Batches are decoded by this package's own code, so that a bug in the broker's parser cannot
//     mask itself.
//
// Data flow: Batch.Bytes -> ProduceRequest.Records -> Send -> connection -> Receive ->
// FetchResponse -> ReadBatches.
package rawclient

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const apiVersionsKey = 18

// Options configure a Client. Zero values select the defaults.
type Options struct {
	// ClientID is sent in each request. Default "rawkafka".
	ClientID string
	// Timeout limits the dial and each write and read. Default 10 s.
	Timeout time.Duration
	// MaxFrameBytes limits a response, in bytes after the length field. Default 128 MiB.
	MaxFrameBytes int
}

func (o Options) withDefaults() Options {
	if o.ClientID == "" {
		o.ClientID = "rawkafka"
	}
	if o.Timeout == 0 {
		o.Timeout = 10 * time.Second
	}
	if o.MaxFrameBytes == 0 {
		o.MaxFrameBytes = 128 << 20
	}
	return o
}

// Client is one connection. One goroutine at a time may use the Send methods, and another the
// Receive methods. Responses arrive in request order.
type Client struct {
	conn        net.Conn
	reader      *bufio.Reader
	opt         Options
	formatter   *kmsg.RequestFormatter
	correlation int32
	pending     chan pending
}

// maxPending limits the requests in flight.
const maxPending = 1024

type pending struct {
	correlation int32
	resp        kmsg.Response
}

// ErrTooManyPending is returned by Send when too many requests are in flight.
var ErrTooManyPending = errors.New("too many requests in flight")

// Dial connects to a broker at HOST:PORT.
func Dial(addr string, opt Options) (*Client, error) {
	opt = opt.withDefaults()
	conn, err := net.DialTimeout("tcp", addr, opt.Timeout)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", addr, err)
	}
	return New(conn, opt), nil
}

// New returns a Client that takes ownership of conn.
func New(conn net.Conn, opt Options) *Client {
	opt = opt.withDefaults()
	return &Client{
		conn:      conn,
		reader:    bufio.NewReaderSize(conn, 64<<10),
		opt:       opt,
		formatter: kmsg.NewRequestFormatter(kmsg.FormatterClientID(opt.ClientID)),
		pending:   make(chan pending, maxPending),
	}
}

// Close closes the connection immediately. Requests and responses in flight are lost.
func (c *Client) Close() error { return c.conn.Close() }

// Send writes one request at the version set in it, without waiting for the response.
func (c *Client) Send(req kmsg.Request) error { return c.SendAll(req) }

// SendAll sends several requests in one write, so that the broker may get them in one read.
func (c *Client) SendAll(reqs ...kmsg.Request) error {
	var frames []byte
	for _, req := range reqs {
		frame, correlation := c.Frame(req)
		frames = append(frames, frame...)
		resp := req.ResponseKind()
		resp.SetVersion(req.GetVersion())
		select {
		case c.pending <- pending{correlation: correlation, resp: resp}:
		default:
			return ErrTooManyPending
		}
	}
	return c.SendRaw(frames)
}

// Frame encodes a request with its length field and the next correlation ID.
func (c *Client) Frame(req kmsg.Request) (frame []byte, correlation int32) {
	c.correlation++
	return c.formatter.AppendRequest(nil, req, c.correlation), c.correlation
}

// SendRaw writes b unchanged.
func (c *Client) SendRaw(b []byte) error {
	if err := c.conn.SetWriteDeadline(time.Now().Add(c.opt.Timeout)); err != nil {
		return fmt.Errorf("set write deadline: %w", err)
	}
	if _, err := c.conn.Write(b); err != nil {
		return fmt.Errorf("send %d bytes: %w", len(b), err)
	}
	return nil
}

// Receive reads the response to the oldest request in flight.
func (c *Client) Receive() (kmsg.Response, error) {
	var p pending
	select {
	case p = <-c.pending:
	default:
		return nil, errors.New("receive: no request in flight")
	}
	frame, err := c.ReceiveFrame()
	if err != nil {
		return nil, fmt.Errorf("receive response for API key %d version %d: %w", p.resp.Key(), p.resp.GetVersion(), err)
	}
	body, err := c.body(frame, p)
	if err != nil {
		return nil, err
	}
	if err := p.resp.ReadFrom(body); err != nil {
		return nil, fmt.Errorf("decode response for API key %d version %d (%d bytes): %w",
			p.resp.Key(), p.resp.GetVersion(), len(frame), err)
	}
	return p.resp, nil
}

// body strips the response header. Flexible responses have tagged fields in it, except for
// ApiVersions (KIP-511).
func (c *Client) body(frame []byte, p pending) ([]byte, error) {
	if len(frame) < 4 {
		return nil, fmt.Errorf("decode response for API key %d: no correlation ID in %d bytes", p.resp.Key(), len(frame))
	}
	if got := int32(binary.BigEndian.Uint32(frame)); got != p.correlation {
		return nil, fmt.Errorf("decode response for API key %d: correlation ID %d, want %d", p.resp.Key(), got, p.correlation)
	}
	body := frame[4:]
	if !p.resp.IsFlexible() || p.resp.Key() == apiVersionsKey {
		return body, nil
	}
	if len(body) < 1 || body[0] != 0 {
		return nil, fmt.Errorf("decode response for API key %d: unexpected tagged fields in the header", p.resp.Key())
	}
	return body[1:], nil
}

// ReceiveFrame reads one frame and returns the bytes after its length field. It is for responses to
// SendRaw and does not affect the queue of requests in flight.
func (c *Client) ReceiveFrame() ([]byte, error) {
	if err := c.limitRead(); err != nil {
		return nil, err
	}
	var head [4]byte
	if _, err := io.ReadFull(c.reader, head[:]); err != nil {
		return nil, fmt.Errorf("read frame length: %w", err)
	}
	size := int32(binary.BigEndian.Uint32(head[:]))
	if size < 0 || int(size) > c.opt.MaxFrameBytes {
		return nil, fmt.Errorf("read frame: length %d is outside 0 to %d", size, c.opt.MaxFrameBytes)
	}
	frame := make([]byte, size)
	if _, err := io.ReadFull(c.reader, frame); err != nil {
		return nil, fmt.Errorf("read frame of %d bytes: %w", size, err)
	}
	return frame, nil
}

// limitRead sets the deadline of the next read. A net.Pipe takes none once its other end is closed,
// which the read then reports as a socket would.
func (c *Client) limitRead() error {
	if err := c.conn.SetReadDeadline(time.Now().Add(c.opt.Timeout)); err != nil && !errors.Is(err, io.ErrClosedPipe) {
		return fmt.Errorf("set read deadline: %w", err)
	}
	return nil
}

// AwaitClose waits for the broker to close the connection. It fails on timeout or if data arrives.
func (c *Client) AwaitClose() error {
	if err := c.limitRead(); err != nil {
		return err
	}
	b, err := c.reader.ReadByte()
	var timeout net.Error
	switch {
	case err == nil:
		return fmt.Errorf("wait for the broker to close: received byte %#02x and %d more",
			b, c.reader.Buffered())
	case errors.As(err, &timeout) && timeout.Timeout():
		return fmt.Errorf("wait for the broker to close: still open after %v", c.opt.Timeout)
	}
	return nil // end of stream, or reset
}

// Roundtrip sends a request at the version set in it and waits for the response. No other request
// may be in flight.
func Roundtrip[A kmsg.Response](c *Client, req kmsg.Request) (A, error) {
	var none A
	if err := c.Send(req); err != nil {
		return none, err
	}
	resp, err := c.Receive()
	if err != nil {
		return none, err
	}
	return resp.(A), nil
}
