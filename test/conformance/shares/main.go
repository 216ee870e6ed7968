// Command shares checks that OnceMQ responds to the requests of share groups as Apache Kafka does.
//
//	# OnceMQ, against the outcomes in scenarios.txt
//	go test -tags integration ./test/conformance/shares
//	# Apache Kafka 4.4, which it starts, against the same
//	go run ./test/conformance/shares
//	# record Kafka's outcomes in scenarios.txt
//	go run ./test/conformance/shares --write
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
	"slices"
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
	"transaction.state.log.num.partitions=1", "transaction.state.log.replication.factor=1",
	"group.share.min.record.lock.duration.ms=1000",
	// No member or lock expires, unless a scenario shortens the time.
	"group.share.session.timeout.ms=600000", "group.share.max.session.timeout.ms=600000",
	"group.share.record.lock.duration.ms=600000", "group.share.max.record.lock.duration.ms=600000",
}

// kafkaSettings make Kafka compute an assignment in the heartbeat that needs it.
var kafkaSettings = []string{
	"group.share.assignment.interval.ms=0", "group.share.assignor.offload.enable=false",
	"share.coordinator.state.topic.num.partitions=1", "transaction.state.log.min.isr=1",
}

const runTimeout = 10 * time.Minute

func main() {
	runner.Main("shares", func(args []string) (write bool, err error) {
		flags := flag.NewFlagSet("shares", flag.ExitOnError)
		flags.BoolVar(&write, "write", false, "write the outcomes to test/conformance/shares/scenarios.txt instead of comparing them")
		err = runner.Parse(flags, args)
		return write, err
	}, run)
}

func run(ctx context.Context, write bool, out io.Writer) error {
	s := stepscript.Parse(scenarios)
	if write {
		outcomes, err := playOnKafka(ctx, s, func(stepscript.Step) string { return unknown })
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join("test", "conformance", "shares", "scenarios.txt"), []byte(s.Record(outcomes)), 0o644)
	}

	outcomes, err := playOnKafka(ctx, s, stepscript.Step.Kafka)
	if err != nil {
		return err
	}
	if err := s.Compare(outcomes, stepscript.Step.Kafka); err != nil {
		return err
	}
	fmt.Fprintf(out, "Apache Kafka's %d outcomes match scenarios.txt\n", len(outcomes))
	return nil
}

func playOnKafka(ctx context.Context, s stepscript.Script, want func(stepscript.Step) string) (_ []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()

	dir, err := os.MkdirTemp("", "oncemq-shares-")
	if err != nil {
		return nil, fmt.Errorf("create working directory: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	lib, err := apachekafka.Download(ctx, dir)
	if err != nil {
		return nil, err
	}
	cluster, err := apachekafka.Start(ctx, apachekafka.Config{Lib: lib, Dir: dir, Nodes: 1, Set: slices.Concat(kafkaSettings, settings), Brief: true})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()

	if _, err := cluster.AwaitReady(ctx); err != nil {
		return nil, err
	}
	return play(ctx, cluster.Addr(0), s, want)
}
