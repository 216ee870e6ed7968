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

	"go.uber.org/goleak"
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

func TestProducerShowsAndClearsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b strings.Builder
		p := &produceRun{reporter: &reporter{w: &b, terminal: true}, inBytes: 20}
		end := p.reporter.watch(time.Now, p.progress)
		p.tally.send(5)
		<-time.After(progressInterval + 1)
		p.tally.ack(1, 5, false)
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
