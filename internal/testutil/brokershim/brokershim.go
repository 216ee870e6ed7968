// Package brokershim turns a real broker into a faulty one. The shim listens on a port of its own,
// advertises that port, and lets a test change, answer or swallow each request and response.
package brokershim

import (
	"context"
	"encoding/binary"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Forward sends a request to the real broker and returns its response.
type Forward func(kmsg.Request) kmsg.Response

// Handler returns the response to a request, or nil to leave the connection hanging. Calls are
// serialized across all connections.
type Handler func(req kmsg.Request, forward Forward) kmsg.Response

// idleTimeout only ends hangs.
const idleTimeout = 10 * time.Minute

type shim struct {
	t      testing.TB
	addr   *net.TCPAddr
	mu     sync.Mutex
	broker *rawclient.Client
	handle Handler
}

// Start runs a shim in front of a single broker until the test ends, and returns its HOST:PORT.
func Start(t testing.TB, broker string, handle Handler) string {
	t.Helper()
	upstream, err := rawclient.Dial(broker, rawclient.Options{Timeout: idleTimeout})
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &shim{t: t, addr: listener.Addr().(*net.TCPAddr), broker: upstream, handle: handle}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			context.AfterFunc(t.Context(), func() { _ = conn.Close() })
			running.Go(func() { s.serve(rawclient.New(conn, rawclient.Options{Timeout: idleTimeout})) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		running.Wait()
		_ = upstream.Close()
	})
	return s.addr.String()
}

// serve handles the requests of one connection, which has the same framing in both directions.
func (s *shim) serve(client *rawclient.Client) {
	defer client.Close()
	for hanging := false; ; {
		frame, err := client.ReceiveFrame()
		if err != nil {
			return
		}
		if hanging {
			continue
		}
		resp := s.respond(frame)
		if hanging = resp == nil; hanging {
			continue
		}
		out := slices.Concat(make([]byte, 4), frame[4:8])
		if hasHeaderTags(resp) {
			out = append(out, 0)
		}
		out = resp.AppendTo(out)
		binary.BigEndian.PutUint32(out, uint32(len(out)-4))
		if client.SendRaw(out) != nil {
			return
		}
	}
}

func hasHeaderTags(resp kmsg.Response) bool {
	return resp.IsFlexible() && resp.Key() != int16(kmsg.ApiVersions)
}

func (s *shim) respond(frame []byte) kmsg.Response {
	req := kmsg.RequestForKey(int16(binary.BigEndian.Uint16(frame)))
	req.SetVersion(int16(binary.BigEndian.Uint16(frame[2:])))
	body := frame[10+max(0, int16(binary.BigEndian.Uint16(frame[8:]))):] // after the client ID
	if req.IsFlexible() {
		body = body[1:]
	}
	if err := req.ReadFrom(body); err != nil {
		s.t.Errorf("decode request with API key %d: %v", req.Key(), err)
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.handle(req, s.forward)
}

func (s *shim) forward(req kmsg.Request) kmsg.Response {
	resp := req.ResponseKind()
	frame, _ := s.broker.Frame(req)
	err := s.broker.SendRaw(frame)
	if err == nil {
		frame, err = s.broker.ReceiveFrame()
	}
	if err == nil {
		body := frame[4:]
		if hasHeaderTags(resp) {
			body = body[1:]
		}
		if req.Key() == int16(kmsg.ApiVersions) && int16(binary.BigEndian.Uint16(body)) == kerr.UnsupportedVersion.Code {
			resp.SetVersion(0)
		}
		err = resp.ReadFrom(body)
	}
	if err != nil {
		s.t.Errorf("forward request with API key %d: %v", req.Key(), err)
	}
	if metadata, ok := resp.(*kmsg.MetadataResponse); ok {
		for i := range metadata.Brokers {
			metadata.Brokers[i].Host, metadata.Brokers[i].Port = s.addr.IP.String(), int32(s.addr.Port)
		}
	}
	return resp
}

// On returns a Handler that passes requests of one type to handle, and forwards the others.
func On[Request kmsg.Request](handle func(Request, Forward) kmsg.Response) Handler {
	return func(req kmsg.Request, forward Forward) kmsg.Response {
		if typed, ok := req.(Request); ok {
			return handle(typed, forward)
		}
		return forward(req)
	}
}

// Result is the outcome of one batch.
type Result = kmsg.ProduceResponseTopicPartition

// OnBatch returns a Handler that passes each produced batch to handle, which may store any batches
// in the same partition.
func OnBatch(handle func(b rawclient.Batch, store func(rawclient.Batch) Result) Result) Handler {
	return On(func(req *kmsg.ProduceRequest, forward Forward) kmsg.Response {
		resp := req.ResponseKind().(*kmsg.ProduceResponse)
		for _, t := range req.Topics {
			topic := kmsg.ProduceResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
			for _, p := range t.Partitions {
				batches, err := rawclient.ReadBatches(p.Records)
				if err != nil {
					return nil
				}
				result := handle(batches[0], func(b rawclient.Batch) Result {
					one := rawclient.ProduceRequest(req.Version, rawclient.Topic{Name: t.Topic, ID: t.TopicID}, p.Partition, b.Bytes())
					return forward(one).(*kmsg.ProduceResponse).Topics[0].Partitions[0]
				})
				result.Partition = p.Partition
				topic.Partitions = append(topic.Partitions, result)
			}
			resp.Topics = append(resp.Topics, topic)
		}
		return resp
	})
}

// Respond returns a made-up Result.
func Respond(code int16, offset int64) Result {
	result := kmsg.NewProduceResponseTopicPartition()
	result.ErrorCode, result.BaseOffset = code, offset
	return result
}

// OnFetched returns a Handler that lets change edit each partition of a fetch response.
func OnFetched(change func(*kmsg.FetchResponseTopicPartition)) Handler {
	return On(func(req *kmsg.FetchRequest, forward Forward) kmsg.Response {
		resp := forward(req).(*kmsg.FetchResponse)
		for _, t := range resp.Topics {
			for i := range t.Partitions {
				change(&t.Partitions[i])
			}
		}
		return resp
	})
}

// Chain returns a Handler in which outer forwards to inner.
func Chain(outer, inner Handler) Handler {
	return func(req kmsg.Request, forward Forward) kmsg.Response {
		return outer(req, func(req kmsg.Request) kmsg.Response { return inner(req, forward) })
	}
}
