package loglimit

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// output collects log lines. Writes wait while blocked is open.
type output struct {
	blocked chan struct{}
	mu      sync.Mutex
	written []string
}

func (o *output) Write(b []byte) (int, error) {
	if o.blocked != nil {
		<-o.blocked
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	_, line, _ := strings.Cut(strings.TrimSpace(string(b)), " ") // without the time
	o.written = append(o.written, line)
	return len(b), nil
}

// take waits for the writer, and returns the lines since the last call.
func (o *output) take() (lines []string) {
	synctest.Wait()
	o.mu.Lock()
	defer o.mu.Unlock()
	lines, o.written = o.written, nil
	return lines
}

func withSummarizer(t *testing.T, test func(t *testing.T, s *Summarizer, out *output)) {
	synctest.Test(t, func(t *testing.T) {
		out := &output{}
		logger := slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: slog.LevelDebug}))
		s := NewSummarizer(logger, time.Now, Breakdown{Count: []string{"topic", "leader"}, Sum: []string{"bytes"}})
		defer s.Close()
		test(t, s, out)
	})
}

func wantLines(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("lines = %q, want %q", got, want)
	}
}

func TestBurstIsSummarizedWithoutALaterLine(t *testing.T) {
	withSummarizer(t, func(t *testing.T, s *Summarizer, out *output) {
		log := s.Logger().With("topic", "t")
		for i := range 3000 {
			log.Warn("moved", "leader", 1+i%2, "bytes", 10)
		}
		log.Info("unrelated")
		lines := out.take()
		if len(lines) != BurstLines+1 {
			t.Fatalf("got %d lines, want %d", len(lines), BurstLines+1)
		}
		wantLines(t, lines[BurstLines-1:], "level=WARN msg=moved topic=t leader=2 bytes=10", "level=INFO msg=unrelated topic=t")
		<-time.After(Interval - 1)
		wantLines(t, out.take())
		<-time.After(1)
		wantLines(t, out.take(), `level=WARN msg="suppressed similar log lines" message=moved suppressed=2950 `+
			`by_topic=t:2950 by_leader="1:1475 2:1475" total_bytes=29500`)
		log.Warn("moved")
		wantLines(t, out.take(), "level=WARN msg=moved topic=t")
		<-time.After(time.Hour)
		wantLines(t, out.take())
	})
}

func TestCloseWritesPendingSummary(t *testing.T) {
	withSummarizer(t, func(t *testing.T, s *Summarizer, out *output) {
		for i := range BurstLines + 20 {
			s.Logger().Info("created", "topic", i)
		}
		s.Close()
		s.Logger().Info("late")
		wantLines(t, out.take()[BurstLines:], `level=INFO msg="suppressed similar log lines" message=created suppressed=20 `+
			`by_topic="(other):12 50:1 51:1 52:1 53:1 54:1 55:1 56:1 57:1"`, "level=INFO msg=late")
	})
}

func TestBlockedOutputBlocksNoCallerAndQueuesLittle(t *testing.T) {
	withSummarizer(t, func(t *testing.T, s *Summarizer, out *output) {
		out.blocked = make(chan struct{})
		for range 1000 {
			s.Logger().Info("moved")
			<-time.After(time.Second)
		}
		close(out.blocked)
		wantLines(t, out.take()[BurstLines:], `level=INFO msg="suppressed similar log lines" message=moved suppressed=950`)
	})
}

func TestErrorsAndDebugLinesAreNotSummarized(t *testing.T) {
	withSummarizer(t, func(t *testing.T, s *Summarizer, out *output) {
		for range 2 * BurstLines {
			s.Logger().Error("failed")
			s.Logger().Debug("detail")
		}
		if got := len(out.take()); got != 4*BurstLines {
			t.Errorf("got %d lines, want %d", got, 4*BurstLines)
		}
	})
}

func TestMessagesBeyondMaxKeysShareABurst(t *testing.T) {
	withSummarizer(t, func(t *testing.T, s *Summarizer, out *output) {
		const full = MaxKeys - 1 + BurstLines
		for i := range full + 7 {
			s.Logger().Info(fmt.Sprint(i))
		}
		s.Close()
		wantLines(t, out.take()[full:], `level=INFO msg="suppressed similar log lines" message=(other) suppressed=7`)
	})
}
