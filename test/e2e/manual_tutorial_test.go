//go:build integration

package e2e

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
)

// The commands of the tutorial work in reading order, and print what the page shows.
func TestManualTutorial(t *testing.T) {
	t.Parallel()
	// This sentence tells the reader to repeat each later command until it prints its output.
	once, repeated, found := strings.Cut(readPage(t, "docs/tutorial.md"), "From here on, if the page shows an output")
	if !found {
		t.Fatal("the tutorial does not say from where its commands may be repeated")
	}
	examples := shellExamples(t, once)

	cluster := manualReader{t: t, dir: t.TempDir(), stopServer: func() {}}
	defer func() { cluster.stopServer() }()
	banner, err := cluster.run(examples[0].script)
	noError(t, err)
	brokers := regexp.MustCompile(`bootstrap\.servers=(\S+)`).FindStringSubmatch(banner)[1]
	provider := freeAddr(t)

	terminal := openTutorialTerminal(t, brokers)
	addresses := strings.NewReplacer("127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094", brokers, "127.0.0.1:8080", provider)
	works := func(e shellExample) (bool, string) {
		got, succeeded := terminal.run(addresses.Replace(e.script))
		return succeeded && e.matches(got), fmt.Sprintf("%ssucceeded: %t, output:\n%sthe page shows:\n%s", e.script, succeeded, got, e.output)
	}
	mustWork := func(e shellExample) {
		if ok, report := works(e); !ok {
			t.Fatal(report)
		}
	}

	for _, e := range examples[1:] {
		mustWork(e)
	}
	killed := false
	for _, e := range shellExamples(t, repeated) {
		if strings.Contains(e.script, "shop.py") {
			killSecondNode(t, cluster.serverInput, brokers)
			killed = true
		}
		if e.output == "" {
			mustWork(e)
			continue
		}
		eventually(t, func() (bool, string) { return works(e) })
	}
	if !killed {
		t.Error("the tutorial has no step at which to kill a node")
	}
}

// killSecondNode types the tutorial's fault into `oncemq dev`, and waits until the node's port is closed.
func killSecondNode(t *testing.T, dev io.Writer, brokers string) {
	_, err := fmt.Fprintln(dev, "kill 2")
	noError(t, err)

	eventually(t, func() (bool, string) {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", strings.Split(brokers, ",")[1])
		if err == nil {
			noError(t, conn.Close())
		}
		return err != nil, "node 2 still accepts connections"
	})
}

// tutorialTerminal is one shell, which keeps its directory, variables and jobs between scripts.
type tutorialTerminal struct {
	t       *testing.T
	input   io.Writer
	results *bufio.Reader
}

// openTutorialTerminal starts a shell in a clone that has only the examples, with an empty PostgreSQL
// server. The end of the test kills the shell and its jobs.
func openTutorialTerminal(t *testing.T, brokers string) tutorialTerminal {
	clone := filepath.Join(t.TempDir(), "oncemq")
	noError(t, os.CopyFS(filepath.Join(clone, "examples"), os.DirFS("../../examples")))
	psql, err := pgtest.Program("psql")
	noError(t, err)
	host, port, err := net.SplitHostPort(pgtest.New(t, pgtest.Options{}).Addr)
	noError(t, err)

	shell := exec.CommandContext(t.Context(), "bash")
	shell.Dir = clone
	shell.Env = append(os.Environ(),
		"PATH="+strings.Join([]string{filepath.Dir(oncemq(t)), filepath.Dir(psql), os.Getenv("PATH")}, ":"),
		"XDG_CONFIG_HOME="+t.TempDir(),
		"ONCEMQ_BOOTSTRAP="+brokers,
		"PGHOST="+host,
		"PGPORT="+port,
		"PGUSER="+pgtest.User,
	)
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) }

	input, err := shell.StdinPipe()
	noError(t, err)
	results, err := shell.StdoutPipe()
	noError(t, err)
	noError(t, shell.Start())
	t.Cleanup(func() { _ = shell.Wait() })

	_, err = fmt.Fprintln(input, "set -o pipefail; trap 'result=failed' ERR")
	noError(t, err)
	return tutorialTerminal{t: t, input: input, results: bufio.NewReader(results)}
}

// run returns the stdout and stderr of a script, and whether all its commands have succeeded.
func (s tutorialTerminal) run(script string) (output string, succeeded bool) {
	s.t.Helper()
	path := filepath.Join(s.t.TempDir(), "script")
	noError(s.t, os.WriteFile(path, []byte(script), 0o600))

	_, err := fmt.Fprintf(s.input, "result=ok; . '%s' </dev/null >'%[1]s.out' 2>&1; echo $result\n", path)
	noError(s.t, err)
	result, err := s.results.ReadString('\n')
	noError(s.t, err)

	out := ostest.Read(s.t, path+".out")
	return string(out), result == "ok\n"
}
