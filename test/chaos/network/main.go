// Command network runs unmodified client libraries over a faulty network. It checks that every
// record is stored once, in order and at the acknowledged offset, however many responses are lost.
//
//	go run ./test/chaos/network
//
// The broker runs behind internal/tools/verify/faultproxy, which drops responses, closes connections in
// the middle of a frame, and delays and fragments traffic. franz-go, sarama, kcat (librdkafka) and,
// if listed in --clients, Apache Kafka's Java client produce small idempotent batches with acks=all
// to the same three partitions. The log is then read directly from the broker and checked twice: by
// internal/tools/verify/history against what the clients reported, and by internal/tools/verify/wiretap against
// every response, including the dropped ones. With --duration this repeats, each time on a new
// topic.
//
// On a violation the command prints the seed, keeps the data directory and exits with status 1. A
// failed record is a violation, because all clients retry forever. So is an inconclusive run, in
// which a kind of fault never occurred or a client never resent a stored batch; `--faults 0`
// demonstrates that.
//
// The seed fixes records, partitions and the faults of the n-th connection, but not process
// scheduling, so it makes a violation likely to recur, not certain.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/oncemq/oncemq/test/internal/runner"
)

// config holds the flags.
type config struct {
	seed     uint64
	records  int64
	duration time.Duration
	clients  []string
	faults   float64
	binary   string
}

// maxFaults keeps the sum of the rates well below 1.
const maxFaults = 5

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet("network", flag.ContinueOnError)
	flags.Uint64Var(&cfg.seed, "seed", 0, "random seed (default: generated and printed)")
	flags.Int64Var(&cfg.records, "records", 20_000, "records per client and round")
	flags.DurationVar(&cfg.duration, "duration", 0, "start new rounds for this long (default: one round)")
	names := flags.String("clients", "franz-go,sarama,kcat", "comma-separated clients, optionally including java; repeat a name for a second producer")
	flags.Float64Var(&cfg.faults, "faults", 1, "multiplier for the default fault rates, 0 to 5")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build ./cmd/oncemq)")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	cfg.clients = strings.Split(*names, ",")
	for _, name := range cfg.clients {
		if clients[name] == nil {
			return cfg, fmt.Errorf("--clients: unknown client %q", name)
		}
	}
	if cfg.records < 1 || cfg.duration < 0 {
		return cfg, fmt.Errorf("--records must be at least 1, --duration at least 0")
	}
	if !(cfg.faults >= 0 && cfg.faults <= maxFaults) {
		return cfg, fmt.Errorf("--faults %v is outside 0 to %d", cfg.faults, maxFaults)
	}
	if cfg.seed == 0 {
		cfg.seed = uint64(time.Now().UnixNano())
	}
	return cfg, nil
}

func main() {
	runner.Main("network", parseFlags, func(ctx context.Context, cfg config, out io.Writer) error {
		return runner.Failed(cfg.seed, run(ctx, cfg, out))
	})
}
