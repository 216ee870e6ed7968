//go:build integration

package e2e

import (
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

// TestGeneratedClient generates a Python client from the description that a node serves, and calls
// every operation with it. It needs Python 3.11 or later, and installs the generator from PyPI.
func TestGeneratedClient(t *testing.T) {
	t.Parallel()
	const files = "testdata/openapi/"
	dir := t.TempDir()
	run := func(command ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
		cmd.Env = append(os.Environ(), "PYTHONPATH="+dir, "PYTHONOPTIMIZE=", "no_proxy=127.0.0.1,"+os.Getenv("no_proxy"))
		if output, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", strings.Join(command, " "), err, output)
		}
	}
	python := filepath.Join(dir, "venv", "bin", "python")
	run("python3", "-m", "venv", filepath.Join(dir, "venv"))
	run(python, "-m", "pip", "install", "-q", "--no-compile", "--require-hashes", "-r", files+"requirements.txt")

	cluster := startClusterWith(t, brokerproc.ClusterConfig{
		Nodes: 3, Args: []string{"--schema-registry", fakeregistry.Start(t).URL},
		Set: []string{noLeaderRebalance, "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1"},
	})
	for _, command := range []string{
		"transaction enable",
		"user create app",
		"acl mode audit",
		"acl allow User:app --produce --topic payments",
		"quota set --user app producer_byte_rate=1MiB",
	} {
		mustRun(t, cluster.Node(0), "correct-horse-battery", strings.Fields(command)...)
	}
	eventually(t, func() (bool, string) { // another node may not have applied the setting yet
		client := newFranz(t, cluster.Node(0), kgo.TransactionalID("ledger"))
		defer client.Close()
		_, _, err := client.ProducerID(t.Context())
		return err == nil, fmt.Sprint("start a transactional producer: ", err)
	})

	url := "http://" + cluster.Config(0).HTTP
	run(python, "-m", "openapi_python_client", "generate", "--url", url+"/v1/openapi.yaml", "--fail-on-warning",
		"--config", files+"generator.yaml", "--meta", "none", "--output-path", filepath.Join(dir, "oncemq"))
	run(python, files+"round_trip.py", url, base64.StdEncoding.EncodeToString(fakeregistry.Payment{ID: "p-1", Customer: 7}.Avro()))
}
