//go:build integration

package e2e

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// The commands of a new user's first pages work in reading order, and print what the pages show.
//
// Every sh block runs. A text block shows the stdout and stderr of the sh block before it, with
// "..." for omitted text. A command must succeed, unless the page shows a Kafka error for it.
func TestManualWalkthrough(t *testing.T) {
	t.Parallel()
	r := manualReader{t: t, dir: t.TempDir(), kafkaPort: ":0", httpPort: ":0", stopServer: func() {}}
	defer func() { r.stopServer() }()
	for _, page := range []string{"README.md", "docs/getting-started.md", "docs/duplicates.md"} {
		for _, e := range shellExamples(t, readPage(t, page)) {
			var got string
			for line := range strings.Lines(strings.ReplaceAll(e.script, "\\\n", "")) {
				out, err := r.run(line)
				if wantError := errorLine.MatchString(e.output); (err != nil) != wantError {
					t.Fatalf("%s: %serror = %v, want an error: %t\n%s", page, line, err, wantError, out)
				}
				got += out
			}
			if !e.matches(got) {
				t.Errorf("%s:\n%sprints:\n%sbut the page shows:\n%s", page, e.script, got, e.output)
			}
		}
	}
}

var (
	codeBlock = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$")
	errorLine = regexp.MustCompile(`(?m)^oncemq: .* [A-Z_]+: `)
	// omissions lets a quoted "..." match any lines if it stands alone, or else a part of its line.
	omissions = strings.NewReplacer("\n"+`\.\.\.`+"\n", `\n(.*\n)*`, `\.\.\.`, ".*")
	// serverLine matches a command that runs until Ctrl-C, without its comment.
	serverLine = regexp.MustCompile(`^oncemq (serve|dev)\b[^#\n]*`)
	// serverReady finds the Kafka and HTTP ports in the log of serve or the banner of dev.
	serverReady = regexp.MustCompile(`(?s)\bready\b.*?127\.0\.0\.1(:\d+).*? http[=:/]+[\w.]+(:\d+)\D`)
)

// shellExample is an sh block, with the output that its page shows, if any.
type shellExample struct{ script, output string }

// matches reports whether got is the output that the page shows. Any output matches if it shows none.
func (e shellExample) matches(got string) bool {
	want := omissions.Replace(regexp.QuoteMeta("\n" + e.output))
	return e.output == "" || regexp.MustCompile("^"+want+"$").MatchString("\n"+got)
}

func readPage(t *testing.T, path string) string {
	t.Helper()
	return ostest.ReadText(t, "../..", path)
}

// shellExamples returns the sh blocks of a text. It fails on a fenced block that it does not
// understand, so that no command goes untested.
func shellExamples(t *testing.T, markdown string) []shellExample {
	t.Helper()
	var examples []shellExample
	blocks := codeBlock.FindAllStringSubmatch(markdown, -1)
	for i, block := range blocks {
		switch language, body := block[1], block[2]; {
		case language == "sh":
			examples = append(examples, shellExample{script: body})
		case language == "text" && i > 0 && blocks[i-1][1] == "sh":
			examples[len(examples)-1].output = body
		case language != "java" && language != "promql" && language != "python":
			t.Fatalf("got this block, want sh, text after sh, java, python or promql:\n%s", block[0])
		}
	}
	if len(examples) == 0 || strings.Count(markdown, "```")+strings.Count(markdown, "~~~") != 2*len(blocks) {
		t.Fatalf("no sh block, or an indented or malformed fence, in the text that starts with %.60q", markdown)
	}
	return examples
}

// pageShell returns a command that runs script in bash, with oncemq on the PATH. The script's files
// and profiles go to dir. A timeout kills its children too.
func pageShell(t *testing.T, dir, script string) *exec.Cmd {
	t.Helper()
	oncemq(t) // the build does not count toward the timeout
	ctx, cancel := context.WithTimeout(t.Context(), 4*waitTimeout)
	t.Cleanup(cancel)
	return pageShellUntil(ctx, t, dir, script)
}

// pageShellUntil is pageShell for a command that runs until ctx ends.
func pageShellUntil(ctx context.Context, t *testing.T, dir, script string) *exec.Cmd {
	path := filepath.Dir(oncemq(t)) + ":" + os.Getenv("PATH")
	cmd := exec.CommandContext(ctx, "bash", "-euc", script)
	cmd.Dir, cmd.SysProcAttr = dir, &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.Env = append(os.Environ(), "PATH="+path, "XDG_CONFIG_HOME="+filepath.Join(dir, ".config"))
	return cmd
}

// manualReader has two terminals in one directory: one for a server, and one for other commands.
type manualReader struct {
	t   *testing.T
	dir string
	// kafkaPort and httpPort are the server's replacements for ":9092" and ":9644".
	kafkaPort, httpPort string
	stopServer          func()
	// serverInput is the server's stdin, at which `oncemq dev` takes faults.
	serverInput io.Writer
}

// run runs one command line, and returns its stdout and stderr.
func (r *manualReader) run(line string) (string, error) {
	if server := serverLine.FindStringSubmatch(line); server != nil {
		freePorts := map[string]string{"serve": " --listen 127.0.0.1:0 --http 127.0.0.1:0", "dev": " --port 0"}
		return r.startServer(server[0] + freePorts[server[1]]), nil
	}
	// The binary is already built, and the test suite cannot run inside itself. For these two
	// commands it is enough that their packages exist.
	if words := strings.Fields(line); len(words) > 2 && words[0] == "go" && (words[1] == "install" || words[1] == "test") {
		r.t.Logf("only checking the packages of: %s", line)
		out, err := exec.CommandContext(r.t.Context(), "go", "list", "-C", "../..", "-find", words[2]).CombinedOutput()
		return string(out), err
	}
	line = strings.NewReplacer(":9092", r.kafkaPort, ":9644", r.httpPort).Replace(line)
	script := fmt.Sprintf("set -o pipefail; export ONCEMQ_BOOTSTRAP=127.0.0.1%s; %s", r.kafkaPort, line)
	out, err := pageShell(r.t, r.dir, script).CombinedOutput()
	return string(out), err
}

// startServer replaces the running server, and returns what the new one prints until it is ready.
func (r *manualReader) startServer(line string) string {
	r.stopServer()
	log, err := os.Create(filepath.Join(r.t.TempDir(), "log"))
	if err != nil {
		r.t.Fatal(err)
	}
	defer func() { _ = log.Close() }()
	output := func() string {
		out, _ := os.ReadFile(log.Name())
		return string(out)
	}

	// A server has to outlast all commands of a page, so only its start and its stop have timeouts.
	ctx, kill := context.WithCancel(r.t.Context())
	r.t.Cleanup(kill)
	cmd := pageShellUntil(ctx, r.t, r.dir, "exec "+line)
	cmd.Stdout, cmd.Stderr = log, log
	if r.serverInput, err = cmd.StdinPipe(); err != nil {
		r.t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		r.t.Fatal(err)
	}
	r.stopServer = sync.OnceFunc(func() {
		defer time.AfterFunc(4*waitTimeout, kill).Stop()
		_ = cmd.Process.Signal(syscall.SIGTERM)
		if err := cmd.Wait(); err != nil {
			r.t.Errorf("%s: %v\n%s", line, err, output())
		}
	})
	eventually(r.t, func() (bool, string) { return serverReady.MatchString(output()), line + " is not ready" })
	ports := serverReady.FindStringSubmatch(output())
	r.kafkaPort, r.httpPort = ports[1], ports[2]
	return output()
}
