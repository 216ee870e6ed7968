//go:build soak

package e2e

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
)

// startKafkajs runs testdata/kafkajs/transactions.js, and returns a function that gives it a command.
func startKafkajs(t *testing.T, topic string, brokers []string) (execute func(command string)) {
	dir := t.TempDir()
	noError(t, os.CopyFS(dir, os.DirFS("testdata/kafkajs")))
	install := exec.CommandContext(t.Context(), "npm", "ci", "--ignore-scripts")
	install.Dir = dir
	if out, err := install.CombinedOutput(); err != nil {
		t.Fatalf("npm ci: %v\n%s", err, out)
	}

	cmd := exec.CommandContext(t.Context(), "node", append([]string{"transactions.js", topic}, brokers...)...)
	cmd.Dir = dir
	cmd.Stderr = t.Output()
	stdin, err := cmd.StdinPipe()
	noError(t, err)
	stdout, err := cmd.StdoutPipe()
	noError(t, err)
	noError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the test's context has killed it

	results := bufio.NewScanner(stdout)
	return func(command string) {
		t.Helper()
		_, err := fmt.Fprintln(stdin, command)
		noError(t, err)
		if !results.Scan() || results.Text() != "ok" {
			t.Fatalf("kafkajs: %s = %q, want ok", command, results.Text())
		}
	}
}

// kafkajs never retries EndTxn. It must still commit a transaction that is open while a node restarts,
// and one that is open while the leadership returns.
func TestKafkajsCommitsThroughARollingRestart(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{
		noLeaderRebalance, "transactions.enable=true", "transaction.state.log.num.partitions=1",
	}})
	topic := replicatedTopic(t, c, nil)
	execute := startKafkajs(t, topic.Name, c.Addrs())

	var sent []string
	transact := func(whileOpen func()) {
		t.Helper()
		value := fmt.Sprint("payment-", len(sent))
		sent = append(sent, value)

		execute("send " + value)
		whileOpen()
		execute("commit")
	}

	// kafkajs asks a random node for its coordinator before each request. Twenty transactions make it
	// all but certain that it has asked each.
	work := func() {
		for range 20 {
			transact(func() {})
		}
	}

	work()
	state, err := rawtest.FindTopic(dialNode(t, c, 0), metadata.TransactionsTopic)
	noError(t, err)
	awaitCoordinator := func() {
		awaitFullISR(t, c, state)
		wantMetric(t, c.Node(leaderOf(t, c, state)), 1, "oncemq_transactions_open")
	}

	for node := range c.Nodes() {
		transact(func() {
			restartWith(t, c, node, oncemq(t))
			awaitCoordinator()
		})
		work()

		transact(func() {
			electPreferredLeader(t, c, state, 0)
			awaitCoordinator()
		})
		work()
	}

	eventually(t, func() (bool, string) { // the last marker follows its commit
		got := strings.Fields(mustRun(t, c.Node(0), "", "consume", topic.Name, "-e", "--isolation-level", "read_committed"))
		return slices.Equal(got, sent), fmt.Sprintf("committed records = %q, want %q", got, sent)
	})
}
