package loglimit

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

type lazyValue string

func (v lazyValue) LogValue() slog.Value { return slog.StringValue(string(v)) }

func TestBoundShortensEveryKindOfValue(t *testing.T) {
	long := "start" + strings.Repeat("x", 1<<20) + "end"
	for kind, write := range map[string]func(*slog.Logger){
		"message":   func(l *slog.Logger) { l.Info(long) },
		"string":    func(l *slog.Logger) { l.Info("m", "topic", long) },
		"error":     func(l *slog.Logger) { l.Info("m", "error", fmt.Errorf("topic %q: %w", long, io.EOF)) },
		"list":      func(l *slog.Logger) { l.Info("m", "topics", []string{long}) },
		"group":     func(l *slog.Logger) { l.Info("m", slog.Group("request", "topic", long)) },
		"LogValuer": func(l *slog.Logger) { l.Info("m", "topic", lazyValue(long)) },
		"With":      func(l *slog.Logger) { l.WithGroup("request").With("topic", long).Info("m") },
	} {
		var out bytes.Buffer
		write(Bound(slog.New(slog.NewTextHandler(&out, nil))))
		if line := out.String(); len(line) > MaxValueBytes+200 || !strings.Contains(line, "startx") || !strings.Contains(line, "xend") {
			t.Errorf("%s: line of %d bytes, want about %d with the value's start and end", kind, len(line), MaxValueBytes)
		}
	}
}

func TestBoundKeepsOtherLines(t *testing.T) {
	var plain, bounded bytes.Buffer
	logger := func(out io.Writer) *slog.Logger {
		return slog.New(slog.NewJSONHandler(out, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey {
				return slog.Attr{}
			}
			return a
		}}))
	}
	for _, l := range []*slog.Logger{logger(&plain), Bound(logger(&bounded))} {
		l.Debug("disabled")
		l.With("node", 1).WithGroup("g").Warn("m", "nodes", []int32{1, 2}, "after", time.Second, "nil", nil,
			"error", errors.New(strings.Repeat("x", MaxValueBytes)))
	}
	if plain.String() != bounded.String() {
		t.Errorf("line = %s, want %s", &bounded, &plain)
	}
}

func TestShortenKeepsWholeCharacters(t *testing.T) {
	for limit := 64; limit < 72; limit++ {
		got := Shorten(strings.Repeat("€", 100), limit)
		if len(got) > limit || !utf8.ValidString(got) || !strings.Contains(got, "€...(300 bytes in all)...€") {
			t.Errorf("Shorten to %d = %q", limit, got)
		}
	}
}

// A client chooses the text, so no length may cause a panic, whatever the limit.
func TestShortenTakesAnyLimit(t *testing.T) {
	for limit := range 80 {
		for size := range 120 {
			text := strings.Repeat("x", size)
			if got := Shorten(text, limit); len(got) > max(limit, 32) || size <= limit && got != text {
				t.Fatalf("%d bytes, limit %d: got %q", size, limit, got)
			}
		}
	}
}
