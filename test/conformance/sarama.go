package main

import (
	"context"
	_ "embed"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// saramaTests selects sarama's functional tests that use transactions.
const saramaTests = "^TestFunc(Txn|InitProducerId|.*Transactions$)|^TestReadOnlyAndAllCommittedMessages$"

// saramaSetup replaces the functions of sarama's tests that need Docker or Toxiproxy.
//
//go:embed sarama_setup.txt
var saramaSetup string

// runSarama runs saramaTests in a copy of sarama's module.
func runSarama(ctx context.Context, env suiteEnv) (string, testResults, error) {
	version, module, err := goModule(ctx, env.sources, "github.com/IBM/sarama")
	if err != nil {
		return "", nil, err
	}
	copied := filepath.Join(env.dir, "sarama")
	if err := copySarama(module, copied); err != nil {
		return "", nil, fmt.Errorf("copy sarama: %w", err)
	}

	// The tests of DescribeTransactions and ListTransactions send one request and do not retry.
	// sarama's own setup waits for preferred leaders, but not for those of __transaction_state.
	if err := settleTransactionCoordinators(env.cluster.Addrs()); err != nil {
		return "", nil, err
	}

	control := httptest.NewServer(nodeControl(env.cluster))
	defer control.Close()
	results, err := goTest(ctx, copied, []string{"SUITE_BROKERS=" + strings.Join(env.cluster.Addrs(), ","), "SUITE_CONTROL=" + control.URL},
		"-tags=functional", "-run="+saramaTests, ".")
	return version, results, err
}

// copySarama copies the module, adds saramaSetup, and renames the functions that it replaces.
func copySarama(module, copied string) error {
	if err := os.CopyFS(copied, os.DirFS(module)); err != nil {
		return err
	}
	path := filepath.Join(copied, "functional_test.go")
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	text := string(content)
	for _, name := range []string{"existingEnvironment", "resetProxies", "startDockerTestBroker", "stopDockerTestBroker"} {
		text = strings.Replace(text, "func "+name+"(", "func "+name+"Replaced(", 1)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(copied, "oncemq_test.go"), []byte(saramaSetup), 0o644)
}

// nodeControl lets tests stop and start the node with a Kafka address, given in the parameter addr.
// Like `docker compose stop`, it stops a node with SIGTERM.
func nodeControl(cluster *brokerproc.Cluster) http.Handler {
	mux := http.NewServeMux()
	handle := func(pattern string, action func(context.Context, int) error) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			node := slices.Index(cluster.Addrs(), r.FormValue("addr"))
			if node < 0 {
				http.Error(w, "no node has this address", http.StatusNotFound)
			} else if err := action(r.Context(), node); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
			}
		})
	}
	handle("POST /stop", func(ctx context.Context, node int) error {
		_, err := cluster.Node(node).Terminate(ctx)
		return err
	})
	handle("POST /start", func(ctx context.Context, node int) error {
		if err := cluster.Start(node); err != nil {
			return err
		}
		_, err := cluster.Node(node).AwaitReady(ctx)
		return err
	})
	return mux
}
