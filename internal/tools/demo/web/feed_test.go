package web

import (
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/tools/demo"
)

const endFrame = "event: end\ndata: {}\n\n"

func note(text string) demo.Event { return demo.Event{Type: demo.TypeNote, Text: text} }

func noteFrame(text string) string {
	return "event: message\ndata: {\"type\":\"note\",\"text\":\"" + text + "\"}\n\n"
}

// fixture is a server on in-memory connections, which have no buffer.
type fixture struct {
	*Feed
	t        *testing.T
	listener *memnet.Listener
	server   io.Closer
}

// withServer runs test in virtual time. It fails if a goroutine outlives the server.
func withServer(t *testing.T, test func(t *testing.T, f fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := fixture{Feed: NewFeed(time.Now), t: t, listener: memnet.NewListener()}
		f.server = Serve(f.listener, f.Feed, slog.New(slog.DiscardHandler))
		defer f.server.Close()
		test(t, f)
	})
}

func (f fixture) open() io.Reader { return request(f.t, f.listener.Dial(), "localhost").Body }

func mustRead(t *testing.T, stream io.Reader, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if _, err := io.ReadFull(stream, got); err != nil || string(got) != want {
		t.Fatalf("read %q (%v), want %q", got, err, want)
	}
}

func mustEndWith(t *testing.T, stream io.Reader, want string) {
	t.Helper()
	if got, err := io.ReadAll(stream); err != nil || string(got) != want {
		t.Fatalf("rest of the stream = %.300q (%v), want %.300q", got, err, want)
	}
}

func TestEveryPageGetsAllEvents(t *testing.T) {
	withServer(t, func(t *testing.T, f fixture) {
		early := f.open()
		f.Add(note("first"))
		mustRead(t, early, noteFrame("first"))

		late := f.open()
		f.Add(note("line\n\nbreaks"))
		f.End(nil)
		f.Add(note("after the end"))
		rest := noteFrame(`line\n\nbreaks`) + endFrame
		mustEndWith(t, early, rest)
		mustEndWith(t, late, noteFrame("first")+rest)
		mustEndWith(t, f.open(), noteFrame("first")+rest)
	})
}

func TestFailedRunEndsWithItsError(t *testing.T) {
	withServer(t, func(t *testing.T, f fixture) {
		f.End(errors.New("disk full"))
		f.End(nil)
		mustEndWith(t, f.open(), "event: end\ndata: {\"error\":\"disk full\"}\n\n")
	})
}

func TestTooManyEventsEndWithAnError(t *testing.T) {
	withServer(t, func(t *testing.T, f fixture) {
		for range eventsMax + 5 {
			f.Add(note("n"))
		}
		stream := f.open()
		mustRead(t, stream, strings.Repeat(noteFrame("n"), eventsMax))
		mustRead(t, stream, "event: end\ndata: {\"error\":\"too many events")
	})
}

func TestIdleStreamOutlivesTheRequestTimeout(t *testing.T) {
	withServer(t, func(t *testing.T, f fixture) {
		stream := f.open()
		<-time.After(time.Hour)
		f.End(nil)
		mustEndWith(t, stream, endFrame)
	})
}

func TestStalledPageDelaysNobodyAndIsDisconnected(t *testing.T) {
	withServer(t, func(t *testing.T, f fixture) {
		stalled, reading := f.open(), f.open()
		start := time.Now()
		for range 100 {
			f.Add(note("n"))
			mustRead(t, reading, noteFrame("n"))
		}
		if waited := time.Since(start); waited != 0 {
			t.Errorf("the run waited %v of virtual time for a stalled page", waited)
		}
		<-time.After(2 * writeTimeout)
		if _, err := io.ReadAll(stalled); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("read from the stalled stream: %v, want a closed connection", err)
		}
	})
}

func TestCloseEndsOpenStreams(t *testing.T) {
	withServer(t, func(t *testing.T, f fixture) {
		stream := f.open()
		if err := f.server.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadAll(stream); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("read after Close: %v, want a closed connection", err)
		}
	})
}
