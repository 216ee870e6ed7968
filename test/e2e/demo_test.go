//go:build integration

package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// demoProcess is a running `oncemq demo` with a TMPDIR of its own.
type demoProcess struct {
	cmd    *exec.Cmd
	tmp    string
	stdout io.ReadCloser
	stderr strings.Builder
}

func startDemo(t *testing.T, tmp string, args ...string) *demoProcess {
	t.Helper()
	binary := oncemq(t)
	ctx, cancel := context.WithTimeout(t.Context(), 4*waitTimeout)
	t.Cleanup(cancel)
	p := &demoProcess{cmd: exec.CommandContext(ctx, binary, append([]string{"demo"}, args...)...), tmp: tmp}
	p.cmd.Env, p.cmd.Stderr = append(os.Environ(), "TMPDIR="+tmp), &p.stderr
	var err error
	if p.stdout, err = p.cmd.StdoutPipe(); err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// finish returns the rest of the output, and checks the exit code and that no file is left.
func (p *demoProcess) finish(t *testing.T, wantCode int) string {
	t.Helper()
	out, _ := io.ReadAll(p.stdout) // fails if the test has closed it
	_ = p.cmd.Wait()
	if code := p.cmd.ProcessState.ExitCode(); code != wantCode {
		t.Fatalf("%v, want exit code %d\n%s%s", p.cmd.ProcessState, wantCode, out, p.stderr.String())
	}
	if left, _ := os.ReadDir(p.tmp); len(left) > 0 {
		t.Errorf("left in TMPDIR: %v", left)
	}
	return string(out)
}

// awaitBrokers waits for the first line, which follows the start of the brokers.
func (p *demoProcess) awaitBrokers(t *testing.T) {
	t.Helper()
	if _, err := bufio.NewReader(p.stdout).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
}

func TestDemoPrintsPlainTextIn80Columns(t *testing.T) {
	t.Parallel()
	out := startDemo(t, t.TempDir(), "--all").finish(t, 0)
	for line := range strings.Lines(out) {
		if len(line) > 81 || strings.Contains(line, "\x1b") {
			t.Errorf("line is too long or has an escape sequence: %q", line)
		}
	}
	if scenes := strings.Count("\n"+out, "\n== "); scenes != 9 || !strings.Contains(out, "finds seq 0 in its window") ||
		!strings.HasSuffix(strings.Join(strings.Fields(out), " "), "One invoice: 3 charges of 40.00 without idempotence, 1 with it. "+
			"Sent again by applications: 4 charges without idempotency keys, 1 with them.") {
		t.Errorf("want 9 scenes, a deduplicated retry and the summary:\n%s", out)
	}
}

func TestDemoJSONEndsWithTheCopies(t *testing.T) {
	t.Parallel()
	var event struct {
		Type, Scene string
		Without     int `json:"copies_without_idempotence"`
		With        int `json:"copies_with_idempotence"`
		WithoutKeys int `json:"copies_without_keys"`
		WithKeys    int `json:"copies_with_keys"`
	}
	var scenes []string
	for line := range strings.Lines(startDemo(t, t.TempDir(), "--json", "--overflow-window", "--kill-leader").finish(t, 0)) {
		event.Type = ""
		if err := json.Unmarshal([]byte(line), &event); err != nil || event.Type == "" {
			t.Fatalf("line without a type: %s (%v)", line, err)
		}
		if event.Type == "scene" {
			scenes = append(scenes, event.Scene)
		}
	}
	if want := []string{"without_idempotence", "with_idempotence", "without_keys", "with_keys", "kill_leader", "overflow_window"}; !slices.Equal(scenes, want) {
		t.Errorf("scenes = %v, want %v", scenes, want)
	}
	if event.Type != "summary" || event.Without != 3 || event.With != 1 || event.WithoutKeys != 4 || event.WithKeys != 1 {
		t.Errorf("last line = %+v, want a summary with 3, 1, 4 and 1 copies", event)
	}
}

func TestDemoCleansUpAfterRepeatedSignals(t *testing.T) {
	t.Parallel()
	// Under nohup a child would inherit an ignored SIGHUP, unless this process handles it.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	t.Cleanup(func() { signal.Stop(hangups) })
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP} {
		t.Run(sig.String(), func(t *testing.T) {
			t.Parallel()
			p := startDemo(t, t.TempDir(), "--all")
			p.awaitBrokers(t)
			for range 2 {
				_ = p.cmd.Process.Signal(sig) // the second may find the process gone
			}
			if out := p.finish(t, 130); strings.Contains(out, "One invoice") {
				t.Errorf("the demo ran to its end:\n%s", out)
			}
		})
	}
}

func TestDemoEndsQuietlyWhenItsReaderExits(t *testing.T) {
	t.Parallel()
	p := startDemo(t, t.TempDir(), "--all")
	p.awaitBrokers(t)
	if err := p.stdout.Close(); err != nil {
		t.Fatal(err)
	}
	if p.finish(t, 0); p.stderr.Len() > 0 {
		t.Errorf("stderr = %q, want nothing", p.stderr.String())
	}
}

func TestDemoNamesAnUnusableTMPDIR(t *testing.T) {
	t.Parallel()
	p := startDemo(t, filepath.Join(t.TempDir(), "missing"))
	out, message := p.finish(t, 1), p.stderr.String()
	if out != "" || !strings.Contains(message, "create temporary directory") || !strings.Contains(message, p.tmp) {
		t.Errorf("stdout = %q, stderr = %q, want only an error that names %s", out, message, p.tmp)
	}
}
