// Command ledger tests the whole path of a payment, from the shop's database to the ledger and the
// payment provider. It runs the application of examples/ledger, two outbox relays, two PostgreSQL
// servers, a cluster of three nodes, a standby of three nodes, and the copier.
//
//	go run ./test/chaos/ledger --duration 30m --losses 5
//	go run ./test/chaos/ledger --without resend
//
// It kills and pauses all of them. It also loses the first site with uncopied payments and a
// queue's backlog, fails over, and goes back, with the commands of docs/standby.md. It restores the
// shop's database from an old dump, and fails it over to a replica that lags. At the end, the topic,
// the ledger and the provider must each have every committed payment once and in its customer's order,
// and nothing else. Throughout, `oncemq outbox status` must fail while the topic lacks a sent
// payment.
//
// --without removes one safeguard, and runs only the loss of the site. Such a run succeeds only if
// the checker finds exactly the violations that the safeguard prevents.
//
// The test needs PostgreSQL and Python, and must run in the repository's root. The seed repeats the
// order of each component's faults, but neither their timing nor the payments.
package main

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/runner"
)

func main() { chaos.Main("ledger", parseFlags, run) }

// config holds the flags.
type config struct {
	duration time.Duration
	losses   int
	without  string
}

func parseFlags(r *chaos.Run, args []string) (cfg config, err error) {
	flags := r.Flags()
	runner.AtLeast(flags, &cfg.duration, "duration", 40*time.Second, time.Millisecond, "minimum time with faults; the runbook's steps add to it")
	runner.AtLeast(flags, &cfg.losses, "losses", 1, 1, "how often the first site is lost and returns")
	runner.OneOf(flags, &cfg.without, "without", "", slices.Sorted(maps.Keys(removals)), "remove a safeguard and require its violations")
	err = runner.Parse(flags, args)
	return cfg, err
}

func run(ctx context.Context, r *chaos.Run, cfg config) error {
	r.Timeout = waitTimeout
	r.RetryBackoff = pollInterval
	w := &world{Run: r, config: cfg, started: time.Now()}
	return w.play(ctx)
}
