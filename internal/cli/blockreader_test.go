package cli

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"
	"pgregory.net/rapid"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var errTooLong = errors.New("too long")

// readAll reads r to its end through a blockReader.
func readAll(ctx context.Context, r io.Reader) (string, error) {
	var b strings.Builder
	s := newBlockReader(r)
	defer s.close()
	err := s.each(ctx, func(data []byte) error {
		b.Write(data)
		return nil
	})
	return b.String(), err
}

func TestBlockReaderReadsAllAndReturnsErrors(t *testing.T) {
	text := strings.Repeat("0123456789", 3*blockBytes/10)
	for name, r := range map[string]io.Reader{
		"whole":          strings.NewReader(text),
		"end with data":  iotest.DataErrReader(strings.NewReader(text)),
		"in small parts": iotest.OneByteReader(strings.NewReader(text[:1000])),
	} {
		want := text
		if name == "in small parts" {
			want = text[:1000]
		}
		if got, err := readAll(t.Context(), r); got != want || err != nil {
			t.Errorf("%s: %d bytes, %v, want %d", name, len(got), err, len(want))
		}
	}
	if got, err := readAll(t.Context(), io.MultiReader(strings.NewReader("begin"), iotest.ErrReader(errTooLong))); got != "begin" || !errors.Is(err, errTooLong) {
		t.Errorf("after a read error: readAll() = %q, %v", got, err)
	}
	s := newBlockReader(strings.NewReader(text))
	defer s.close()
	if err := s.each(t.Context(), func([]byte) error { return errDelivery }); !errors.Is(err, errDelivery) {
		t.Errorf("after a visit error: each() = %v", err)
	}
}

// Canceling the context ends each during a blocked read. Data read before then is visited.
func TestBlockReaderStopsDuringBlockedRead(t *testing.T) {
	r, w := io.Pipe()
	defer w.Close() // ends the reading goroutine
	ctx, cancel := context.WithCancel(t.Context())
	s := newBlockReader(r)
	defer s.close()
	var got string
	done := make(chan error, 1)
	visited := make(chan struct{}, 1)
	go func() {
		done <- s.each(ctx, func(data []byte) error {
			got += string(data)
			visited <- struct{}{}
			return nil
		})
	}()
	if _, err := io.WriteString(w, "read"); err != nil {
		t.Fatal(err)
	}
	<-visited
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) || got != "read" {
		t.Errorf("%q, %v", got, err)
	}
}

// batchBytes agrees with kmsg's encoding of a single-record batch.
func TestBatchBytesMatchesEncodedSize(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		length := rapid.OneOf(rapid.IntRange(0, 300), rapid.IntRange(8000, 8400), rapid.IntRange(1<<20-100, 1<<20+100))
		r := kmsg.NewRecord()
		r.Value = make([]byte, length.Draw(t, "value"))
		if rapid.Bool().Draw(t, "with key") {
			r.Key = make([]byte, length.Draw(t, "key"))
		}
		for range rapid.IntRange(0, 3).Draw(t, "headers") {
			r.Headers = append(r.Headers, kmsg.Header{Key: "name", Value: make([]byte, rapid.IntRange(0, 200).Draw(t, "header"))})
		}
		sent := &kgo.Record{Key: r.Key, Value: r.Value}
		// minus the length field, which is still 0 and takes one byte
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		const header, lengthBefore = 61, 4
		for i := range r.Headers {
			sent.Headers = append(sent.Headers, kgo.RecordHeader{Key: r.Headers[i].Key, Value: r.Headers[i].Value})
		}
		if got, want := batchBytes(sent), lengthBefore+header+len(r.AppendTo(nil)); got != want {
			t.Fatalf("batchBytes() = %d, want %d", got, want)
		}
	})
}

func TestProducerShowsAndClearsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b strings.Builder
		p := &producer{reporter: &reporter{w: &b, terminal: true}, now: time.Now, started: time.Now(), showProgress: true}
		p.o.Properties = &ProducerProperties{deliveryTimeout: time.Hour}
		p.inBytes = 20
		end := p.monitor()
		p.tally.send(5)
		<-time.After(progressInterval + 1)
		p.tally.ack(1, 5)
		p.read.Store(5)
		<-time.After(progressInterval)
		end()
		want := eraseLine + autowrapOff + "0 records, 0 bytes, 0 bytes/s, 1 waiting" + autowrapOn +
			eraseLine + autowrapOff + "1 record, 5 bytes, 10 bytes/s, 0 waiting, 25 %, 2 s left" + autowrapOn + eraseLine
		if b.String() != want {
			t.Errorf("stderr = %q, want %q", b.String(), want)
		}
	})
}

// A run aborts only after delivery.timeout.ms without an acknowledgment while records are in
// flight.
func TestProducerAbortsAfterDeliveryTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &producer{reporter: &reporter{w: io.Discard}, now: time.Now, started: time.Now()}
		p.o.Properties = &ProducerProperties{deliveryTimeout: 10 * time.Second}
		p.abort, p.cancelAbort = context.WithCancelCause(t.Context())
		p.out = new(offsetPrinter)
		defer p.monitor()()
		<-time.After(time.Minute) // nothing is in flight
		for range 5 {
			p.tally.send(1)
			p.tally.send(1)
			<-time.After(9 * time.Second)
			p.tally.ack(1, 1)
		}
		p.out.busy.Store(true)
		<-time.After(time.Minute) // stdout is blocked
		p.out.busy.Store(false)
		<-time.After(9 * time.Second)
		if p.abort.Err() != nil {
			t.Fatal("aborted although acknowledgments arrived")
		}
		<-time.After(time.Second + 2*progressInterval)
		if !errors.Is(context.Cause(p.abort), kgo.ErrRecordTimeout) {
			t.Errorf("abort cause = %v, want a record timeout", context.Cause(p.abort))
		}
	})
}
