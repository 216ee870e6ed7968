package producer

import (
	"crypto/tls"
	"net"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// scriptedBroker has every topic, with one partition, and lets the test answer each batch.
type scriptedBroker struct {
	listener net.Listener
	attempts chan attempt
	// While frozen is set, requests other than Produce get no response and are sent to ignored.
	frozen  atomic.Bool
	ignored chan ignoredCall
	// producerIDs counts the producer IDs that it has issued.
	producerIDs atomic.Int64
	// logins counts the logins, each of which expires at once. They fail while refusing is set.
	logins   atomic.Int32
	refusing atomic.Bool
	// keyed, if set, describes the topics further, and makes produce requests use topic IDs.
	keyed atomic.Pointer[keyedTopic]
}

// ignoredCall is a request that a frozen broker has not responded to.
type ignoredCall struct {
	kmsg.Request
	respond func()
}

// attempt is a batch that waits for the test's response.
type attempt struct {
	kmsg.RecordBatch
	conn      net.Conn
	partition int32
	respond   func(*kerr.Error) // nil stores the batch at its first sequence
	storeAt   func(base int64)
}

func startScripted(t *testing.T) *scriptedBroker { return startScriptedTLS(t, nil) }

func startScriptedTLS(t *testing.T, config *tls.Config) *scriptedBroker {
	t.Helper()
	b := &scriptedBroker{attempts: make(chan attempt, 100), ignored: make(chan ignoredCall, 100)}
	b.listener = kafkatest.Listen(t, func(conn net.Conn) {
		if config != nil {
			conn = tls.Server(conn, config)
		}
		b.serve(t, conn) // until the producer's cleanup closes the connection
	})
	return b
}

func (b *scriptedBroker) addr() string { return b.listener.Addr().String() }

func (b *scriptedBroker) serve(t *testing.T, conn net.Conn) {
	for call := range kafkatest.Calls(t, conn) {
		request, response := call.Request, call.Request.ResponseKind()
		write := func() { call.Respond(response) }
		if produce, ok := request.(*kmsg.ProduceRequest); ok {
			if len(produce.Topics) == 0 { // its batches have failed before the write
				write()
			} else {
				b.queue(conn, produce.Topics[0], response.(*kmsg.ProduceResponse), write)
			}
			continue
		}
		b.fill(conn, request, response)
		if topic := b.keyed.Load(); topic != nil {
			topic.fill(request, response)
		}
		if b.frozen.Load() {
			b.ignored <- ignoredCall{Request: request, respond: write}
		} else {
			write()
		}
	}
}

func (b *scriptedBroker) queue(conn net.Conn, topic kmsg.ProduceRequestTopic, response *kmsg.ProduceResponse, write func()) {
	a := attempt{conn: conn, partition: topic.Partitions[0].Partition}
	_ = a.ReadFrom(topic.Partitions[0].Records)
	answer := func(code int16, base int64) {
		partition := kmsg.NewProduceResponseTopicPartition()
		partition.Partition, partition.ErrorCode, partition.BaseOffset = a.partition, code, base
		partition.LogStartOffset = 1 << 40 // retention has deleted every acknowledged record
		response.Topics = []kmsg.ProduceResponseTopic{{Topic: topic.Topic, TopicID: topic.TopicID, Partitions: []kmsg.ProduceResponseTopicPartition{partition}}}
		write()
	}
	a.storeAt = func(base int64) { answer(0, base) }
	a.respond = func(err *kerr.Error) {
		if err != nil {
			answer(err.Code, -1)
			return
		}
		answer(0, int64(a.FirstSequence))
	}
	b.attempts <- a
}

func (b *scriptedBroker) fill(conn net.Conn, request kmsg.Request, response kmsg.Response) {
	switch response := response.(type) {
	case *kmsg.ApiVersionsResponse:
		for key, version := range map[kmsg.Key]int16{
			kmsg.Produce: 11, kmsg.Metadata: 9, kmsg.InitProducerID: 4, kmsg.DescribeConfigs: 4, kmsg.ApiVersions: 3, kmsg.SASLHandshake: 1, kmsg.SASLAuthenticate: 2,
		} {
			response.ApiKeys = append(response.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MaxVersion: version})
		}
	case *kmsg.SASLAuthenticateResponse:
		b.logins.Add(1)
		if response.SessionLifetimeMillis = 1; b.refusing.Load() {
			response.ErrorCode = kerr.SaslAuthenticationFailed.Code
		}
	case *kmsg.InitProducerIDResponse:
		response.ProducerID, response.ProducerEpoch = b.producerIDs.Add(1), 0
	case *kmsg.MetadataResponse:
		response.Brokers = []kmsg.MetadataResponseBroker{{Host: "127.0.0.1", Port: int32(conn.LocalAddr().(*net.TCPAddr).Port)}}
		for _, topic := range request.(*kmsg.MetadataRequest).Topics {
			response.Topics = append(response.Topics, kmsg.MetadataResponseTopic{Topic: topic.Topic, Partitions: make([]kmsg.MetadataResponseTopicPartition, 1)})
		}
	}
}
