// Package brokershim turns a real broker into a faulty one. The shim listens on a port of its own,
// advertises that port, and lets a test change, answer or swallow each request and response.
package brokershim

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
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
	t.Cleanup(func() { _ = upstream.Close() })
	s := &shim{t: t, broker: upstream, handle: handle}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addr = kafkatest.Listen(t, s.serve).Addr().(*net.TCPAddr)
	return s.addr.String()
}

// serve handles the requests of one connection.
func (s *shim) serve(conn net.Conn) {
	context.AfterFunc(s.t.Context(), func() { _ = conn.Close() })
	for call := range kafkatest.Calls(s.t, conn) {
		resp := s.respond(call.Request)
		if resp == nil {
			_, _ = io.Copy(io.Discard, conn)
			return
		}
		call.Respond(resp)
	}
}

func (s *shim) respond(req kmsg.Request) kmsg.Response {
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
		if kafkatest.HasHeaderTags(resp) {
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

// Answer returns a Handler that lets fill make up the response to each request of one type.
func Answer[Request kmsg.Request, Response kmsg.Response](fill func(Request, Response)) Handler {
	return On(func(req Request, _ Forward) kmsg.Response {
		resp := req.ResponseKind().(Response)
		fill(req, resp)
		return resp
	})
}

// Edit returns a Handler that lets change edit the broker's response to each request of one type.
func Edit[Request kmsg.Request, Response kmsg.Response](change func(Request, Response)) Handler {
	return On(func(req Request, forward Forward) kmsg.Response {
		resp := forward(req).(Response)
		change(req, resp)
		return resp
	})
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
	return Edit(func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
		for _, t := range resp.Topics {
			for i := range t.Partitions {
				change(&t.Partitions[i])
			}
		}
	})
}

// Chain returns a Handler in which outer forwards to inner.
func Chain(outer, inner Handler) Handler {
	return func(req kmsg.Request, forward Forward) kmsg.Response {
		return outer(req, func(req kmsg.Request) kmsg.Response { return inner(req, forward) })
	}
}
