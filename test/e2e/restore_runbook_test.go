//go:build integration || soak

package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// twoCopies are the settings of a small cluster that acknowledges nothing with one copy.
var twoCopies = []string{
	"min.insync.replicas=2", "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1",
	"group.initial.rebalance.delay.ms=0",
}

// The steps of "Restore" in docs/operate.md have the effects that the page claims. They run as a
// drill, beside the original cluster.
func TestRestoreRunbook(t *testing.T) {
	t.Parallel()
	followRestoreRunbook(t, oncemq(t))
}

// followRestoreRunbook backs up a cluster with its own binary, and restores it with the current one.
func followRestoreRunbook(t *testing.T, binary string) {
	original := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Binary: binary, Set: twoCopies})
	dir := fillAndBackUp(t, original.Node(0))

	// Steps 2 to 4, for the first node.
	data, clusterID := restoreBackup(t, dir)
	pinned := fmt.Sprintf("cluster-id = %q\n", clusterID)
	checkOften := "[broker]\nlog.retention.check.interval.ms = 100\n"
	first := ownBroker(t, brokerproc.Config{Data: data, Set: twoCopies, Peer: freeAddr(t), Args: configArguments(t, pinned+checkOften)})
	wantUnderReplicated(t, first)

	// The new cluster ID keeps a node of the drill from joining the original by mistake.
	stray := append(serveArgs(t, t.TempDir()), "--peer-listen", freeAddr(t), "--join", original.Config(0).Peer)
	wantExitAndOutput(t, 2, "belongs to cluster", append(stray, configArguments(t, pinned)...)...)

	// Steps 4 and 5. No command adds the replicas.
	nodes := []*brokerproc.Broker{first}
	joining := configArguments(t, fmt.Sprintf("join = [%q]\n", first.Config().Peer)+pinned+checkOften)
	for range 2 {
		nodes = append(nodes, ownBroker(t, brokerproc.Config{Data: t.TempDir(), Set: twoCopies, Peer: freeAddr(t), Args: joining}))
	}
	runLine(t, first, "cluster status --wait")
	for topic, replicas := range map[string]int{"payments": 3, "kept": 3, "solo": 1, "__consumer_offsets": 3} {
		wantReplicaCount(t, first, topic, replicas)
	}
	awaitPrinted(t, first, "topic describe --under-replicated", `^$`)
	awaitPrinted(t, first, "group describe billing --json", `"committed_offset":1\b`)
	awaitPrinted(t, first, "consume expired -e", `^old\n$`)

	// Step 6. Of the records that are sent again, only the one that the backup lacks is stored.
	mustRun(t, first, "before\nafter\n", "produce", "payments")
	runLine(t, first, "backup "+t.TempDir())

	// Retention is paused, until the operator lowers it.
	runLine(t, first, "topic alter expired --config retention.ms=1")
	awaitPrinted(t, first, "topic describe expired --json", `"begin_offset":1\b`)

	// Step 7.
	for i, node := range nodes[1:] {
		cfg := node.Config()
		cfg.Args = configArguments(t, pinned+checkOften)
		terminate(t, node)
		nodes[i+1] = ownBroker(t, cfg)
		runLine(t, nodes[i+1], "cluster status --wait")
	}

	// The restored disk can now fail.
	noError(t, nodes[0].Kill())
	mustRun(t, nodes[1], "last\n", "produce", "payments")
	awaitPrinted(t, nodes[1], "group describe billing --json", `"committed_offset":1\b`)
	awaitPrinted(t, nodes[1], "consume payments -e -G billing", `^after\nlast\n$`)
	awaitPrinted(t, nodes[1], "consume payments -e", `^before\nafter\nlast\n$`)
	awaitPrinted(t, nodes[1], "consume kept -e", `^old\n$`)

	// The drill has not changed the original.
	awaitPrinted(t, original.Node(0), "consume payments -e", `^before\nafter\n$`)
	awaitPrinted(t, original.Node(0), "node list --json", `^(.*"up":true.*\n){3}$`)
}

// fillAndBackUp returns a backup that lacks the last record of the topic "payments". The records of
// "kept" and "expired" are past their retention.
func fillAndBackUp(t *testing.T, b *brokerproc.Broker) (dir string) {
	runLine(t, b, "topic create solo -p 1 --replication-factor 1")
	runLine(t, b, "topic create payments -p 1 --config dedup.by=content")
	mustRun(t, b, "before\n", "produce", "payments")
	runLine(t, b, "consume payments -e -G billing")

	for _, topic := range []string{"kept", "expired"} {
		runLine(t, b, "topic create -p 1 "+topic)
		old := &kgo.Record{Topic: topic, Value: []byte("old"), Timestamp: time.Now().AddDate(0, -1, 0)}
		noError(t, impatientClient(t, []string{b.Addr()}).ProduceSync(t.Context(), old).FirstErr())
	}

	dir = t.TempDir()
	if out, err := exec.CommandContext(t.Context(), b.Config().Binary, "backup", dir, "-b", b.Addr()).CombinedOutput(); err != nil {
		t.Fatalf("backup: %v\n%s", err, out)
	}

	mustRun(t, b, "after\n", "produce", "payments")
	return dir
}

// wantUnderReplicated checks that nothing calls the only node of a restored cluster healthy.
func wantUnderReplicated(t *testing.T, b *brokerproc.Broker) {
	t.Helper()
	awaitPrinted(t, b, "cluster status", `(?s)0 leaderless, 4 under-replicated.*to grow to 3 replicas`)
	awaitPrinted(t, b, "topic describe --under-replicated", `payments: 1 partition, replication factor 3`)
	wantExitAndOutput(t, 0, "topic payments is under-replicated", "topic", "describe", "-b", b.Addr())
	wantMetric(t, b, 4, "oncemq_partitions_under_replicated")
	wantTooFewReplicas(t, b, "payments")

	for want, path := range map[string]string{
		`"under_replicated":4`:   "cluster",
		`"under_replicated":1`:   "topics",
		`"replication_factor":3`: "topics/payments",
		`"grows_to":3`:           "topics/payments",
	} {
		// A response of a slow node has a warning in place of the missing replicas.
		eventually(t, func() (bool, string) {
			resp, err := http.Get("http://" + b.Config().HTTP + "/v1/" + path)
			noError(t, err)
			body, err := io.ReadAll(resp.Body)
			noError(t, resp.Body.Close())
			return strings.Contains(string(body), want), fmt.Sprintf("GET /v1/%s = %s, %v, want %s", path, body, err, want)
		})
	}
}

// wantTooFewReplicas checks that a topic rejects acks=all.
func wantTooFewReplicas(t *testing.T, b *brokerproc.Broker, topic string) {
	t.Helper()
	conn := dial(t, b)
	id, epoch, err := conn.InitProducerID()
	noError(t, err)

	eventually(t, func() (bool, string) {
		result, err := conn.Produce(rawclient.ProduceVersion, rawclient.Topic{Name: topic}, 0, rawclient.Idempotent(id, epoch, 0, []byte("rejected")).Bytes())
		if err != nil || result.Code == 0 {
			t.Fatalf("acks=all with one copy = %+v, %v, want NOT_ENOUGH_REPLICAS", result, err)
		}
		return result.Code == kerr.NotEnoughReplicas.Code, fmt.Sprintf("acks=all with one copy = %+v", result)
	})
}

func wantReplicaCount(t *testing.T, b *brokerproc.Broker, topic string, want int) {
	t.Helper()
	topics, err := kadm.NewClient(newFranz(t, b)).ListTopicsWithInternal(t.Context(), topic)
	noError(t, err)

	// Balancing may be moving a replica, which is then listed on both nodes.
	if got := topics[topic].Partitions[0].Replicas; len(got) < want {
		t.Fatalf("topic %s has the replicas %v, want %d", topic, got, want)
	}
	awaitPrinted(t, b, "topic describe "+topic, fmt.Sprint("replication factor ", want))
}

func restoreBackup(t *testing.T, dir string) (data, clusterID string) {
	t.Helper()
	data = t.TempDir()
	out, err := exec.CommandContext(t.Context(), oncemq(t), "restore", dir, "--data", data, "--json").Output()
	noError(t, err)

	var restored backup.Restored
	noError(t, json.Unmarshal(out, &restored))
	return data, *restored.ClusterID
}

// configArguments writes a configuration file, and returns the arguments that make a node read it.
func configArguments(t *testing.T, text string) []string {
	path := filepath.Join(t.TempDir(), "oncemq.toml")
	noError(t, os.WriteFile(path, []byte(text), 0o600))
	return []string{"--config", path}
}

func runLine(t *testing.T, b *brokerproc.Broker, line string) string {
	t.Helper()
	return mustRun(t, b, "", strings.Fields(line)...)
}

// awaitPrinted repeats a command until it succeeds with an output that matches pattern.
func awaitPrinted(t *testing.T, b *brokerproc.Broker, line, pattern string) {
	t.Helper()
	want := regexp.MustCompile(pattern)
	eventually(t, func() (bool, string) {
		e := runCLI(t, b, nil, strings.Fields(line)...)
		return e.code == 0 && want.MatchString(e.stdout), fmt.Sprintf("oncemq %s: want %s, got:\n%s%s", line, pattern, e.stdout, e.stderr)
	})
}
