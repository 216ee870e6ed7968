//go:build integration

package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// The examples in the help texts work verbatim when run in order.
func TestHelpExamples(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	for _, command := range []string{"topic create", "produce", "consume", "topic list", "topic describe", "producers", "topic alter",
		"group list", "group describe", "group reset", "group delete", "topic trim", "topic delete", "quota set", "quota list", "quota delete"} {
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

func TestCopyKeepsSettingsPartitionsAndRecords(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	// The default batch size is too large for the first limit, and too small for the second.
	for limit, valueBytes := range map[int]int{2000: 1500, 3 << 20: 2 << 20} {
		from, to := freshName(), freshName()
		mustRun(t, b, "", "topic", "create", from, "-p", "3", "--config", "retention.ms=-1", "--config", fmt.Sprint("max.message.bytes=", limit))
		for partition := range 3 {
			input := strings.Repeat(`{"key":"same","payload":"old","ts":1000}`+"\n", 200)
			if partition == 2 {
				input += fmt.Sprintf(`{"payload":%q}`, strings.Repeat("x", valueBytes))
			}
			mustRun(t, b, input, "produce", from, "--json", "-p", fmt.Sprint(partition))
		}
		recipe := fmt.Sprintf("oncemq topic create %[2]s --like %[1]s && oncemq consume %[1]s -e --json | oncemq produce %[2]s --json --keep-partitions", from, to)
		if out, err := shell(t, b, recipe).CombinedOutput(); err != nil || strings.Contains(string(out), "warning") {
			t.Fatalf("%s: %v\n%s", recipe, err, out)
		}
		contents := func(topic string) []string {
			settings, _, _ := strings.Cut(mustRun(t, b, "", "topic", "describe", topic), "PARTITION")
			text := settings + mustRun(t, b, "", "consume", topic, "-e", "-f", `%p %o %T %k %S\n`)
			return slices.Sorted(strings.Lines(strings.TrimPrefix(text, topic)))
		}
		if got, want := contents(to), contents(from); !slices.Equal(got, want) || !slices.Contains(got, "retention.ms=-1\n") {
			t.Errorf("copy:\n%v\noriginal:\n%v", got, want)
		}
	}
}
