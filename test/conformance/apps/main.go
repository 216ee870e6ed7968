// Command apps runs unmodified applications that keep their state in Kafka topics against three
// OnceMQ nodes.
//
//	go run ./test/conformance/apps                           # all applications
//	go run ./test/conformance/apps --only streams-eos-short  # as in `make conformance`
//	go run ./test/conformance/apps --only migration          # as in `make integration`
//
// Each application works until compaction has left gaps in its state topics, and goes on while
// every node is killed in turn. Then it is killed itself, and must resume from those topics. It is
// killed only after it has committed its progress, so that even an at-least-once application must
// produce exact results.
//
// The checks of exactly-once modes (Flink's, and those with "eos" in their names) turn transactions
// on. They kill nodes and the application under load, while a transaction is open, and each result
// must still be committed once.
//
// The checks "quix" and "spark" get the same kills while they merge topics with each kind of gap.
// They resume from a consumer group's offsets and from a checkpoint.
//
// The check "debezium-outbox" kills Connect before it has committed its progress, so that the
// topic's idempotency keys must drop the repeated events.
//
// The check "migration" moves from Apache Kafka to OnceMQ with `oncemq mirror`, and "way-back" moves
// the other way with MirrorMaker. The checks "from-kafka-*" follow the guide from three releases.
//
// A failed run keeps its directory, with all logs.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/test/internal/runner"
)

// An application is a name and the steps that check it.
type application struct {
	name  string
	steps func(*fixture) []step
}

// A step is a part of a check. Its context ends after stepTimeout, or when a program exits.
type step struct {
	name string
	run  func(context.Context) error
}

var applications = []application{
	{"connect", connectSteps},
	{"debezium", debeziumSteps},
	{"debezium-outbox", outboxRouterSteps},
	{"streams", streamsSteps},
	{"spring", springSteps},
	{"quix", quixSteps},
	{"spark", sparkSteps},
	{"active-active", activeActiveSteps},
	{"migration", migrationSteps},
	{"from-kafka-2.8", zooKeeperMigrationSteps},
	{"from-kafka-3.7", tieredMigrationSteps},
	{"from-kafka-4.4", queueMigrationSteps},
	{"way-back", wayBackSteps},
	{"streams-eos", streamsExactlyOnceSteps},
	{"streams-eos-short", streamsShortSteps},
	{"flink-incrementing", flinkSteps("INCREMENTING")},
	{"flink-pooling", flinkSteps("POOLING")},
	{"spring-eos", springExactlyOnceSteps},
	{"connect-eos", connectExactlyOnceSteps},
	{"mirrormaker-eos", mirrorExactlyOnceSteps},
	{"unsupported", unsupportedSteps},
}

// stepTimeout allows for downloads, and for a JVM that starts on a heavily loaded machine.
const stepTimeout = 5 * time.Minute

type config struct {
	applications []application
	binary       string
}

func main() { runner.Main("apps", parse, run) }

func parse(args []string) (cfg config, err error) {
	var names []string
	for _, app := range applications {
		names = append(names, app.name)
	}
	flags := flag.NewFlagSet("apps", flag.ContinueOnError)
	only := flags.String("only", strings.Join(names, ","), "comma-separated applications to run")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build ./cmd/oncemq)")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	for name := range strings.SplitSeq(*only, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			return cfg, fmt.Errorf("unknown application %q: must be one of %s", name, strings.Join(names, ", "))
		}
		cfg.applications = append(cfg.applications, applications[i])
	}
	return cfg, nil
}

func run(ctx context.Context, cfg config, out io.Writer) error {
	root, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}").Output()
	if err != nil {
		return fmt.Errorf("find module root: %w", err)
	}
	// Every JVM, Maven included, is short-lived: the optimizing compiler would only cost time.
	if err := os.Setenv("JDK_JAVA_OPTIONS", "-XX:TieredStopAtLevel=1"); err != nil {
		return fmt.Errorf("set Java options: %w", err)
	}
	dir, err := os.MkdirTemp("", "oncemq-apps-")
	if err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	binary, err := runner.Binary(ctx, cfg.binary, dir)
	if err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	var failures []error
	for _, app := range cfg.applications {
		fmt.Fprintln(out, app.name)
		f := &fixture{root: strings.TrimSpace(string(root)), binary: binary, downloads: dir, dir: filepath.Join(dir, app.name)}
		if err := errors.Join(runSteps(ctx, f, app, out), f.close()); err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", app.name, err))
		}
	}
	if len(failures) > 0 {
		return fmt.Errorf("%w\nlogs and data are in %s", errors.Join(failures...), dir)
	}
	return os.RemoveAll(dir)
}

// runSteps starts a cluster and runs an application's steps until one fails.
func runSteps(ctx context.Context, f *fixture, app application, out io.Writer) error {
	ctx, f.abort = context.WithCancelCause(ctx)
	defer f.abort(nil)
	for _, s := range append([]step{{"start three nodes", f.startCluster}}, app.steps(f)...) {
		started := time.Now()
		stepCtx, cancel := context.WithTimeout(ctx, stepTimeout)
		err := s.run(stepCtx)
		cancel()
		if err != nil {
			fmt.Fprintf(out, "  FAIL %s\n", s.name)
			return fmt.Errorf("%s: %w", s.name, err)
		}
		fmt.Fprintf(out, "  ok   %s (%.1f s)\n", s.name, time.Since(started).Seconds())
	}
	return nil
}
