package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// The examples in the help texts work verbatim when run in order.
func TestHelpExamples(t *testing.T) {
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	for _, command := range []string{"topic create", "produce", "consume", "topic list", "topic describe", "producers", "topic alter",
		"group list", "group describe", "group reset", "group delete", "topic trim", "topic delete"} {
		code, help := runToEnd(t, append([]string{"help"}, strings.Fields(command)...)...)
		_, examples, ok := strings.Cut(help, "\nExamples:\n")
		examples, _, _ = strings.Cut(examples, "\n\n")
		if code != 0 || !ok {
			t.Fatalf("help %s: code %d, no examples in\n%s", command, code, help)
		}
		for line := range strings.Lines(examples) {
			if line = strings.TrimSpace(line); !strings.HasPrefix(line, "#") && !strings.HasSuffix(line, " -o end") {
				// would follow forever
				paste(t, b, line)
			}
		}
	}
}

// shell returns a command that runs line in bash with pipefail. The line may use oncemq, which
// connects to b, and jq, which need not be installed.
func shell(t *testing.T, b *brokerproc.Broker, line string) *exec.Cmd {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, "bash", "-c", "set -o pipefail; jq() { cat; }; "+line)
	cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(oncemq(t))+":"+os.Getenv("PATH"), "ONCEMQ_BOOTSTRAP="+b.Addr())
	return cmd
}

// paste runs a shell line that must succeed.
func paste(t *testing.T, b *brokerproc.Broker, line string) {
	t.Helper()
	cmd := shell(t, b, line)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		t.Errorf("%s: %v\n%s", line, err, stderr.String())
	}
}
