package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// advice is a way to produce that docs/clients.md recommends or warns of, and the fault that tests it.
type advice struct {
	client, name string
	fault        fault
	// options are the further arguments of the deliver command, separated by spaces. Without them, a
	// program has one send for each payment, and does not wait between the sends. Each program knows
	// only the options that its advice uses:
	//
	//	serial             wait for each send before the next
	//	paced              wait pacedInterval between the sends
	//	together           pass all payments to one send
	//	no-record-key      send no record key
	//	set-partition      choose the partition before the send
	//	idempotency-key    also send the ID in the header idempotency-key
	//	key-interceptor    have an interceptor add that header instead, with a random value
	//	trace-interceptor  have an interceptor add a header with a random value
	//	unstable-encoder   follow the ID with fields whose order changes at each encoding
	//	slow-callback      take longer than pacedInterval to handle the failure of the first send
	//	idempotent         turn on idempotence in kafkajs; the others have it if they can
	//	keep-producer      keep the producer after a failed send, in kafkajs and kafka-python
	//	NAME=VALUE         a setting of the client
	options string
	// keys gives the topic and the payments idempotency keys. A payment is then sent until it is
	// acknowledged.
	keys bool
	// config is a further topic config, as NAME=VALUE.
	config string
	// mayFail allows sends to fail. Otherwise the client's retries must outlast each fault.
	mayFail bool
	// invalid is the number of records at the start that get INVALID_RECORD.
	invalid int
	// shows is what the broker must report, or else the run proves nothing.
	shows report
	// quiet fails the run if the broker gives one of the warnings.
	quiet bool
	// harm is what the docs warn of. The run must then do that harm, which also shows that the fault
	// is strong enough for the recommendations.
	harm harm
	// slow leaves the advice to --all.
	slow bool
}

// pacedInterval is the time between the sends of the option paced, so that each send has its own
// batch and deadline.
const pacedInterval = 300 * time.Millisecond

// The values of advice.config.
const (
	acknowledgeReuse = "producer.sequence.reuse=acknowledge"
	partitionScope   = "dedup.scope=partition"
)

// harm is what happens to a payment although its send has succeeded.
type harm string

const (
	loses      harm = "loses records" // and may also duplicate some
	duplicates harm = "duplicates records"
)

// report is the series of a metric that have a label, or a log line, or both.
type report struct{ metric, label, log string }

var (
	retried        = report{metric: "oncemq_batches_total", label: `verdict="duplicate"`}
	knownKey       = report{metric: "oncemq_dedup_records_total", label: `outcome="duplicate"`}
	conflictingKey = report{metric: "oncemq_dedup_records_total", label: `outcome="conflicting"`}
	changedRetry   = report{metric: "oncemq_changed_retries_total"}
	newEpochResend = report{metric: "oncemq_new_epoch_resends_total", log: "producer sent stored records again under a new epoch"}
	noProducerID   = report{log: "producer sends sequences without a producer ID"}
)

// warnings tell an operator that payments may be lost or duplicated.
var warnings = []report{reusedSequence("acknowledged"), reusedSequence("rejected"), reusedSequence("keys"), conflictingKey, newEpochResend}

func reusedSequence(outcome string) report {
	return report{metric: "oncemq_reused_sequences_total", label: fmt.Sprintf("outcome=%q", outcome)}
}

// fault is what goes wrong in each round of a run.
type fault struct {
	name       string
	partitions int // of the topic
	payments   int // in each deliver command
	roundsMin  int
	// lasts is the length of an outage, and 0 for any other fault.
	lasts time.Duration
	start func(ctx context.Context, binary, dir string) (testbed, error)
}

// testbed is the brokers of one run, behind the proxies that cause its fault.
type testbed interface {
	bootstrap() string
	brokers() []*brokerproc.Broker
	// disturb is one round, in which each call of pay sends new payments.
	disturb(ctx context.Context, pay func() error) error
	close() error
}

// during returns the advice of all groups, to be tested with a fault.
func during(f fault, groups ...[]advice) []advice {
	all := slices.Concat(groups...)
	for i := range all {
		all[i].fault = f
	}
	return all
}

// each returns the advice for each of the clients.
func (a advice) each(clients ...string) (all []advice) {
	for _, a.client = range clients {
		all = append(all, a)
	}
	return all
}

// slowly returns the advice for clients that run only with --all.
func (a advice) slowly(clients ...string) []advice {
	a.slow = true
	return a.each(clients...)
}

func advisedClients(all []advice) (names []string) {
	for _, a := range all {
		names = append(names, a.client)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// followAll follows each advice that cfg selects, on brokers of its own. It builds all programs
// first, so that a missing tool fails the run early.
func followAll(ctx context.Context, cfg config, all []advice, parallel int, root, dir string, out io.Writer) (err error) {
	selected := slices.DeleteFunc(slices.Clone(all), func(a advice) bool {
		return !slices.Contains(cfg.clients, a.client) || a.slow && !cfg.all
	})
	if len(selected) == 0 {
		return errors.New("--clients: these clients run only with --all")
	}
	commands := make(map[string][]string)
	for _, name := range advisedClients(selected) {
		if commands[name], err = prepareDeliverer(ctx, name, root, dir); err != nil {
			return err
		}
	}

	return inParallel(selected, parallel, func(i int, a advice) error {
		return follow(ctx, a, cfg.binary, filepath.Join(dir, fmt.Sprint("advice-", i)), commands[a.client], out)
	})
}

// follow runs one advice, and prints the result.
func follow(ctx context.Context, a advice, binary, dir string, command []string, out io.Writer) error {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	begin := time.Now()
	app := &application{advice: a}
	err := app.run(ctx, binary, dir, command)

	title := fmt.Sprintf("%s, %s, %s", a.client, a.fault.name, a.name)
	status := "ok"
	if err != nil {
		status = "FAILED"
		err = fmt.Errorf("%s: %w", title, err)
	} else if a.harm != "" {
		status = string(a.harm) + ", as documented"
	}
	fmt.Fprintf(out, "%s: %s (%v, %.1f s)\n", title, status, app, time.Since(begin).Seconds())
	return err
}
