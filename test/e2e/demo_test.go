//go:build integration

package e2e

import (
	"encoding/json"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// startDemo runs `oncemq demo` with a TMPDIR of its own.
func startDemo(t *testing.T, tmp string, args ...string) *command {
	t.Helper()
	return startCommand(t, []string{"TMPDIR=" + tmp}, append([]string{"demo"}, args...)...)
}

// mustExitClean is mustExit for a command that must leave nothing in its TMPDIR.
func (r *command) mustExitClean(code int, tmp string) (stdout, stderr string) {
	r.t.Helper()
	stdout, stderr = r.mustExit(code)
	if left, err := os.ReadDir(tmp); err != nil || len(left) > 0 {
		r.t.Errorf("TMPDIR has %v, %v; want nothing", left, err)
	}
	return stdout, stderr
}

func TestDemoPrintsPlainTextIn80Columns(t *testing.T) {
	t.Parallel()
	tmp := t.TempDir()
	out, _ := startDemo(t, tmp, "--all").mustExitClean(0, tmp)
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
	tmp := t.TempDir()
	out, _ := startDemo(t, tmp, "--json", "--overflow-window", "--kill-leader").mustExitClean(0, tmp)
	for line := range strings.Lines(out) {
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
			tmp := t.TempDir()
			p := startDemo(t, tmp, "--all")
			p.awaitLine(p.stdout, "\n") // the first line follows the start of the brokers
			for range 2 {
				_ = p.cmd.Process.Signal(sig) // the second may find the process gone
			}
			if out, _ := p.mustExitClean(130, tmp); strings.Contains(out, "One invoice") {
				t.Errorf("the demo ran to its end:\n%s", out)
			}
		})
	}
}

func TestDemoEndsQuietlyWhenItsReaderExits(t *testing.T) {
	t.Parallel()
	tmp := t.TempDir()
	p := startDemo(t, tmp, "--all")
	p.awaitLine(p.stdout, "\n") // the first line follows the start of the brokers
	if err := p.stdoutPipe.Close(); err != nil {
		t.Fatal(err)
	}
	if _, stderr := p.mustExitClean(0, tmp); stderr != "" {
		t.Errorf("stderr = %q, want nothing", stderr)
	}
}

func TestDemoNamesAnUnusableTMPDIR(t *testing.T) {
	t.Parallel()
	parent := t.TempDir()
	tmp := filepath.Join(parent, "missing")
	out, message := startDemo(t, tmp).mustExitClean(1, parent)
	if out != "" || !strings.Contains(message, "create temporary directory") || !strings.Contains(message, tmp) {
		t.Errorf("stdout = %q, stderr = %q, want only an error that names %s", out, message, tmp)
	}
}
