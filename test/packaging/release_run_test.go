//go:build soak

package packaging_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// releaseRun runs a command, which must succeed, and returns its standard output.
func releaseRun(t *testing.T, name string, args ...string) string {
	t.Helper()
	return releaseOutput(t, exec.CommandContext(t.Context(), name, args...))
}

func releaseOutput(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s%s", cmd, err, out, &stderr)
	}
	return string(out)
}

// releaseFile returns the absolute path of the only file in dist/ whose name ends in suffix.
func releaseFile(t *testing.T, suffix string) string {
	t.Helper()
	dist, err := filepath.Abs("../../dist")
	files, _ := filepath.Glob(filepath.Join(dist, "*"+suffix))
	if err != nil || len(files) != 1 {
		t.Fatalf("dist/*%s matches %q (%v), want one file; run `make packages`", suffix, files, err)
	}
	return files[0]
}

// releaseWrite writes an executable file, and creates its directory.
func releaseWrite(t *testing.T, path, content string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o755)); err != nil {
		t.Fatal(err)
	}
}

func releaseContains(t *testing.T, subject, text string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(text, want) {
			t.Errorf("%s lacks %q:\n%.2000s", subject, want, text)
		}
	}
}

// unitCommand returns the ExecStart of a unit file, with its paths moved below root.
func unitCommand(t *testing.T, root, unit string) []string {
	t.Helper()
	start := regexp.MustCompile(`(?m)^ExecStart=(.*)$`).FindStringSubmatch(ostest.ReadText(t, unit))
	if start == nil {
		t.Fatalf("%s has no ExecStart", unit)
	}
	command := strings.Fields(start[1])
	for i, word := range command {
		if filepath.IsAbs(word) {
			command[i] = root + word
		}
	}
	return command
}

// releaseBroker is a broker that runs from a given command line, on free ports.
type releaseBroker struct {
	cmd         *exec.Cmd
	exited      context.Context
	kafka, http string
}

// releaseServe runs a command outside the checkout with only the variables env, and waits for its
// readiness notification as systemd does.
func releaseServe(t *testing.T, command []string, env ...string) *releaseBroker {
	t.Helper()
	kafka, web := freeAddr(t), freeAddr(t)
	socket := "@oncemq-test-" + kafka // abstract, so that it is reachable under chroot
	manager, err := net.ListenPacket("unixgram", socket)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Dir, cmd.Stderr = t.TempDir(), t.Output()
	cmd.Env = append([]string{"NOTIFY_SOCKET=" + socket}, env...)
	cmd.Env = append(cmd.Env, "ONCEMQ_LISTEN="+kafka, "ONCEMQ_HTTP="+web)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	exited, exit := context.WithCancel(context.Background())
	go func() {
		defer exit()
		_ = cmd.Wait() // stop reads the exit code
		_ = manager.Close()
	}()
	t.Cleanup(func() { <-exited.Done() })
	message := make([]byte, 64)
	if n, _, err := manager.ReadFrom(message); string(message[:n]) != "READY=1" {
		t.Fatalf("%v: notification = %q, %v, want READY=1", cmd, message[:n], err)
	}
	return &releaseBroker{cmd: cmd, exited: exited, kafka: kafka, http: web}
}

func (b *releaseBroker) stop(t *testing.T) {
	t.Helper()
	if err := b.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if <-b.exited.Done(); !b.cmd.ProcessState.Success() {
		t.Fatalf("after SIGTERM: %v", b.cmd.ProcessState)
	}
}

// roundTrip produces value with a binary, and checks that the topic then holds the earlier values
// and that one.
func (b *releaseBroker) roundTrip(t *testing.T, binary, value string, earlier ...string) {
	t.Helper()
	if len(earlier) == 0 {
		releaseRun(t, binary, "topic", "create", "payments", "--partitions", "1", "--bootstrap", b.kafka)
	}
	produce := exec.CommandContext(t.Context(), binary, "produce", "payments", "--bootstrap", b.kafka)
	produce.Stdin = strings.NewReader(value + "\n")
	releaseOutput(t, produce)
	want := strings.Join(append(earlier, value, ""), "\n")
	if got := releaseRun(t, binary, "consume", "payments", "-e", "--bootstrap", b.kafka); got != want {
		t.Fatalf("consumed %q, want %q", got, want)
	}
}

// checkConsole loads the console's page and the files that it names.
func (b *releaseBroker) checkConsole(t *testing.T) {
	t.Helper()
	page := b.get(t, "")
	files := submatches(`(?:src|href)="/?(console/[^"]+)"`, page)
	if len(files) == 0 {
		t.Fatalf("the console's page names no files:\n%s", page)
	}
	for _, file := range files {
		b.get(t, file)
	}
	releaseContains(t, "/v1/topics", b.get(t, "v1/topics"), `"payments"`)
}

func (b *releaseBroker) get(t *testing.T, path string) string {
	t.Helper()
	body, err := fetch(http.DefaultClient, newGet(t, "http://"+b.http+"/"+path))
	if err != nil {
		t.Fatal(err)
	}
	return body
}
