package loglimit

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
)

// MaxTextBytes is the length at which Text truncates.
const MaxTextBytes = 256

// Text prepares client-supplied text for use as an attribute value: it truncates the text to
// MaxTextBytes, marked by "...", and replaces invalid UTF-8. The log handler escapes the rest.
func Text(s string) string {
	if len(s) > MaxTextBytes {
		s = s[:MaxTextBytes] + "..."
	}
	return strings.ToValidUTF8(s, "?")
}

// Shorten returns s if it has at most limit bytes, and otherwise replaces its middle with its
// length. The end is kept because an error has its cause there. The result exceeds a limit
// that is too small for the note of the length.
func Shorten(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	ellipsis := fmt.Sprintf("...(%d bytes in all)...", len(s))
	keep := max(limit-len(ellipsis), 0) / 2
	return strings.ToValidUTF8(s[:keep]+ellipsis+s[len(s)-keep:], "")
}

// MaxValueBytes is the length to which Bound shortens a message or an attribute value. It is above
// that of any error chain or stack trace without client-supplied text.
const MaxValueBytes = 8 << 10

// Bound returns a logger that shortens messages and attribute values to MaxValueBytes before it
// passes them to out. It covers text that no caller passed through Text, such as a name in an
// error. Shorter values keep their types.
func Bound(out *slog.Logger) *slog.Logger { return slog.New(boundHandler{out.Handler()}) }

type boundHandler struct{ slog.Handler }

// Handle implements slog.Handler.
func (h boundHandler) Handle(ctx context.Context, r slog.Record) error {
	bounded := slog.NewRecord(r.Time, r.Level, Shorten(r.Message, MaxValueBytes), r.PC)
	r.Attrs(func(a slog.Attr) bool {
		bounded.AddAttrs(boundAttr(a))
		return true
	})
	return h.Handler.Handle(ctx, bounded)
}

// WithAttrs implements slog.Handler.
func (h boundHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return boundHandler{h.Handler.WithAttrs(boundAttrs(attrs))}
}

// WithGroup implements slog.Handler.
func (h boundHandler) WithGroup(name string) slog.Handler {
	return boundHandler{h.Handler.WithGroup(name)}
}

func boundAttrs(attrs []slog.Attr) []slog.Attr {
	bounded := make([]slog.Attr, len(attrs))
	for i, a := range attrs {
		bounded[i] = boundAttr(a)
	}
	return bounded
}

func boundAttr(a slog.Attr) slog.Attr {
	text := ""
	a.Value = a.Value.Resolve()
	switch a.Value.Kind() {
	case slog.KindGroup:
		a.Value = slog.GroupValue(boundAttrs(a.Value.Group())...)
	case slog.KindString:
		text = a.Value.String()
	case slog.KindAny:
		text = fmt.Sprint(a.Value.Any())
	}
	if len(text) > MaxValueBytes {
		a.Value = slog.StringValue(Shorten(text, MaxValueBytes))
	}
	return a
}
