// Package fakebroker replays scripted responses, to test that the chaos tests detect invalid ones.
package fakebroker

import (
	"encoding/binary"
	"io"
	"net"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// maxPending limits the requests that wait for a response.
const maxPending = 64

// Client returns a client that gets the given responses in order. requests receives the number of
// requests once the client is closed.
func Client(t *testing.T, responses ...kmsg.Response) (c *rawclient.Client, requests <-chan int) {
	ours, theirs := net.Pipe()
	t.Cleanup(func() { _ = ours.Close(); _ = theirs.Close() })
	frames, count := make(chan []byte, maxPending), make(chan int, 1)
	go func() { // read ahead, so that pipelined writes do not block
		defer close(frames)
		n := 0
		defer func() { count <- n }()
		for ; ; n++ {
			var size [4]byte
			if _, err := io.ReadFull(theirs, size[:]); err != nil {
				return
			}
			frame := make([]byte, binary.BigEndian.Uint32(size[:]))
			if _, err := io.ReadFull(theirs, frame); err != nil {
				return
			}
			frames <- frame
		}
	}()
	go func() {
		for _, resp := range responses {
			frame, ok := <-frames
			if !ok {
				return
			}
			if _, err := theirs.Write(encodeResponse(frame, resp)); err != nil {
				return
			}
		}
	}()
	return rawclient.New(ours, rawclient.Options{}), count
}

func encodeResponse(request []byte, resp kmsg.Response) []byte {
	resp.SetVersion(int16(binary.BigEndian.Uint16(request[2:])))
	frame := append([]byte{0, 0, 0, 0}, request[4:8]...)
	if resp.IsFlexible() {
		frame = append(frame, 0)
	}
	frame = resp.AppendTo(frame)
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
	return frame
}

// Produced returns a produce response for one partition.
func Produced(code int16, base int64) kmsg.Response {
	a := kmsg.NewPtrProduceResponse()
	topic, p := kmsg.NewProduceResponseTopic(), kmsg.NewProduceResponseTopicPartition()
	p.ErrorCode, p.BaseOffset = code, base
	topic.Partitions = append(topic.Partitions, p)
	a.Topics = append(a.Topics, topic)
	return a
}

// Fetched returns a fetch response for one partition.
func Fetched(logStart int64, code int16, highWatermark int64, records []byte) kmsg.Response {
	a := kmsg.NewPtrFetchResponse()
	topic, p := kmsg.NewFetchResponseTopic(), kmsg.NewFetchResponseTopicPartition()
	p.ErrorCode, p.HighWatermark, p.LogStartOffset, p.RecordBatches = code, highWatermark, logStart, records
	topic.Partitions = append(topic.Partitions, p)
	a.Topics = append(a.Topics, topic)
	return a
}

// Listed returns a ListOffsets response for one partition.
func Listed(offset int64) kmsg.Response {
	a := kmsg.NewPtrListOffsetsResponse()
	topic, p := kmsg.NewListOffsetsResponseTopic(), kmsg.NewListOffsetsResponseTopicPartition()
	p.Offset = offset
	topic.Partitions = append(topic.Partitions, p)
	a.Topics = append(a.Topics, topic)
	return a
}
