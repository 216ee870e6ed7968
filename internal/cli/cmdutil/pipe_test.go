package cmdutil

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var errTooLong = errors.New("too long")

// readAll reads r to its end with ReadBlocks.
func readAll(ctx context.Context, r io.Reader) (string, error) {
	var b strings.Builder
	err := ReadBlocks(ctx, r, func(data []byte) error {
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
	if err := ReadBlocks(t.Context(), strings.NewReader(text), func([]byte) error { return errTooLong }); !errors.Is(err, errTooLong) {
		t.Errorf("after a visit error: ReadBlocks() = %v", err)
	}
}

// Canceling the context ends ReadBlocks during a blocked read. Data read before then is visited.
func TestBlockReaderStopsDuringBlockedRead(t *testing.T) {
	r, w := io.Pipe()
	defer w.Close() // ends the reading goroutine
	ctx, cancel := context.WithCancel(t.Context())
	var got string
	done := make(chan error, 1)
	visited := make(chan struct{}, 1)
	go func() {
		done <- ReadBlocks(ctx, r, func(data []byte) error {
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
