package command

import (
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
)

// logOptions are the flags that say how the log is written.
type logOptions struct{ format, level string }

var logFormats, logLevels = []string{"text", "json"}, []string{"debug", "info", "warn", "error"}

// check finds mistakes. place is where the value of a flag was told.
func (o logOptions) validate(source func(flag string) string) error {
	for _, f := range []struct {
		flag, value string
		allowed     []string
	}{{"log-format", o.format, logFormats}, {"log-level", o.level, logLevels}} {
		if !slices.Contains(f.allowed, f.value) {
			return fmt.Errorf("%s: one of %s is wanted, %q came", source(f.flag), strings.Join(f.allowed, ", "), f.value)
		}
	}
	return nil
}

// logger writes to out, as the options say. The zero value stands for the defaults.
func (o logOptions) logger(out io.Writer) *slog.Logger {
	var level slog.Level // info
	_ = level.UnmarshalText([]byte(o.level))
	options := &slog.HandlerOptions{Level: level}
	if o.format == "json" {
		return slog.New(slog.NewJSONHandler(out, options))
	}
	return slog.New(slog.NewTextHandler(out, options))
}
