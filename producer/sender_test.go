package producer

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// requestsInFlight returns the number of Produce requests that have started and not ended.
func requestsInFlight(p *Producer) (count int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, n := range p.sender.nodes {
		count += len(n.requests)
	}
	return count
}

func sendTo(t *testing.T, p *Producer, r Record) <-chan error {
	result := make(chan error, 1)
	p.SendAsync(t.Context(), r, func(_ Metadata, err error) { result <- err })
	return result
}

// The limit holds for a broker, however many partitions have batches.
func TestRequestsInFlightAreLimited(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	p := open(t, b.addr(), eager+"max.in.flight.requests.per.connection=2")

	var attempts []attempt
	for _, name := range []string{"a", "b"} {
		sendTo(t, p, Record{Topic: name})
		attempts = append(attempts, <-b.attempts)
	}
	third := sendTo(t, p, Record{Topic: "c"})
	if count := requestsInFlight(p); count != 2 {
		t.Errorf("%d requests are in flight, want 2", count)
	}

	for _, a := range attempts {
		a.respond(nil)
	}
	(<-b.attempts).respond(nil)
	if err := <-third; err != nil {
		t.Error(err)
	}
}

func TestRequestTakesTheOldestBatchesThatFit(t *testing.T) {
	config := producerconfig.Default()
	config.RequestBytes = 2500

	var n node
	for _, number := range []uint64{3, 1, 2} {
		b := newBatch(newPartition(&topic{name: "t"}, 0), number, time.Time{})
		b.data = make([]byte, 1000)
		n.offer(b, number == 3)
	}
	if r := n.nextRequest(config); len(r.batches) != 2 || r.batches[0].number != 1 || r.batches[1].number != 2 {
		t.Errorf("the request has %d batches from number %d, want 1 and 2", len(r.batches), r.batches[0].number)
	}
}

func TestSequenceErrorFailsOnlyItsPartition(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	p := open(t, b.addr(), eager)

	failing := sendLater(t, p, "failing")
	rejected := <-b.attempts
	other := sendTo(t, p, Record{Topic: "other"})
	first := <-b.attempts

	rejected.respond(kerr.OutOfOrderSequenceNumber)
	first.respond(kerr.RequestTimedOut)
	wantOutcome(t, <-failing, ErrNotStored, kerr.OutOfOrderSequenceNumber)

	retry := <-b.attempts
	retry.respond(nil)
	if err := <-other; err != nil || retry.CRC != first.CRC {
		t.Errorf("the other topic's retry is %+v with the error %v, want the same batch as %+v", retry.RecordBatch, err, first.RecordBatch)
	}
	if next := storeOne(t, b, p); next.ProducerID == rejected.ProducerID || next.FirstSequence != 0 {
		t.Errorf("the next batch has producer ID %d and sequence %d, want a new ID and 0", next.ProducerID, next.FirstSequence)
	}
}

func TestNewerLeaderInAResponseEndsTheBackoff(t *testing.T) {
	for epoch, wantLeader := range map[int32]int32{4: 1, 5: 1, 6: 2} {
		r := newPartitionRun(t, 0)
		r.sender.backoff = func(int) time.Duration { return time.Hour }
		p := r.partition
		p.setLeader(1, 5)
		b := r.sender.add(p, new(encodableRecord), send{})
		r.sendNext()

		answer := kmsg.NewProduceResponseTopicPartition()
		answer.ErrorCode = kerr.NotLeaderForPartition.Code
		answer.CurrentLeader.LeaderID, answer.CurrentLeader.LeaderEpoch = 2, epoch
		r.sender.endAttempt(b, 1, newResponse(&answer))

		if p.leader != wantLeader || p.retryAt.IsZero() != (wantLeader == 2) {
			t.Errorf("hint with epoch %d: leader %d, retry at %v; want leader %d", epoch, p.leader, p.retryAt, wantLeader)
		}
	}
}

// One broker that lags behind the others must not fail any record.
func TestOutdatedMetadataChangesNothing(t *testing.T) {
	describe := func(leader, epoch int32, partitions int32) *kmsg.MetadataResponseTopic {
		metadata := new(kmsg.MetadataResponseTopic)
		for i := range partitions {
			metadata.Partitions = append(metadata.Partitions, kmsg.MetadataResponseTopicPartition{Partition: i, Leader: leader, LeaderEpoch: epoch})
		}
		return metadata
	}
	absent := &kmsg.MetadataResponseTopic{ErrorCode: kerr.UnknownTopicOrPartition.Code}
	known := newTopic("t", describe(2, 5, 3), 1000)

	for range 2 * absencesMax {
		if err := errors.Join(known.update(absent), known.update(describe(1, 4, 1))); err != nil {
			t.Fatal(err)
		}
	}
	if len(known.partitions) != 3 || known.partitions[0].leader != 2 {
		t.Errorf("%d partitions and leader %d, want 3 and 2", len(known.partitions), known.partitions[0].leader)
	}

	for i := 1; i <= absencesMax; i++ {
		if err := known.update(absent); errors.Is(err, kerr.UnknownTopicID) != (i == absencesMax) {
			t.Errorf("absence %d: error = %v", i, err)
		}
	}
}

func TestRecordsWithoutKeyAvoidPartitionsThatAreBehind(t *testing.T) {
	known := &topic{}
	for i := range int32(3) {
		known.partitions = append(known.partitions, newPartition(known, i))
	}
	known.partitions[0].setLeader(1, 0)
	known.partitions[0].batches = make([]*recordBatch, 2)
	known.partitions[1].setLeader(1, 0)
	known.partitions[1].batches = make([]*recordBatch, 1)

	for _, random := range []float64{0, 0.5, 0.99} {
		if p := known.stickyPartition(stickyBytes, func() float64 { return random }); p.index != 1 {
			t.Errorf("random number %v: partition %d, want 1", random, p.index)
		}
	}
}

// A command blocks without a limit, so its wait for a topic needs other ends.
func TestGivenTopicIsNotAwaitedForever(t *testing.T) {
	t.Parallel()
	_, p := startKeyed(t, keyedTopic{metadata: kerr.UnknownTopicOrPartition.Code}, noTimeouts, smallTopic)
	wantOutcome(t, sendOne(t, p), ErrNotStored, kerr.UnknownTopicOrPartition)

	b := startScripted(t)
	b.frozen.Store(true)
	p = open(t, b.addr(), noTimeouts, smallTopic)
	p.config.DeliveryTimeout = 50 * time.Millisecond
	wantOutcome(t, sendOne(t, p), ErrNotStored, ErrTimeout)
}

// Without acknowledgments, only a failed connection attempt proves that nothing was written.
func TestUnreachableBrokerStoresNothingWithoutAcks(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	p := open(t, b.addr(), eager+"acks=0;retries=0")

	// This learns of the topic without opening the connection for Produce.
	wantOutcome(t, <-sendTo(t, p, Record{Topic: "t", Partition: new(int32(9))}), ErrNotStored)
	b.listener.Close()

	err := <-sendLater(t, p, "x")
	if wantOutcome(t, err, ErrNotStored); !strings.Contains(err.Error(), "unreachable") {
		t.Errorf("error = %v", err)
	}
}

// A FlushError decodes its records from their batch.
func TestFailedRecordsEqualThoseThatWereSent(t *testing.T) {
	t.Parallel()
	for _, codec := range []string{"none", "zstd"} {
		b, p := startKeyed(t, byHeader(), "linger.ms=60000;compression.type="+codec)
		records := []Record{
			{Timestamp: timestampMax},
			{Timestamp: timestampMin, Key: []byte{}, Value: []byte{}, Headers: []Header{{}}},
			{Timestamp: time.UnixMilli(5), Value: make([]byte, 5000), Partition: new(int32(0)), IdempotencyKey: "a"},
			{Timestamp: time.UnixMilli(-5), Headers: []Header{{"op", []byte{}}, {"op", nil}}, IdempotencyKey: "b"},
		}
		for i := range records {
			records[i].Topic = "t"
			p.SendAsync(t.Context(), records[i], nil)
		}

		go func() { (<-b.attempts).respond(kerr.PolicyViolation) }()
		report, _ := errors.AsType[*FlushError](p.Flush(t.Context()))
		if report == nil || len(report.Failed) != len(records) {
			t.Fatalf("%s: failures = %v, want %d", codec, report, len(records))
		}
		for i, failed := range report.Failed {
			if !reflect.DeepEqual(failed.Record, records[i]) {
				t.Errorf("%s: record %d = %+v, want %+v", codec, i, failed.Record, records[i])
			}
		}
	}
}
