package producer

import (
	"log/slog"
	"strings"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// properties parses "NAME=VALUE;..." and adds bootstrap.servers.
func properties(bootstrap, text string) map[string]string {
	all := map[string]string{"bootstrap.servers": bootstrap}
	for assignment := range strings.SplitSeq(text, ";") {
		if name, value, ok := strings.Cut(assignment, "="); ok {
			all[name] = value
		}
	}
	return all
}

// open returns a producer that is aborted at the end of the test.
func open(t *testing.T, bootstrap, text string, opts ...Option) *Producer {
	t.Helper()
	p, err := New(properties(bootstrap, text), append([]Option{WithLogger(slog.New(slog.DiscardHandler))}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Shutdown(t.Context()) })
	return p
}
