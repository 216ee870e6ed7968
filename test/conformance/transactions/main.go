// Command transactions checks that OnceMQ responds to the edge cases of transactions as Apache
// Kafka does.
//
//	# OnceMQ, against the outcomes in scenarios.txt
//	go test -tags integration ./test/conformance/transactions
//	# Apache Kafka 4.4, which it starts, against the same
//	go run ./test/conformance/transactions
//	# record Kafka's outcomes in scenarios.txt
//	go run ./test/conformance/transactions --write
//
// scenarios.txt describes its own format, and gives the reason for each deliberate difference.
package main

import (
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/test/internal/runner"
	"github.com/oncemq/oncemq/test/internal/stepscript"
)

//go:embed scenarios.txt
var scenarios string

// settings are those of both brokers.
var settings = []string{
	"group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1",
	"transaction.state.log.num.partitions=1", "transaction.state.log.replication.factor=1", "transaction.max.timeout.ms=900000",
}

var kafkaSettings = []string{"transaction.state.log.min.isr=1", "transaction.abort.timed.out.transaction.cleanup.interval.ms=100"}

const runTimeout = 5 * time.Minute

func main() {
	runner.Main("transactions", func(args []string) (write bool, err error) {
		flags := flag.NewFlagSet("transactions", flag.ExitOnError)
		flags.BoolVar(&write, "write", false, "write the outcomes to test/conformance/transactions/scenarios.txt instead of comparing them")
		err = runner.Parse(flags, args)
		return write, err
	}, run)
}

func run(ctx context.Context, write bool, out io.Writer) error {
	s := stepscript.Parse(scenarios)
	outcomes, err := playOnKafka(ctx, s)
	if err != nil {
		return err
	}
	if write {
		return os.WriteFile(filepath.Join("test", "conformance", "transactions", "scenarios.txt"), []byte(s.Record(outcomes)), 0o644)
	}
	if err := s.Compare(outcomes, stepscript.Step.Kafka); err != nil {
		return err
	}
	fmt.Fprintf(out, "Apache Kafka's %d outcomes match scenarios.txt\n", len(outcomes))
	return nil
}

func playOnKafka(ctx context.Context, s stepscript.Script) (_ []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()
	dir, err := os.MkdirTemp("", "oncemq-transactions-")
	if err != nil {
		return nil, fmt.Errorf("create working directory: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	lib, err := apachekafka.Download(ctx, dir)
	if err != nil {
		return nil, err
	}
	cluster, err := apachekafka.Start(ctx, apachekafka.Config{Lib: lib, Dir: dir, Nodes: 1, Set: append(kafkaSettings, settings...)})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()
	if _, err := cluster.AwaitReady(ctx); err != nil {
		return nil, err
	}
	return play(ctx, cluster.Addr(0), s)
}
