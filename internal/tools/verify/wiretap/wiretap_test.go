package wiretap

import (
	"encoding/binary"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// wire replaces the proxy. It feeds a Tap produce requests and responses for partition 0 of one
// topic.
type wire struct {
	t         *testing.T
	tap       *Tap
	version   int16
	formatter *kmsg.RequestFormatter
	sent      map[uint64][]int32 // correlation IDs in flight, by connection
	next      int32
}

var wireTopic = rawclient.Topic{Name: "t", ID: [16]byte{1, 2, 3}}

func newWire(t *testing.T, version int16) *wire {
	w := &wire{t: t, tap: New(), version: version, sent: make(map[uint64][]int32),
		formatter: kmsg.NewRequestFormatter(kmsg.FormatterClientID("client"))}
	w.tap.AddTopic(wireTopic)
	return w
}

// records returns a batch of producer 9, epoch 0, with sequence numbers 10n to 10n+9.
func records(n int, content string) []byte {
	values := make([][]byte, 10)
	for i := range values {
		values[i] = []byte(content)
	}
	return rawclient.Idempotent(9, 0, batch.Sequence(10*n), values...).Bytes()
}

func (w *wire) request(conn uint64, req kmsg.Request) {
	w.next++
	w.sent[conn] = append(w.sent[conn], w.next)
	w.tap.Request(conn, w.formatter.AppendRequest(nil, req, w.next))
}

func (w *wire) send(conn uint64, raw []byte) {
	w.request(conn, rawclient.ProduceRequest(w.version, wireTopic, 0, raw))
}

// respond responds to the oldest request on the connection.
func (w *wire) respond(conn uint64, code int16, base int64) {
	w.respondWith(conn, w.produced(0, code, base))
}

// exchange sends a batch, and responds to the oldest request on the connection.
func (w *wire) exchange(conn uint64, raw []byte, code int16, base int64) {
	w.send(conn, raw)
	w.respond(conn, code, base)
}

func (w *wire) produced(partition int32, code int16, base int64) *kmsg.ProduceResponse {
	a := kmsg.NewPtrProduceResponse()
	topic := kmsg.NewProduceResponseTopic()
	topic.Topic, topic.TopicID = wireTopic.Name, wireTopic.ID
	p := kmsg.NewProduceResponseTopicPartition()
	p.Partition, p.ErrorCode, p.BaseOffset = partition, code, base
	topic.Partitions = append(topic.Partitions, p)
	a.Topics = append(a.Topics, topic)
	return a
}

func (w *wire) respondWith(conn uint64, a kmsg.Response) {
	a.SetVersion(w.version)
	frame := binary.BigEndian.AppendUint32(make([]byte, 4), uint32(w.sent[conn][0]))
	w.sent[conn] = w.sent[conn][1:]
	if a.IsFlexible() {
		frame = append(frame, 0)
	}
	frame = a.AppendTo(frame)
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
	w.tap.Response(conn, frame)
}

// checkLog gives the Tap a log with these batches, at consecutive offsets from 0.
func (w *wire) checkLog(raws ...[]byte) {
	w.t.Helper()
	var all []byte
	next := batch.Offset(0)
	for _, raw := range raws {
		binary.BigEndian.PutUint64(raw, uint64(next))
		all = append(all, raw...)
		next += batch.Offset(binary.BigEndian.Uint32(raw[rawclient.FieldCount:]))
	}
	log, err := rawclient.ReadBatches(all)
	if err != nil {
		w.t.Fatal(err)
	}
	w.tap.CheckLog(wireTopic.Name, 0, log)
}

func epoch1(sequence batch.Sequence) []byte {
	return rawclient.Idempotent(9, 1, sequence, []byte("x")).Bytes()
}

// tapCase is traffic for the wiretap and part of the expected problem, or "" for none.
type tapCase struct {
	name string
	play func(w *wire)
	want string
}

// runTapCases runs each case with a non-flexible version, a flexible one and one with topic IDs.
func runTapCases(t *testing.T, tests []tapCase) {
	t.Helper()
	for _, test := range tests {
		for _, version := range []int16{8, 9, 13} {
			w := newWire(t, version)
			test.play(w)
			got := strings.Join(w.tap.problems, "\n")
			if (test.want == "") != (got == "") || !strings.Contains(got, test.want) {
				t.Errorf("%s, version %d: problems %q, want %q", test.name, version, got, test.want)
			}
		}
	}
}

func TestWiretapChecksProduceResponses(t *testing.T) {
	runTapCases(t, []tapCase{
		{"two batches, stored", func(w *wire) {
			w.send(1, records(0, "a"))
			w.exchange(1, records(1, "a"), 0, 0)
			w.respond(1, 0, 10)
			w.checkLog(records(0, "a"), records(1, "a"))
		}, ""},
		{"retry gets the original offset", func(w *wire) {
			w.exchange(1, records(0, "a"), 0, 5)
			w.exchange(2, records(0, "a"), 0, 5)
		}, ""},
		{"retry gets a different offset", func(w *wire) {
			w.exchange(1, records(0, "a"), 0, 5)
			w.exchange(2, records(0, "a"), 0, 15)
		}, "batch stored at 5, but its retry got 15"},
		{"retry with different content", func(w *wire) {
			w.send(1, records(0, "a"))
			w.send(2, records(0, "b"))
		}, "resent with different content"},
		{"retriable error", func(w *wire) {
			w.exchange(1, records(0, "a"), codeTimedOut, -1)
		}, ""},
		{"out of order, previous batch never arrived", func(w *wire) {
			w.exchange(1, records(1, "a"), codeOutOfOrder, -1)
		}, ""},
		{"out of order, previous batch acknowledged later on another connection", func(w *wire) {
			w.send(1, records(0, "a"))
			w.send(2, records(1, "a"))
			w.respond(1, 0, 0)
			w.respond(2, codeOutOfOrder, -1)
		}, ""},
		{"out of order, previous batch stored", func(w *wire) {
			w.exchange(1, records(0, "a"), 0, 0)
			w.exchange(2, records(1, "a"), codeOutOfOrder, -1)
		}, "rejected with code 45"},
		{"out of order, previous batch sent earlier on the same connection", func(w *wire) {
			w.send(1, records(0, "a"))
			w.exchange(1, records(1, "a"), 0, 0)
			w.respond(1, codeOutOfOrder, -1)
		}, "rejected with code 45"},
		{"out of order, the first batch", func(w *wire) {
			w.exchange(1, records(0, "a"), codeOutOfOrder, -1)
		}, "rejected with code 45"},
		{"out of order, the batch itself is stored", func(w *wire) {
			w.exchange(1, records(1, "a"), 0, 10)
			w.exchange(1, records(1, "a"), codeOutOfOrder, -1)
		}, "rejected with code 45 after 1 acknowledgments"},
		{"fenced", func(w *wire) {
			w.exchange(1, records(1, "a"), 47, -1)
		}, "rejected with code 47"},
	})
}

func TestWiretapChecksFrames(t *testing.T) {
	runTapCases(t, []tapCase{
		{"response without a request", func(w *wire) {
			w.sent[1] = []int32{1}
			w.respond(1, 0, 0)
		}, "without a request"},
		{"responses swapped", func(w *wire) {
			w.send(1, records(0, "a"))
			w.send(1, records(1, "a"))
			w.sent[1][0]++
			w.respond(1, 0, 0)
		}, "correlation ID 2, want 1"},
		{"response for another partition", func(w *wire) {
			w.send(1, records(0, "a"))
			w.respondWith(1, w.produced(1, 0, 0))
		}, "partition 1 was not requested"},
		{"response without partitions", func(w *wire) {
			w.send(1, records(0, "a"))
			w.respondWith(1, kmsg.NewPtrProduceResponse())
		}, "1 partitions have no response"},
		{"acks", func(w *wire) {
			req := rawclient.ProduceRequest(w.version, wireTopic, 0, records(0, "a"))
			req.Acks = 1
			w.request(1, req)
		}, "produce request with acks 1"},
		{"without idempotence", func(w *wire) {
			w.send(1, rawclient.Plain([]byte("a")).Bytes())
		}, "batch without a producer ID"},
		{"truncated request", func(w *wire) { w.tap.Request(1, make([]byte, 13)) }, "malformed request"},
		{"truncated response", func(w *wire) {
			w.send(1, records(0, "a"))
			w.tap.Response(1, make([]byte, 7))
		}, "response of 7 bytes"},
	})
}

func TestWiretapChecksLog(t *testing.T) {
	runTapCases(t, []tapCase{
		{"lost", func(w *wire) {
			w.exchange(1, records(0, "a"), 0, 0)
			w.checkLog()
		}, "acknowledged at offset 0 but not in the log"},
		{"unacknowledged and not stored", func(w *wire) {
			w.send(1, records(0, "a"))
			w.checkLog()
		}, ""},
		{"stored twice", func(w *wire) {
			w.send(1, records(0, "a"))
			w.checkLog(records(0, "a"), records(0, "a"))
		}, "offset 10: stored twice"},
		{"at another offset", func(w *wire) {
			w.exchange(1, records(0, "a"), 0, 10)
			w.checkLog(records(0, "a"))
		}, "offset 0: acknowledged at 10"},
		{"different content stored", func(w *wire) {
			w.send(1, records(0, "a"))
			w.checkLog(records(0, "b"))
		}, "content differs from the request"},
		{"batch that was never sent", func(w *wire) {
			w.checkLog(records(0, "a"))
		}, "never sent"},
		{"a gap", func(w *wire) {
			for n := range 3 {
				w.send(1, records(n, "a"))
			}
			w.checkLog(records(0, "a"), records(2, "a"))
		}, "want sequence 10"},
		{"first batch missing", func(w *wire) {
			w.send(1, records(1, "a"))
			w.checkLog(records(1, "a"))
		}, "invalid start of an epoch"},
		{"a new epoch", func(w *wire) {
			w.send(1, records(0, "a"))
			w.send(1, epoch1(0))
			w.checkLog(records(0, "a"), epoch1(0))
		}, ""},
		{"a new epoch not from 0", func(w *wire) {
			w.send(1, records(0, "a"))
			w.send(1, epoch1(10))
			w.checkLog(records(0, "a"), epoch1(10))
		}, "invalid start of an epoch"},
		{"epoch goes back", func(w *wire) {
			w.send(1, records(0, "a"))
			w.send(1, epoch1(0))
			w.checkLog(epoch1(0), records(0, "a"))
		}, "invalid start of an epoch"},
		{"response after the check", func(w *wire) {
			w.send(1, records(0, "a"))
			w.checkLog(records(0, "a"))
			w.respond(1, 0, 99)
		}, ""},
	})
}

func TestWiretapCountsTraffic(t *testing.T) {
	w := newWire(t, 9)
	w.send(1, records(0, "a"))
	w.exchange(1, records(1, "a"), 0, 0)
	w.send(2, records(0, "a"))
	w.send(2, records(1, "a"))
	w.send(3, records(3, "a"))
	w.respond(2, 0, 0)
	w.respond(2, codeTimedOut, -1)
	w.respond(3, codeOutOfOrder, -1)
	want := Traffic{Batches: 3, Resent: 2, ResentStored: 1, Deduplicated: 1, Early: 1, Retriable: 1}
	if got := w.tap.Traffic("client"); got != want {
		t.Errorf("traffic = %+v, want %+v", got, want)
	}
}

func TestOnlyAnotherOffsetContradicts(t *testing.T) {
	w := newWire(t, 9)
	for _, response := range []struct {
		code int16
		base int64
	}{{0, 5}, {0, -1}, {codeDuplicate, -1}, {0, 15}} {
		w.exchange(1, records(1, "a"), response.code, response.base)
	}
	want := Traffic{Batches: 1, Resent: 3, ResentStored: 3, Deduplicated: 2, Contradicted: 1, WithoutOffset: 1}
	if got := w.tap.Traffic("client"); got != want {
		t.Errorf("traffic = %+v, want %+v", got, want)
	}
	if got := w.tap.Contradictions(); len(got) != 1 || got[0] != (Contradiction{ProducerID: 9, Sequence: 10, Original: 5, Retry: 15}) {
		t.Errorf("contradictions = %+v, want sequence 10 at offsets 5 and 15", got)
	}
	if problems, count := w.tap.Problems(); count != 2 {
		t.Errorf("problems = %q, want one for each retry without an error code", problems)
	}
}

// DUPLICATE_SEQUENCE_NUMBER acknowledges a retry, which must then be in the log. It cannot be right
// for a first attempt.
func TestDuplicateSequenceAcknowledgesOnlyRetries(t *testing.T) {
	w := newWire(t, 9)
	for _, code := range []int16{codeTimedOut, codeDuplicate} {
		w.exchange(1, records(0, "a"), code, -1)
	}
	if problems, _ := w.tap.Problems(); len(problems) > 0 || w.tap.Traffic("client").Deduplicated != 1 {
		t.Errorf("problems = %q, traffic = %+v; want none and one deduplicated retry", problems, w.tap.Traffic("client"))
	}
	w.exchange(1, records(1, "b"), codeDuplicate, -1)
	w.checkLog()
	problems, _ := w.tap.Problems()
	if len(problems) != 2 || !strings.Contains(problems[0], "code 46") || !strings.Contains(problems[1], "not in the log") {
		t.Errorf("problems = %q, want the first attempt and the missing batch", problems)
	}
}
