//go:build linux

package main

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"syscall"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/sys/rawsock"
)

// versions are the APIs that a producer needs, up to the versions that name topics.
var versions = []kmsg.ApiVersionsResponseApiKey{
	{ApiKey: kmsg.Produce.Int16(), MaxVersion: 11},
	{ApiKey: kmsg.Metadata.Int16(), MaxVersion: 9},
	{ApiKey: kmsg.ApiVersions.Int16(), MaxVersion: 3},
	{ApiKey: kmsg.InitProducerID.Int16(), MaxVersion: 3},
}

type server struct {
	log        *writeAheadLog
	addr       *net.TCPAddr
	partitions int
}

// serve responds to all requests that have arrived on conn at once, when their batches are durable.
// It returns nil when the client disconnects.
func (s *server) serve(conn net.Conn) error {
	in, out := bufio.NewReaderSize(rawsock.NewReader(conn), 64<<10), rawsock.NewWriter(conn)
	var frame, responses []byte
	var last int64 // the number of the connection's latest batch
	for {
		var err error
		if frame, err = readFrame(in, frame); disconnected(err) {
			return nil
		} else if err != nil {
			return err
		}
		req, correlationID, err := parseRequest(frame)
		if err != nil {
			return err
		}
		resp, err := s.handle(req, &last)
		if err != nil {
			return err
		}
		if responses = appendResponse(responses, resp, correlationID); in.Buffered() > 0 {
			continue
		}
		if err := s.log.commit(last); err != nil {
			return err
		}
		if _, err := out.Write(responses); err != nil {
			return err
		}
		responses = responses[:0]
	}
}

func disconnected(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// readFrame reads a frame without its length field, into buf if it fits.
func readFrame(in io.Reader, buf []byte) ([]byte, error) {
	buf = slices.Grow(buf[:0], 4)[:4]
	if _, err := io.ReadFull(in, buf); err != nil {
		return nil, err
	}
	size := int(binary.BigEndian.Uint32(buf))
	if size > frameBytes {
		return nil, fmt.Errorf("request of %d bytes is larger than %d", size, frameBytes)
	}
	buf = slices.Grow(buf[:0], size)[:size]
	_, err := io.ReadFull(in, buf)
	return buf, err
}

func parseRequest(frame []byte) (req kmsg.Request, correlationID int32, err error) {
	r := kbin.Reader{Src: frame}
	key := r.Int16()
	if req = kmsg.RequestForKey(key); req == nil {
		return nil, 0, fmt.Errorf("unknown API key %d", key)
	}
	req.SetVersion(r.Int16())
	correlationID = r.Int32()
	r.UnsafeNullableString() // the client ID
	if req.IsFlexible() {
		kmsg.SkipTags(&r)
	}
	return req, correlationID, errors.Join(r.Complete(), req.ReadFrom(r.Src))
}

func appendResponse(b []byte, resp kmsg.Response, correlationID int32) []byte {
	start := len(b)
	b = kbin.AppendInt32(kbin.AppendInt32(b, 0), correlationID)
	if resp.IsFlexible() && resp.Key() != kmsg.ApiVersions.Int16() {
		b = append(b, 0) // no tags
	}
	b = resp.AppendTo(b)
	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start-4))
	return b
}

// handle returns the response to req, and sets last if it adds batches to the log.
func (s *server) handle(req kmsg.Request, last *int64) (kmsg.Response, error) {
	switch resp := req.ResponseKind().(type) {
	case *kmsg.ApiVersionsResponse:
		resp.ApiKeys = versions
		return resp, nil
	case *kmsg.InitProducerIDResponse:
		resp.ProducerID = 1 // nothing is deduplicated, so all producers can share it
		return resp, nil
	case *kmsg.MetadataResponse:
		s.describe(req.(*kmsg.MetadataRequest), resp)
		return resp, nil
	case *kmsg.ProduceResponse:
		return resp, s.produce(req.(*kmsg.ProduceRequest), resp, last)
	}
	return nil, fmt.Errorf("%s is not supported", kmsg.NameForKey(req.Key()))
}

func (s *server) describe(req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) {
	resp.Brokers = []kmsg.MetadataResponseBroker{{Host: s.addr.IP.String(), Port: int32(s.addr.Port)}}
	partitions := make([]kmsg.MetadataResponseTopicPartition, s.partitions)
	for i := range partitions {
		partitions[i] = kmsg.MetadataResponseTopicPartition{Partition: int32(i), Replicas: []int32{0}, ISR: []int32{0}}
	}
	for _, topic := range req.Topics {
		resp.Topics = append(resp.Topics, kmsg.MetadataResponseTopic{Topic: topic.Topic, Partitions: partitions})
	}
}

func (s *server) produce(req *kmsg.ProduceRequest, resp *kmsg.ProduceResponse, last *int64) (err error) {
	for _, topic := range req.Topics {
		results := make([]kmsg.ProduceResponseTopicPartition, len(topic.Partitions))
		for i, p := range topic.Partitions {
			if _, fault := batch.CheckProduce(p.Records); fault != batch.FaultNone {
				return fmt.Errorf("invalid batch: %v", fault)
			}
			if *last, err = s.log.add(p.Records); err != nil {
				return err
			}
			results[i].Default()
			results[i].Partition = p.Partition
		}
		resp.Topics = append(resp.Topics, kmsg.ProduceResponseTopic{Topic: topic.Topic, Partitions: results})
	}
	return nil
}
