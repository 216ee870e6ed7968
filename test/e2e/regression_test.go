package e2e

import (
	"cmp"
	"fmt"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Each test in regression_*_test.go starts from a bug publicly reported against a similar system
// and checks the whole class of that bug: every window position, every kill point and every client
// named. Multi-node reports are covered here as far as one node allows.

const (
	codeNotLeader         = 6
	codeTimedOut          = 7
	codeNotEnoughReplicas = 19
	codeStorage           = 56
)

// expectedLog is a partition and the record values that it must hold, by offset.
type expectedLog struct {
	topic     rawclient.Topic
	partition int32
	records   [][]byte
}

func (l *expectedLog) next() batch.Offset { return batch.Offset(len(l.records)) }

// mustHold checks the partition's log start offset and its records from there on.
func (l *expectedLog) mustHold(t *testing.T, c *rawclient.Client, start batch.Offset) {
	t.Helper()
	if logStart, _, err := c.Offsets(l.topic, l.partition); err != nil || logStart != start {
		t.Fatalf("log start offset = %d, %v, want %d", logStart, err, start)
	}
	log, end, err := c.ReadLog(rawclient.FetchVersion, l.topic, l.partition)
	if err != nil {
		t.Fatal(err)
	}
	if end != l.next() {
		t.Errorf("high watermark = %d, want %d", end, l.next())
	}
	next := start
	for _, b := range log {
		for _, payload := range b.Records[max(0, start-b.BaseOffset):] {
			if next >= l.next() || string(payload) != string(l.records[next]) {
				t.Fatalf("offset %d holds unexpected value %.60q", next, payload)
			}
			next++
		}
	}
	if next != l.next() {
		t.Errorf("read up to offset %d, want %d", next, l.next())
	}
}

// producer is an idempotent producer on one partition. A batch's contents follow from its epoch,
// sequence and count, so a retry sends the same bytes.
type producer struct {
	t  *testing.T
	c  *rawclient.Client
	id batch.ProducerID
	*expectedLog

	produceVersion int16 // 0 for rawclient.ProduceVersion
}

// newProducerOn returns a new producer on partition 0 of a new topic.
func newProducerOn(t *testing.T, b *brokerproc.Broker) *producer {
	t.Helper()
	c := dial(t, b)
	return &producer{t: t, c: c, id: newProducerID(t, c), expectedLog: &expectedLog{topic: newTopic(t, c, 1)}}
}

// sibling returns a producer with a new ID on the same partition.
func (p *producer) sibling() *producer {
	p.t.Helper()
	return &producer{t: p.t, c: p.c, id: newProducerID(p.t, p.c), expectedLog: p.expectedLog, produceVersion: p.produceVersion}
}

func (p *producer) payloads(epoch batch.Epoch, sequence batch.Sequence, n int) [][]byte {
	return payloads(fmt.Sprintf("producer %d epoch %d sequence %d", p.id, epoch, sequence), n)
}

func (p *producer) bytes(epoch batch.Epoch, sequence batch.Sequence, n int) []byte {
	return rawclient.Idempotent(p.id, epoch, sequence, p.payloads(epoch, sequence, n)...).Bytes()
}

func (p *producer) request(raw []byte) *kmsg.ProduceRequest {
	return rawclient.ProduceRequest(cmp.Or(p.produceVersion, rawclient.ProduceVersion), p.topic, p.partition, raw)
}

func (p *producer) send(epoch batch.Epoch, sequence batch.Sequence, n int) rawclient.ProduceResult {
	p.t.Helper()
	return p.sendRaw(p.bytes(epoch, sequence, n))
}

func (p *producer) sendRaw(raw []byte) rawclient.ProduceResult {
	p.t.Helper()
	noError(p.t, p.c.Send(p.request(raw)))
	return p.responses(1)[0]
}

// expect sends a batch and checks the response. Only a topic with LogAppendTime reports an append
// time, so its stored batches need send.
func (p *producer) expect(what string, raw []byte, code int16, base batch.Offset) rawclient.ProduceResult {
	p.t.Helper()
	a := p.sendRaw(raw)
	if a.Code != code || a.Base != base || a.AppendTime != -1 {
		p.t.Fatalf("%s: got %+v, want code %d, offset %d and no append time", what, a, code, base)
	}
	return a
}

func describeBatch(kind string, epoch batch.Epoch, sequence batch.Sequence, n int) string {
	return fmt.Sprintf("%s batch of %d records with epoch %d and sequence %d", kind, n, epoch, sequence)
}

// store sends a batch that must be appended.
func (p *producer) store(epoch batch.Epoch, sequence batch.Sequence, n int) {
	p.t.Helper()
	p.expect(describeBatch("new", epoch, sequence, n), p.bytes(epoch, sequence, n), 0, p.next())
	p.markStored(epoch, sequence, n)
}

// markStored adds a batch to the expected log.
func (p *producer) markStored(epoch batch.Epoch, sequence batch.Sequence, n int) {
	p.records = append(p.records, p.payloads(epoch, sequence, n)...)
}

// retry resends a batch that must be deduplicated to offset base.
func (p *producer) retry(epoch batch.Epoch, sequence batch.Sequence, n int, base batch.Offset) {
	p.t.Helper()
	p.expect(describeBatch("retried", epoch, sequence, n), p.bytes(epoch, sequence, n), 0, base)
}

// rejected sends a batch that must fail with code.
func (p *producer) rejected(epoch batch.Epoch, sequence batch.Sequence, n int, code int16) {
	p.t.Helper()
	p.expect(describeBatch("invalid", epoch, sequence, n), p.bytes(epoch, sequence, n), code, noOffset)
}

// responses receives n produce responses.
func (p *producer) responses(n int) (all []rawclient.ProduceResult) {
	p.t.Helper()
	for range n {
		a, err := rawtest.ReceiveProduce(p.c)
		if err != nil {
			p.t.Fatal(err)
		}
		all = append(all, a)
	}
	return all
}

// codes returns the error codes of responses.
func codes(responses []rawclient.ProduceResult) (all []int16) {
	for _, a := range responses {
		all = append(all, a.Code)
	}
	return all
}

// restart stops a broker with a signal and starts a new one with the same configuration.
func restart(t *testing.T, b *brokerproc.Broker, sig syscall.Signal) *brokerproc.Broker {
	t.Helper()
	if err := b.Signal(sig); err != nil {
		t.Fatal(err)
	}
	if _, err := waitExit(t, b); err != nil {
		t.Fatal(err)
	}
	return ownBroker(t, b.Config())
}

// stopSignals are the signals for a clean stop and for a crash.
var stopSignals = []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL}
