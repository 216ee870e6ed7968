package wire

import (
	"encoding/binary"
	"errors"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// windowsTag is the tagged field with which DescribeProducers carries what it has no field for. In a request it is empty, and
// asks for it. In a partition of the answer it has, for each producer in the order of the answer, big-endian: idle milliseconds
// i64, count u8, and for each batch first sequence i32, last sequence i32, base offset i64. Clients that do not know it skip it
// (KIP-482). Kafka numbers its own from 0 upwards.
const windowsTag = 20301

// WindowMax is the most batches of a producer that a partition remembers.
const WindowMax = 5

// ProducerWindowBytes is the most that a ProducerWindow has on the wire.
const ProducerWindowBytes = 8 + 1 + WindowMax*windowBatchBytes

const windowBatchBytes = 4 + 4 + 8

// ProducerWindow is what a partition remembers of a producer beside what DescribeProducers says of it.
type ProducerWindow struct {
	// Idle is how long it has been silent by the partition's log time: up to a minute less than that.
	Idle time.Duration
	// Batches are the last ones that were stored, the oldest first: a retry of one of them is recognised.
	Batches []WindowBatch
}

// WindowBatch is a batch that a retry would be recognised by.
type WindowBatch struct {
	First, Last batch.Sequence // of its first and its last record
	Base        batch.Offset   // of its first record
}

// WantProducerWindows has the answer to a request carry the producers' windows, which only OnceMQ knows. A client that divides
// requests among brokers, as franz-go does, loses it on the way: the request has to be addressed to the leader.
func RequestProducerWindows(req *kmsg.DescribeProducersRequest) { req.UnknownTags.Set(windowsTag, nil) }

// WantsProducerWindows tells whether a request does.
func RequestsProducerWindows(req *kmsg.DescribeProducersRequest) bool {
	wants := false
	req.UnknownTags.Each(func(tag uint32, _ []byte) { wants = wants || tag == windowsTag })
	return wants
}

// AppendTo appends the window to those of the producers before it.
func (w *ProducerWindow) AppendTo(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(w.Idle.Milliseconds()))
	dst = append(dst, byte(len(w.Batches)))
	for _, b := range w.Batches {
		dst = binary.BigEndian.AppendUint32(dst, uint32(b.First))
		dst = binary.BigEndian.AppendUint32(dst, uint32(b.Last))
		dst = binary.BigEndian.AppendUint64(dst, uint64(b.Base))
	}
	return dst
}

// SetProducerWindows gives a partition of an answer the windows of its producers, as appended one after the other.
func SetProducerWindows(p *kmsg.DescribeProducersResponseTopicPartition, windows []byte) {
	p.UnknownTags.Set(windowsTag, windows)
}

var errWindows = errors.New("malformed windows of producers in a DescribeProducers answer")

// ProducerWindows returns the windows of the active producers of a partition, in their order; nil when the answer has none,
// since another broker than OnceMQ gave it or nobody asked for them.
func ProducerWindows(p *kmsg.DescribeProducersResponseTopicPartition) (windows []ProducerWindow, err error) {
	p.UnknownTags.Each(func(tag uint32, b []byte) {
		if tag == windowsTag {
			windows, err = parseWindows(b, len(p.ActiveProducers))
		}
	})
	return windows, err
}

func parseWindows(b []byte, producers int) ([]ProducerWindow, error) {
	windows := make([]ProducerWindow, producers)
	for i := range windows {
		if len(b) < 9 || len(b) < 9+int(b[8])*windowBatchBytes || b[8] > WindowMax {
			return nil, errWindows
		}
		idle := binary.BigEndian.Uint64(b)
		if idle > uint64(math.MaxInt64/time.Millisecond) {
			return nil, errWindows
		}
		windows[i].Idle = time.Duration(idle) * time.Millisecond
		windows[i].Batches = make([]WindowBatch, b[8])
		b = b[9:]
		for j := range windows[i].Batches {
			windows[i].Batches[j] = WindowBatch{
				First: batch.Sequence(binary.BigEndian.Uint32(b)),
				Last:  batch.Sequence(binary.BigEndian.Uint32(b[4:])),
				Base:  batch.Offset(binary.BigEndian.Uint64(b[8:])),
			}
			b = b[windowBatchBytes:]
		}
	}
	if len(b) > 0 {
		return nil, errWindows
	}
	return windows, nil
}
