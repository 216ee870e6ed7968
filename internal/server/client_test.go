package server

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// pipeListener is a listener whose connections are pipes in memory.
type pipeListener struct {
	Conns  chan net.Conn
	Closed chan struct{}
	once   sync.Once
}

func newPipeListener() *pipeListener {
	return &pipeListener{Conns: make(chan net.Conn), Closed: make(chan struct{})}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.Conns:
		return c, nil
	case <-l.Closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.Closed) })
	return nil
}

func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

func (l *pipeListener) Dial() net.Conn {
	here, there := net.Pipe()
	l.Conns <- there
	return here
}

// lines is a log handler that keeps what is worth a line.
type lines struct {
	mu   sync.Mutex
	kept []string
}

func (l *lines) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }
func (l *lines) WithAttrs([]slog.Attr) slog.Handler               { return l }
func (l *lines) WithGroup(string) slog.Handler                    { return l }

func (l *lines) Handle(_ context.Context, r slog.Record) error {
	line := r.Message
	r.Attrs(func(a slog.Attr) bool {
		line += fmt.Sprintf(" %s=%v", a.Key, a.Value)
		return true
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.kept = append(l.kept, line)
	return nil
}

func (l *lines) Lines() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append([]string(nil), l.kept...)
}

// harness is a server on a fake node.
type harness struct {
	t        testing.TB
	Node     *fakeNode
	Server   *Server
	Listener *pipeListener
	Log      *lines
	Cancel   context.CancelFunc
	Done     chan error
}

func start(t testing.TB, config Config, node *fakeNode) *harness {
	t.Helper()
	h := &harness{t: t, Node: node, Listener: newPipeListener(), Log: &lines{}, Done: make(chan error, 1)}
	var err error
	if h.Server, err = newServer(config, node, slog.New(h.Log)); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	h.Cancel = cancel
	go func() { h.Done <- h.Server.Serve(ctx, h.Listener) }()
	return h
}

// stop stops the server and wants it to have stopped in order.
func (h *harness) Stop() {
	h.t.Helper()
	h.Cancel()
	if err := <-h.Done; err != nil {
		h.t.Error(err)
	}
}

// client is a connection to the server. Sending does not wait: a pipe holds nothing, and the server may be writing.
type client struct {
	T             testing.TB
	Conn          net.Conn
	Raw           chan []byte
	once          sync.Once
	CorrelationID int32
	Sent          []kmsg.Request
}

func (h *harness) Client() *client {
	c := &client{T: h.t, Conn: h.Listener.Dial(), Raw: make(chan []byte, 1000)}
	go func() {
		for b := range c.Raw {
			c.Conn.Write(b) // fails when the server has closed the connection, which is seen when reading
		}
	}()
	return c
}

func (c *client) Close() {
	c.once.Do(func() {
		close(c.Raw)
		c.Conn.Close()
	})
}

// frameOf encodes a request.
func frameOf(req kmsg.Request, correlation int32) []byte {
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID("test")).AppendRequest(nil, req, correlation)
}

// send sends requests without waiting for answers.
func (c *client) Send(reqs ...kmsg.Request) {
	c.T.Helper()
	for _, req := range reqs {
		c.CorrelationID++
		c.Sent = append(c.Sent, req)
		c.Raw <- frameOf(req, c.CorrelationID)
	}
}

// receive reads the answer to the oldest request without one. It checks that the response is whole and nothing more.
func (c *client) Receive() kmsg.Response {
	c.T.Helper()
	body, err := c.ReceiveFrame()
	if err != nil {
		c.T.Fatalf("receive: %v", err)
	}
	req := c.Sent[0]
	c.Sent = c.Sent[1:]
	want := c.CorrelationID - int32(len(c.Sent))
	if got := int32(binary.BigEndian.Uint32(body)); got != want {
		c.T.Fatalf("receive: correlation id %d, want %d", got, want)
	}
	body = body[4:]
	if key := wire.Key(req.Key()); key != wire.KeyApiVersions && key.Flexible(req.GetVersion()) {
		if body[0] != 0 {
			c.T.Fatal("response header has tags")
		}
		body = body[1:]
	}
	resp := req.ResponseKind()
	resp.SetVersion(req.GetVersion())
	if err := resp.ReadFrom(body); err != nil {
		c.T.Fatalf("decode %T v%d: %v", resp, resp.GetVersion(), err)
	}
	if again := resp.AppendTo(nil); !bytes.Equal(again, body) {
		c.T.Fatalf("%T v%d: response of %d bytes is not the %d bytes that it decodes to:\n%x\n%x", resp, resp.GetVersion(), len(body), len(again), body, again)
	}
	return resp
}

func (c *client) ReceiveFrame() ([]byte, error) {
	var length [4]byte
	if _, err := io.ReadFull(c.Conn, length[:]); err != nil {
		return nil, err
	}
	body := make([]byte, binary.BigEndian.Uint32(length[:]))
	_, err := io.ReadFull(c.Conn, body)
	return body, err
}

// ended wants the server to have closed the connection without a byte more.
func (c *client) WantClosed() {
	c.T.Helper()
	if n, err := c.Conn.Read(make([]byte, 1)); n > 0 || err != io.EOF {
		c.T.Fatalf("connection is not closed: %d bytes, %v", n, err)
	}
	c.Close()
}

// ask sends a request and returns its answer.
func ask[R kmsg.Response](c *client, req kmsg.Request) R {
	c.T.Helper()
	c.Send(req)
	return c.Receive().(R)
}

// logged wants exactly one line in the log, with all of words in it, and forgets it.
func (h *harness) WantLog(words ...string) {
	h.t.Helper()
	all := h.Log.Lines()
	if len(all) != 1 {
		h.t.Fatalf("%d lines in the log, want 1: %q", len(all), all)
	}
	for _, word := range words {
		if !strings.Contains(all[0], word) {
			h.t.Errorf("log line %q lacks %q", all[0], word)
		}
	}
	h.Log.mu.Lock()
	h.Log.kept = nil
	h.Log.mu.Unlock()
}

// quiet wants nothing in the log, but for batches that were refused.
func (h *harness) WantNoLog() {
	h.t.Helper()
	all := slices.DeleteFunc(h.Log.Lines(), func(line string) bool { return strings.HasPrefix(line, "batch refused") })
	if len(all) > 0 {
		h.t.Errorf("the log has %q", all)
	}
}

// produceOf makes a Produce request of one batch for each partition, from 0 on, of each topic.
func produceOf(version int16, acks int16, batches map[string][][]byte) *kmsg.ProduceRequest {
	req := kmsg.NewPtrProduceRequest()
	req.Version, req.Acks, req.TimeoutMillis = version, acks, 30_000
	for name, list := range batches {
		topic := kmsg.NewProduceRequestTopic()
		topic.Topic, topic.TopicID = name, topicID(name)
		for i, b := range list {
			p := kmsg.NewProduceRequestTopicPartition()
			p.Partition, p.Records = int32(i), b
			topic.Partitions = append(topic.Partitions, p)
		}
		req.Topics = append(req.Topics, topic)
	}
	return req
}

// one is a Produce request of one batch for partition 0 of topic "t".
func one(version, acks int16, b []byte) *kmsg.ProduceRequest {
	return produceOf(version, acks, map[string][][]byte{"t": {b}})
}
