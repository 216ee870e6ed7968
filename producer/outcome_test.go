package producer

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// eager makes a producer send and retry at once.
const eager = "linger.ms=0;retry.backoff.ms=1;retry.backoff.max.ms=10;"

// sendLater sends a record asynchronously and returns a channel for its error.
func sendLater(t *testing.T, p *Producer, value string) <-chan error {
	result := make(chan error, 1)
	p.SendAsync(t.Context(), Record{Topic: "t", Value: []byte(value)}, func(_ Metadata, err error) { result <- err })
	return result
}

// storeOne stores a record, after which the producer sends several batches at a time.
func storeOne(t *testing.T, b *scriptedBroker, p *Producer) attempt {
	t.Helper()
	result := sendLater(t, p, "stored")
	a := <-b.attempts
	a.respond(nil)
	if err := <-result; err != nil {
		t.Fatal(err)
	}
	return a
}

func wantOutcome(t *testing.T, err, outcome error, causes ...error) {
	t.Helper()
	if _, typed := errors.AsType[*SendError](err); !typed || errors.Is(err, ErrNotStored) == errors.Is(err, ErrInDoubt) {
		t.Fatalf("error = %v, want a *SendError with one outcome", err)
	}
	for _, want := range append(causes, outcome) {
		if !errors.Is(err, want) {
			t.Errorf("error = %v, want %q", err, want)
		}
	}
}

// lost stands for a connection that closes instead of a response.
var lost = new(kerr.Error)

// The outcome depends on all attempts, not only on the last error.
func TestOutcomeOfAttempts(t *testing.T) {
	t.Parallel()
	const plain = "enable.idempotence=false;"
	for name, c := range map[string]struct {
		properties string
		responses  []*kerr.Error
		want       error
	}{
		"rejected":                       {"", []*kerr.Error{kerr.InvalidTimestamp}, ErrNotStored},
		"rejected without idempotence":   {plain, []*kerr.Error{kerr.MessageTooLarge}, ErrNotStored},
		"rejected after a rejection":     {"", []*kerr.Error{kerr.NotEnoughReplicas, kerr.MessageTooLarge}, ErrNotStored},
		"rejected after a lost response": {"", []*kerr.Error{lost, kerr.MessageTooLarge}, ErrInDoubt},
		"rejected after a timeout":       {"", []*kerr.Error{kerr.RequestTimedOut, kerr.MessageTooLarge}, ErrInDoubt},
		"rejected after a leader change": {"", []*kerr.Error{kerr.NotLeaderForPartition, kerr.InvalidRecord}, ErrInDoubt},
		"retries used up by rejections":  {"retries=1", []*kerr.Error{kerr.NotEnoughReplicas, kerr.NotEnoughReplicas}, ErrNotStored},
		"retries used up after append":   {"retries=1", []*kerr.Error{kerr.NotEnoughReplicasAfterAppend, kerr.NotEnoughReplicas}, ErrInDoubt},
		"lost without retries":           {"retries=0", []*kerr.Error{lost}, ErrInDoubt},
		"unknown server error":           {"", []*kerr.Error{kerr.UnknownServerError}, ErrInDoubt},
		"sequence error":                 {"", []*kerr.Error{kerr.OutOfOrderSequenceNumber}, ErrNotStored},
		"sequence error for a retry":     {"", []*kerr.Error{lost, kerr.OutOfOrderSequenceNumber}, ErrInDoubt},
		"old epoch for a retry":          {"", []*kerr.Error{lost, kerr.InvalidProducerEpoch}, ErrInDoubt},
		"unknown producer for a retry":   {"", []*kerr.Error{lost, kerr.UnknownProducerID}, ErrInDoubt},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := startScripted(t)
			p := open(t, b.addr(), eager+c.properties)
			storeOne(t, b, p)
			result := sendLater(t, p, "failed")
			var failed attempt
			for _, response := range c.responses {
				if failed = <-b.attempts; response == lost {
					failed.conn.Close()
				} else {
					failed.respond(response)
				}
			}
			select {
			case err := <-result:
				wantOutcome(t, err, c.want)
				if last := c.responses[len(c.responses)-1]; err.(*SendError).Code != last.Code {
					t.Errorf("error = %#v, want code %d", err, last.Code)
				}
			case again := <-b.attempts:
				t.Fatalf("the batch was sent again, with epoch %d", again.ProducerEpoch)
			}
			// The broker must not take the next record for a retry of the failed one.
			next := storeOne(t, b, p)
			if next.ProducerID >= 0 && next.ProducerID == failed.ProducerID && next.ProducerEpoch == failed.ProducerEpoch {
				t.Errorf("the next record has the producer ID and epoch of the failed one, and sequence %d", next.FirstSequence)
			}
		})
	}
}

// A retry that the broker reports as stored succeeds, and the producer continues in sequence.
func TestDuplicateSequenceIsSuccessWithoutOffset(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	p := open(t, b.addr(), eager)
	storeOne(t, b, p)
	go func() {
		(<-b.attempts).conn.Close()
		(<-b.attempts).respond(kerr.DuplicateSequenceNumber)
	}()
	stored, err := p.Send(t.Context(), Record{Topic: "t", Value: []byte("retried")})
	if want := (Metadata{Topic: "t", Offset: -1}); err != nil || stored != want {
		t.Fatalf("Send = %+v, %v; want %+v", stored, err, want)
	}
	if next := storeOne(t, b, p); next.ProducerEpoch != 0 || next.FirstSequence != 2 {
		t.Errorf("next batch has epoch %d and sequence %d, want 0 and 2", next.ProducerEpoch, next.FirstSequence)
	}
}

func TestRejectedRecordIsNotStoredWhileAnotherTopicStores(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	p := open(t, b.addr(), eager+"retries=1")
	storeOne(t, b, p)
	result := sendLater(t, p, "rejected")
	first := <-b.attempts
	p.SendAsync(t.Context(), Record{Topic: "other"}, nil)
	other := <-b.attempts
	first.respond(kerr.NotEnoughReplicas)
	other.respond(nil)
	(<-b.attempts).respond(kerr.NotEnoughReplicas)
	wantOutcome(t, <-result, ErrNotStored, kerr.NotEnoughReplicas)
}

func TestResultsAreTruthfulForEveryFormOfRecord(t *testing.T) {
	t.Parallel()
	for _, codec := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		b := startScripted(t)
		p := open(t, b.addr(), eager+"retries=0;compression.type="+codec)
		for i, r := range []Record{
			{},
			{Key: []byte{}, Value: []byte{}, Headers: []Header{{}}},
			{Key: []byte("k"), Value: make([]byte, 5000), Headers: []Header{{"a", []byte("1")}, {"a", nil}, {"b", []byte("2")}}},
			{Timestamp: time.Unix(-5, 123_456_789)},
			{Timestamp: timestampMin},
			{Timestamp: timestampMax},
		} {
			r.Topic = "t"
			for response, want := range map[*kerr.Error]error{kerr.KafkaStorageError: ErrInDoubt, kerr.InvalidRecord: ErrNotStored} {
				go func() { (<-b.attempts).respond(response) }()
				if _, err := p.Send(t.Context(), r); !errors.Is(err, want) {
					t.Errorf("%s, record %d: error = %v, want %v", codec, i, err, want)
				}
			}
		}
	}
}

// delivery.timeout.ms interrupts a request, whatever the record's timestamp.
func TestDeliveryTimeoutEndsRequestInFlight(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	p := open(t, b.addr(), eager)
	storeOne(t, b, p)
	p.config.DeliveryTimeout = 200 * time.Millisecond // far below request.timeout.ms
	_, err := p.Send(t.Context(), Record{Topic: "t", Timestamp: time.Now().AddDate(1, 0, 0)})
	if errors.Is(err, ErrNotStored) && len(b.attempts) == 0 { // a stalled machine may not get to send it
		wantOutcome(t, err, ErrNotStored, ErrTimeout)
		return
	}
	wantOutcome(t, err, ErrInDoubt, ErrTimeout)
}

// expire lets delivery.timeout.ms pass for the buffered records.
func expire(p *Producer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, partition := range p.sender.active {
		for _, b := range partition.batches {
			b.created = b.created.Add(-p.config.DeliveryTimeout)
		}
	}
	p.sender.dispatch()
}

// A record whose request waits for a connection expires as not stored, so it must never be written.
func TestExpiredRecordIsNotWrittenLater(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	p := open(t, b.addr(), eager)
	storeOne(t, b, p)

	// The retry of this record needs a new connection, whose handshake the broker holds back.
	lostResult := sendLater(t, p, "lost")
	b.frozen.Store(true)
	(<-b.attempts).conn.Close()
	handshake := <-b.ignored
	for handshake.Key() != kmsg.ApiVersions.Int16() {
		handshake = <-b.ignored
	}
	expire(p)
	wantOutcome(t, <-lostResult, ErrInDoubt, ErrTimeout)

	b.frozen.Store(false)
	handshake.respond()
	if next := storeOne(t, b, p); !bytes.Contains(next.Records, []byte("stored")) || next.ProducerEpoch == 0 {
		t.Errorf("the next batch has %q in epoch %d, want the new record in a new epoch", next.Records, next.ProducerEpoch)
	}
}

func TestSilentBrokerFailsSendAfterMaxBlock(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	b.frozen.Store(true)
	err := <-sendLater(t, open(t, b.addr(), "max.block.ms=50"), "x")
	if wantOutcome(t, err, ErrNotStored, ErrTimeout); !strings.Contains(err.Error(), "max.block.ms=50 while waiting for the topic's metadata") {
		t.Errorf("error = %v", err)
	}
}

func TestOldTimestampDoesNotExpireRecord(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	p := open(t, b.addr(), eager)
	p.SendAsync(t.Context(), Record{Topic: "t", Timestamp: time.UnixMilli(1234)}, nil)
	(<-b.attempts).respond(kerr.NotEnoughReplicas)
	retry := <-b.attempts
	retry.respond(nil)
	if err := p.Flush(t.Context()); err != nil || retry.FirstTimestamp != 1234 {
		t.Errorf("Flush() = %v, timestamp = %d", err, retry.FirstTimestamp)
	}
}

// The first record may go to the dead connection. The second cannot be written anywhere.
func TestRecordForStoppedBrokerIsNotStored(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	p := open(t, b.addr(), eager)
	first := storeOne(t, b, p)
	b.listener.Close()
	first.conn.Close()
	p.config.DeliveryTimeout = 200 * time.Millisecond
	for sent := 1; ; sent++ {
		err := <-sendLater(t, p, "x")
		if errors.Is(err, ErrNotStored) && strings.Contains(err.Error(), "connection refused") {
			wantOutcome(t, err, ErrNotStored, ErrTimeout)
			return
		}
		if !errors.Is(err, ErrTimeout) || sent > 20 {
			t.Fatalf("record %d: error = %v", sent, err)
		}
	}
}

func TestCancelledContextFailsOnlyItsOwnSend(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	p := open(t, b.addr(), eager)
	ctx, cancel := context.WithCancel(t.Context())
	cancelled := make(chan error)
	go func() {
		_, err := p.Send(ctx, Record{Topic: "t"})
		cancelled <- err
	}()
	first := <-b.attempts
	other := sendLater(t, p, "other")
	cancel()
	wantOutcome(t, <-cancelled, ErrInDoubt, context.Canceled)
	first.respond(kerr.NotEnoughReplicas)
	(<-b.attempts).respond(nil)
	(<-b.attempts).respond(nil)
	if err := <-other; err != nil {
		t.Errorf("the other record: %v", err)
	}
	_, err := p.Send(ctx, Record{Topic: "t"})
	wantOutcome(t, err, ErrNotStored, context.Canceled)
}

func TestInvalidRecordsAreNotStored(t *testing.T) {
	t.Parallel()
	p := open(t, startScripted(t).addr(), "")
	for want, r := range map[string]Record{
		"no topic":             {},
		"longer than 249":      {Topic: strings.Repeat("t", 250)},
		"invalid partition -1": {Topic: "t", Partition: new(int32(-1))},
		"no partition 1":       {Topic: "t", Partition: new(int32(1))},
		"invalid timestamp":    {Topic: "t", Timestamp: time.Unix(1<<40, 0)},
		"max.request.size":     {Topic: "t", Headers: []Header{{"h", make([]byte, 1<<20)}}},
	} {
		stored, err := p.Send(t.Context(), r)
		wantOutcome(t, err, ErrNotStored)
		if !strings.Contains(err.Error(), want) || stored != (Metadata{Topic: r.Topic, Partition: -1, Offset: -1}) {
			t.Errorf("Send() = %+v, %v, want %q", stored, err, want)
		}
	}
}
