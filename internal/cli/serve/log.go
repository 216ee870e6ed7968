package serve

import (
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/escape"
)

// logOptions holds the logging flags.
type logOptions struct{ format, level string }

var logFormats, logLevels = []string{"text", "json"}, []string{"debug", "info", "warn", "error"}

// validate checks the flags. source names where a flag's value was set.
func (o logOptions) validate(source func(flag string) string) error {
	for _, f := range []struct {
		flag, value string
		allowed     []string
	}{{"log-format", o.format, logFormats}, {"log-level", o.level, logLevels}} {
		if !slices.Contains(f.allowed, strings.ToLower(f.value)) {
			return fmt.Errorf("%s: must be one of %s, got %q", source(f.flag), strings.Join(f.allowed, ", "), f.value)
		}
	}
	return nil
}

// logger returns a logger that writes to out. Empty options select the defaults.
func (o logOptions) logger(out io.Writer) *slog.Logger {
	var level slog.Level // defaults to info
	_ = level.UnmarshalText([]byte(o.level))
	options := &slog.HandlerOptions{Level: level}
	if strings.EqualFold(o.format, "json") {
		return slog.New(slog.NewJSONHandler(escapingWriter{out, escape.JSON}, options))
	}
	return slog.New(slog.NewTextHandler(escapingWriter{out, escape.Text}, options))
}

// escapingWriter escapes the characters that package slog passes through although a terminal acts on
// them, such as DEL. Package slog writes one whole line at a time.
type escapingWriter struct {
	out    io.Writer
	escape func(line string) string
}

// Write implements io.Writer.
func (e escapingWriter) Write(line []byte) (int, error) {
	if _, err := io.WriteString(e.out, e.escape(strings.TrimSuffix(string(line), "\n"))+"\n"); err != nil {
		return 0, err
	}
	return len(line), nil
}
