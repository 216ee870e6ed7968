//go:build integration

package e2e

import (
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// devProcess is a running `oncemq dev`.
type devProcess struct {
	*command
	temp      string // its TMPDIR
	addresses []string
	console   string // URL of node 1
}

// startDev runs `oncemq dev` with args and reads its banner.
func startDev(t *testing.T, args ...string) *devProcess {
	t.Helper()
	temp := t.TempDir()
	d := &devProcess{command: startCommand(t, []string{"TMPDIR=" + temp}, append([]string{"dev"}, args...)...), temp: temp}
	_, list, _ := strings.Cut(d.awaitLine(d.stdout, "OnceMQ is ready"), "bootstrap.servers=")
	d.addresses = strings.Split(strings.TrimSpace(list), ",")
	d.console = strings.Fields(d.awaitLine(d.stdout, "Console: "))[1]
	d.awaitLine(d.stdout, "removes its data in "+temp)
	d.awaitLine(d.stdout, "oncemq consume invoices -b "+d.addresses[0])
	d.awaitLine(d.stdout, "Type here")
	return d
}

// enter types a console command and waits for its reply.
func (d *devProcess) enter(line, reply string) {
	d.t.Helper()
	d.write(line + "\n")
	d.awaitLine(d.stdout, reply)
}

// client runs a client command against the cluster and returns its stdout.
func (d *devProcess) client(stdin string, args ...string) string {
	d.t.Helper()
	return mustRunBinary(d.t, oncemq(d.t), stdin, append(args, "-b", strings.Join(d.addresses, ","))...)
}

func TestDevAppliesFaultsFromStdin(t *testing.T) {
	t.Parallel()
	d := startDev(t, "--nodes", "3", "--port", "0", "--log-level", "warn", "--set", "transactions.enable=true")
	d.client("", "transaction", "list") // fails while transactions are off
	d.client("", "topic", "create", "payments", "-p", "1")
	if response, err := http.Get(d.console + "v1/cluster"); err != nil || response.Body.Close() != nil || response.StatusCode != http.StatusOK {
		t.Errorf("GET %sv1/cluster = %v, %v", d.console, response, err)
	}
	d.enter("slow 3 1ms", "node 3 delays each fsync by 1ms")
	d.enter("drop", "will be dropped")
	d.client("40.00\n", "produce", "payments")
	d.awaitLine(d.stderr, "produce response dropped")
	d.enter("stop 1", "node 1 is stopped")
	d.enter("kill 2", "node 2 is killed")
	d.enter("kill 3", "node 3 is killed")
	d.enter("restart 1", "node 1 is waiting for a majority")
	d.enter("restart 2", "node 2 is ready")
	d.enter("restart 3", "node 3 is ready")
	if got := d.client("", "consume", "payments", "-e"); got != "40.00\n" {
		t.Errorf("consumed %q, want one record", got)
	}
}

func TestDevSurvivesInvalidCommandsAndEndOfStdin(t *testing.T) {
	t.Parallel()
	address := freeAddr(t)
	_, port, _ := net.SplitHostPort(address)
	d := startDev(t, "--port", port, "--set", "num.partitions=2")
	for line, want := range map[string]string{
		"restrat 1": "did you mean restart", "stop": "usage: stop NODE", "kill 2": "invalid node ID 2", "kill x": `invalid node ID "x"`,
		"slow 1 5": `invalid delay "5"`, "\x1b[2J": `"\x1b[2J"`, strings.Repeat("x", 5000): "line is longer than",
	} {
		d.write("\n" + line + "\n")
		d.awaitLine(d.stderr, want)
	}
	d.write("restart 1") // the last line needs no newline
	_ = d.stdin.Close()
	d.awaitLine(d.stdout, "node 1 is ready")
	client, err := rawclient.Dial(address, rawclient.Options{Timeout: waitTimeout})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := rawtest.CreateTopic(client, "payments", -1); err != nil {
		t.Fatal(err)
	}
	if resp, err := client.Metadata("payments"); err != nil || len(resp.Topics[0].Partitions) != 2 {
		t.Errorf("metadata = %+v, %v; want the two partitions of --set", resp, err)
	}
}

func TestDevRemovesItsDataOnSignal(t *testing.T) {
	t.Parallel()
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP} {
		// Under nohup a child would inherit an ignored SIGHUP, but not from a process that handles it.
		handled := make(chan os.Signal, 1)
		signal.Notify(handled, syscall.SIGHUP)
		d := startDev(t, "--port", "0")
		signal.Stop(handled)
		d.enter("slow 1 1h", "delays")
		if err := d.cmd.Process.Signal(sig); err != nil {
			t.Fatal(err)
		}
		d.mustExitClean(0, d.temp)
	}
}

func TestDevRemovesItsDataDespiteRepeatedInterrupts(t *testing.T) {
	t.Parallel()
	d := startDev(t, "--port", "0", "--nodes", "3")
	eventually(t, func() (bool, string) {
		_ = d.cmd.Process.Signal(syscall.SIGINT) // fails after the exit
		left, err := os.ReadDir(d.temp)
		return err == nil && len(left) == 0, "the data is not removed"
	})
}

// The test is not parallel: a child of another test would hold the pipe open between its fork and its
// exec, and the only write would then succeed.
func TestDevRemovesItsDataIfStdoutIsClosed(t *testing.T) {
	d := startDev(t, "--port", "0")
	_ = d.stdoutPipe.Close()
	d.write("help\n")
	d.mustExitClean(1, d.temp)
}

func TestDevRejectsInvalidFlags(t *testing.T) {
	t.Parallel()
	held := ostest.Listen(t)
	_, port, _ := net.SplitHostPort(held.Addr().String())
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{"--port " + port, 1, held.Addr().String() + ": address already in use: stop the other process, or choose another --port"},
		{"--port 0 --nodes 0", 2, "--nodes: invalid number of nodes 0"},
		{"--port 65535 --nodes 2", 2, "--port: invalid port 65535"},
		{"--port 0 --set num.partition=2", 2, "did you mean num.partitions"},
		{"--port 0 --log-level loud", 2, "--log-level: must be one of"},
	} {
		code, output := runToEnd(t, strings.Fields("dev "+c.args)...)
		if code != c.code || !strings.Contains(output, c.want) {
			t.Errorf("dev %s: code %d and %q, want %d and %q", c.args, code, output, c.code, c.want)
		}
	}
}
