package producer

import (
	"log/slog"
	"os/exec"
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

func TestImportsNothingOfTheBroker(t *testing.T) {
	t.Parallel()
	out, err := exec.Command("go", "list", "-deps", "-f", "{{if not .Standard}}{{.ImportPath}}{{end}}", ".").Output()
	if err != nil || !strings.Contains(string(out), "franz-go/pkg/kgo") {
		t.Fatalf("go list: %v\n%s", err, out)
	}
	const own = "github.com/oncemq/oncemq/"
	allowed := []string{
		own + "producer", own + "internal/base/", own + "internal/kafka/",
		"github.com/twmb/franz-go/", "github.com/klauspost/compress", "github.com/pierrec/lz4/",
	}
next:
	for path := range strings.FieldsSeq(string(out)) {
		for _, prefix := range allowed {
			if strings.HasPrefix(path, prefix) {
				continue next
			}
		}
		t.Errorf("package producer depends on %s", path)
	}
}
