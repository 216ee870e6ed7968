//go:build integration

package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// The first section of docs/security.md that has shell blocks works as written, on free ports.
func TestSecurityWalkthrough(t *testing.T) {
	t.Parallel()
	document, err := os.ReadFile("../../docs/security.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(document), "\n## A secured cluster")
	section, _, _ = strings.Cut(section, "\n## ")
	var script string
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, -1) {
		script += block[1]
	}
	if n := len(regexp.MustCompile(`(?m)^(\(?\w+) `).FindAllString(script, -1)); n == 0 || n > 10 {
		t.Fatalf("the walk-through has %d commands, want 1 to 10:\n%s", n, script)
	}
	// Port 909$n becomes ${p909[n]}, and 9091 becomes ${p909[1]}.
	setup := "set -eu; trap 'kill $(jobs -p); wait; tail -n 5 node?.log' EXIT\n"
	for _, prefix := range []string{"909", "919", "964"} {
		setup += "p" + prefix + "=(0"
		for range 3 {
			address, err := brokerproc.FreeAddr()
			if err != nil {
				t.Fatal(err)
			}
			setup += " " + address[strings.LastIndexByte(address, ':')+1:]
		}
		setup += ")\n"
	}
	script = regexp.MustCompile(`127\.0\.0\.1:(\d{3})\$?(\w)`).ReplaceAllString(script, "127.0.0.1:$${p${1}[${2}]}")
	script += `
oncemq consume payments -e | sed 's/^/stored: /'
oncemq topic describe payments --json
oncemq consume payments -e --profile app || echo "exit code $?"
`
	ctx, cancel := context.WithTimeout(t.Context(), 4*waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", setup+script)
	cmd.Dir, cmd.SysProcAttr = t.TempDir(), &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(oncemq(t))+":"+os.Getenv("PATH"), "XDG_CONFIG_HOME="+t.TempDir())
	out, err := cmd.CombinedOutput()
	for _, want := range []string{"stored: invoice 1\n", `"replication_factor":3`, "oncemq acl allow User:app --consume --topic payments", "exit code 1\n"} {
		if err != nil || !strings.Contains(string(out), want) {
			t.Fatalf("error %v, or no %q in\n%s", err, want, out)
		}
	}
}
