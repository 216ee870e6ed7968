package wire

import (
	"encoding/binary"
	"errors"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// windowsTag is a OnceMQ tagged field of DescribeProducers. In a request it is empty and asks for
// the producers' windows. In a response partition it holds, per producer in response order and
// big-endian: idle milliseconds i64, count u8, and per batch first sequence i32, last sequence i32,
// base offset i64. Other clients skip it (KIP-482), and Kafka numbers its own tags from 0.
const windowsTag = 20301

// WindowMax is the most batches that a partition keeps per producer.
const WindowMax = 5

// ProducerWindowBytes is the maximum encoded size of a ProducerWindow.
const ProducerWindowBytes = 8 + 1 + WindowMax*windowBatchBytes

const windowBatchBytes = 4 + 4 + 8

// ProducerWindow is the part of a producer's state that Kafka's DescribeProducers does not carry.
type ProducerWindow struct {
	// Idle is the log time since the producer's last batch. It may overstate the real time by up to
	// a minute.
	Idle time.Duration
	// Batches are the last stored batches, oldest first. Retries of these are deduplicated.
	Batches []WindowBatch
}

// WindowBatch is one batch of a ProducerWindow.
type WindowBatch struct {
	First, Last batch.Sequence // sequences of the first and last record
	Base        batch.Offset   // offset of the first record; -1 if all records were duplicates
}

// RequestProducerWindows makes req ask for producer windows, which only OnceMQ returns. The request
// must be sent directly to the leader: a client that shards requests across brokers, like franz-go,
// drops the tag.
func RequestProducerWindows(req *kmsg.DescribeProducersRequest) { req.UnknownTags.Set(windowsTag, nil) }

// RequestsProducerWindows reports whether req asks for producer windows.
func RequestsProducerWindows(req *kmsg.DescribeProducersRequest) bool {
	wants := false
	req.UnknownTags.Each(func(tag uint32, _ []byte) { wants = wants || tag == windowsTag })
	return wants
}

// AppendTo appends the encoded window to dst.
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

// SetProducerWindows attaches concatenated encoded windows to a response partition.
func SetProducerWindows(p *kmsg.DescribeProducersResponseTopicPartition, windows []byte) {
	p.UnknownTags.Set(windowsTag, windows)
}

var errWindows = errors.New("malformed producer windows in DescribeProducers response")

// ProducerWindows returns the windows of p.ActiveProducers, in order. It returns nil if they were
// not requested or the broker is not OnceMQ.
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
