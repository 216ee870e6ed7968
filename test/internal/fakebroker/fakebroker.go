// Package fakebroker replays scripted responses, to test that the chaos tests detect invalid ones.
package fakebroker

import (
	"net"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// maxPending limits the requests that wait for a response.
const maxPending = 64

// Client returns a client that gets the given responses in order. requests receives the number of
// requests once the client is closed.
func Client(t *testing.T, responses ...kmsg.Response) (c *rawclient.Client, requests <-chan int) {
	ours, theirs := net.Pipe()
	t.Cleanup(func() { _ = ours.Close(); _ = theirs.Close() })
	calls, count := make(chan kafkatest.Call, maxPending), make(chan int, 1)
	go func() { // read ahead, so that pipelined writes do not block
		defer close(calls)
		n := 0
		for call := range kafkatest.Calls(t, theirs) {
			calls <- call
			n++
		}
		count <- n
	}()
	go func() {
		for _, resp := range responses {
			call, ok := <-calls
			if !ok {
				return
			}
			resp.SetVersion(call.Request.GetVersion())
			call.Respond(resp)
		}
	}()
	return rawclient.New(ours, rawclient.Options{}), count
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

// WantError requires an error that contains the text, or none if the text is empty.
func WantError(t *testing.T, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		t.Errorf("error = %v, want %q", err, text)
	}
}
