package producer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/oncemqtest"
)

func TestFullBufferBlocksUntilLimit(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	p := open(t, b.addr(), eager+"buffer.memory=1000")
	storeOne(t, b, p)
	large := strings.Repeat("x", 600)
	first := sendLater(t, p, large)
	inFlight := <-b.attempts

	maxBlock := p.config.MaxBlock
	p.config.MaxBlock = 0
	err := <-sendLater(t, p, large)
	if wantOutcome(t, err, ErrNotStored, ErrTimeout); !strings.Contains(err.Error(), "max.block.ms=0 while waiting for room in the buffer") {
		t.Errorf("error = %v", err)
	}
	p.config.MaxBlock = maxBlock

	go inFlight.respond(nil)
	second := sendLater(t, p, large)
	(<-b.attempts).respond(nil)
	if err := errors.Join(<-first, <-second); err != nil {
		t.Error(err)
	}
}

// Concurrent senders mix records below and above batch.size on a topic with a low limit. Only the
// records above that limit fail, and the others keep their order.
func TestMixedSizesKeepOrderWithinTopicLimit(t *testing.T) {
	t.Parallel()
	const senders, records = 3, 150
	cluster := oncemqtest.Start(t, oncemqtest.Setting("message.max.bytes", "8000"))
	cluster.CreateTopic("t", 1)
	p := open(t, cluster.BootstrapServers(), "batch.size=1000;buffer.memory=20000;linger.ms=60000")
	var running sync.WaitGroup
	var stored atomic.Int64
	for sender := range senders {
		running.Go(func() {
			value := make([]byte, 9000) // reused, because the producer copies it
			for i := range records {
				size := []int{10, 500, 500, 3000, 500, 7000, 10, 9000, 500, 500, 500}[i%11]
				value[0] = byte(i)
				p.SendAsync(t.Context(), Record{Topic: "t", Key: []byte{byte(sender)}, Value: value[:size]}, func(_ Metadata, err error) {
					if err == nil {
						stored.Add(1)
					} else if size < 9000 || !errors.Is(err, ErrNotStored) || !errors.Is(err, kerr.MessageTooLarge) {
						t.Errorf("record of %d bytes: %v", size, err)
					}
				})
			}
		})
	}
	running.Wait()
	if err := p.Close(); err != nil {
		t.Fatal(err)
	}
	var got [senders][]byte
	var want []byte
	for _, r := range cluster.Records("t") {
		got[r.Key[0]] = append(got[r.Key[0]], r.Value[0])
	}
	for i := range records {
		if i%11 != 7 {
			want = append(want, byte(i))
		}
	}
	for sender := range got {
		if !bytes.Equal(got[sender], want) || int(stored.Load()) != senders*len(want) {
			t.Errorf("%d acknowledged; sender %d stored %v, want %v", stored.Load(), sender, got[sender], want)
		}
	}
}

// A record above batch.size does not wait for the earlier ones.
func TestLaterLargeRecordDoesNotBlock(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	p := open(t, b.addr(), eager)
	large := strings.Repeat("x", 20_000)
	first := sendLater(t, p, large)
	(<-b.attempts).respond(nil)
	if err := <-first; err != nil {
		t.Fatal(err)
	}
	p.config.MaxBlock = 0
	sendLater(t, p, "never answered")
	if second := sendLater(t, p, large); len(second) > 0 {
		t.Error(<-second)
	}
}

func TestBatchSizeLimitsBatches(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	p := open(t, b.addr(), "batch.size=1000;linger.ms=60000")
	for range 20 {
		sendLater(t, p, strings.Repeat("x", 100))
	}
	if first := <-b.attempts; first.Length < 750 || first.Length > 1000 {
		t.Errorf("the first batch has %d records in %d bytes, want a little less than 1000 bytes", first.NumRecords, first.Length)
	}
}

// Whether the last record takes a batch beyond the limit depends on the sizes.
func TestFirstFullBatchFitsIntoRequest(t *testing.T) {
	t.Parallel()
	cluster := oncemqtest.Start(t)
	cluster.CreateTopic("t", 1)
	for size := 0; size < 40; size += 10 {
		p := open(t, cluster.BootstrapServers(), "max.request.size=1024;linger.ms=60000;delivery.timeout.ms=90000")
		for range 100 {
			p.SendAsync(t.Context(), Record{Topic: "t", Value: make([]byte, size)}, nil)
		}
		if err := p.Close(); err != nil {
			t.Fatalf("records of %d bytes: %v", size, err)
		}
	}
}

// The batch is filled for the old leader and is the first for the new one.
func TestBatchOfSmallRecordsSurvivesFailover(t *testing.T) {
	t.Parallel()
	cluster := oncemqtest.Start(t, oncemqtest.Nodes(3))
	cluster.CreateTopic("t", 1)
	p := open(t, cluster.BootstrapServers(), "max.request.size=4096;linger.ms=60000;delivery.timeout.ms=90000")
	p.SendAsync(t.Context(), Record{Topic: "t"}, nil)
	if err := p.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	for range 300 {
		p.SendAsync(t.Context(), Record{Topic: "t"}, nil)
	}
	cluster.Stop(cluster.Leader("t", 0))
	if err := p.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestCallbackMaySend(t *testing.T) {
	t.Parallel()
	cluster := oncemqtest.Start(t)
	p := open(t, cluster.BootstrapServers(), eager+"buffer.memory=200")
	r := Record{Topic: "t", Value: make([]byte, 120)}
	result := make(chan string)
	p.SendAsync(t.Context(), r, func(Metadata, error) {
		second, err := p.Send(t.Context(), r)
		p.SendAsync(t.Context(), r, func(third Metadata, asyncErr error) { result <- fmt.Sprint(second.Offset, err, third.Offset, asyncErr) })
	})
	if got, want := <-result, "1 <nil> 2 <nil>"; got != want {
		t.Errorf("results = %s, want %s", got, want)
	}
}

// Flush waits only for earlier records, and reports each failure without a callback once.
func TestFlushReportsFailuresWithoutCallback(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	p := open(t, b.addr(), "linger.ms=60000")
	p.SendAsync(t.Context(), Record{}, nil)
	p.SendAsync(t.Context(), Record{Topic: "t"}, nil)
	flushed := make(chan error)
	go func() { flushed <- p.Flush(t.Context()) }()
	first := <-b.attempts
	p.SendAsync(t.Context(), Record{Topic: "other"}, nil) // never answered
	first.respond(kerr.UnknownServerError)
	err := <-flushed
	if wantOutcome(t, err, ErrInDoubt); !strings.Contains(err.Error(), " records failed") {
		t.Errorf("Flush() = %v, want the number of failures", err)
	}
	if err := p.takeFailures(); errors.Is(err, kerr.UnknownServerError) {
		t.Errorf("reported again: %v", err)
	}
}

func TestShutdownFailsRemainingRecords(t *testing.T) {
	t.Parallel()
	b := startScripted(t)
	p := open(t, b.addr(), eager+"buffer.memory=1000")
	large := strings.Repeat("x", 600)
	inFlight := sendLater(t, p, large)
	<-b.attempts
	blocked := make(chan error)
	go func() { blocked <- <-sendLater(t, p, large) }()
	ctx, cancel := context.WithCancel(t.Context())
	shutDown := make(chan error)
	go func() { shutDown <- p.Shutdown(ctx) }()
	wantOutcome(t, <-blocked, ErrNotStored, ErrClosed)
	cancel()
	if err := <-shutDown; !errors.Is(err, context.Canceled) {
		t.Errorf("Shutdown() = %v, want the context's error", err)
	}
	wantOutcome(t, <-inFlight, ErrInDoubt, ErrClosed)
	wantOutcome(t, <-sendLater(t, p, "late"), ErrNotStored, ErrClosed)
	if flushErr, closeErr := p.Flush(t.Context()), p.Close(); flushErr != ErrClosed || closeErr != nil {
		t.Errorf("afterward: Flush() = %v, Close() = %v", flushErr, closeErr)
	}
}
