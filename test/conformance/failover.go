package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// advice is a way to produce that docs/clients.md recommends or warns of.
type advice struct {
	client, name string
	// options are the further arguments of the deliver command.
	options []any
	// keys gives the topic idempotency keys. A payment is then sent until it is acknowledged.
	keys bool
	// config is a further topic config, as NAME=VALUE.
	config string
	// mayFail allows sends to fail. Otherwise the client's retries must outlast each failover.
	mayFail bool
	// invalidFirst begins with a record that gets INVALID_RECORD.
	invalidFirst bool
	// reuse is an outcome of oncemq_reused_sequences_total without which the run proves nothing.
	reuse string
	// loses marks what the docs warn of. The run must then lose an acknowledged payment, which also
	// shows that the faults are strong enough for the recommendations.
	loses bool
}

// ownClient stands for `oncemq produce`, which needs no client program.
const ownClient = "oncemq"

var advices = []advice{
	{client: ownClient, name: "produce"},
	{client: "franz-go", name: "idempotent, with AlwaysRetryEOF"},
	{client: "sarama", name: "idempotent, with more retries"},
	{client: "kafka-go", name: "idempotency keys, with RequireAll", keys: true},
	{client: "kcat", name: "idempotent"},
	{client: "kcat", name: "idempotency keys, one run for each record", options: []any{"single"}, keys: true},
	{client: "java", name: "idempotent"},
	{client: "java-3.9", name: "idempotent"},
	{client: "confluent-kafka", name: "idempotent"},
	{client: "kafka-python", name: "idempotent"},
	{client: "kafka-python", name: "a new producer after INVALID_RECORD", keys: true, invalidFirst: true},
	{client: "platformatic", name: "idempotent, concurrent sends", options: []any{"concurrent"}},
	{client: "platformatic", name: "idempotent, many messages in a send", options: []any{"together"}},

	{client: "kafkajs", name: "idempotency keys, many messages in a send", options: []any{"plain", "together"}, keys: true, loses: true},
	{client: "kafkajs", name: "idempotency keys, one message in a send", options: []any{"plain", "concurrent"}, keys: true},
	{client: "kafkajs", name: "idempotent, many messages in a send", options: []any{"idempotent", "together"}, mayFail: true, loses: true},
	{client: "kafkajs", name: "idempotent, concurrent sends", options: []any{"idempotent", "concurrent"}, mayFail: true, loses: true},
	{client: "kafkajs", name: "idempotent, one send at a time", options: []any{"idempotent", "serial"}, mayFail: true},
	{client: "kafkajs", name: "idempotent, concurrent sends, idempotency keys", options: []any{"idempotent", "concurrent"}, keys: true, reuse: "keys"},
	{client: "kafkajs", name: "idempotent, concurrent sends, reuse rejected", options: []any{"idempotent", "concurrent"},
		config: "producer.sequence.reuse=reject", mayFail: true, reuse: "rejected"},
}

// advisedClients returns ownClient and the clients whose programs have the deliver command.
func advisedClients() (names []string) {
	for _, a := range advices {
		names = append(names, a.client)
	}
	return slices.Compact(names)
}

const (
	failoverTopic = "payments"
	// paymentsPerCall spreads a deliver command over all six partitions, and so over all nodes.
	paymentsPerCall = 30
	// A run has crashesMin crashes. It goes on up to crashesMax while it has not seen the loss or the
	// reused sequence that it expects, which depends on the order of the client's retries.
	crashesMin, crashesMax = 4, 40
)

// runFailover follows each advice of the selected clients, on three nodes of its own.
func runFailover(ctx context.Context, cfg config, root, dir string, out io.Writer) error {
	commands := make(map[string][]string)
	for _, name := range cfg.clients {
		if name == ownClient {
			continue
		}
		var err error
		if commands[name], err = find(name).prepare(ctx, root, dir); err != nil {
			return err
		}
	}

	var failures []error
	for i, a := range advices {
		if !slices.Contains(cfg.clients, a.client) {
			continue
		}
		r := &failoverRun{advice: a}
		result, err := r.run(ctx, cfg.binary, filepath.Join(dir, fmt.Sprint("failover-", i)), commands[a.client])
		status := "ok"
		if err != nil {
			status = "FAILED"
			failures = append(failures, fmt.Errorf("%s, %s: %w", a.client, a.name, err))
		} else if a.loses {
			status = "loses records, as documented"
		}
		fmt.Fprintf(out, "%s, %s: %s (%d crashes, %v)\n", a.client, a.name, status, r.crashes, result)
	}
	return errors.Join(failures...)
}

// failoverRun is an application that follows one advice while nodes crash.
type failoverRun struct {
	advice
	cluster *crashingCluster
	cli     commandLine
	// deliver sends payments, and returns the IDs of those whose sends have succeeded.
	deliver func(ids []string) ([]string, error)

	crashes      int
	sent         int
	acknowledged []string // the payments' IDs
	sawReuse     bool
}

func (r *failoverRun) run(ctx context.Context, binary, dir string, command []string) (result tally, err error) {
	if r.cluster, err = startCrashingCluster(ctx, binary, dir); err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, r.cluster.close()) }()

	r.cli = commandLine{binary, []string{"-b", r.cluster.bootstrap()}}
	if err := r.createTopic(ctx); err != nil {
		return result, err
	}
	if r.client == ownClient {
		r.deliver = func(ids []string) ([]string, error) { return ids, r.produceFile(ctx, dir, ids) }
		return r.follow(ctx)
	}

	p, err := startProgram(ctx, command, r.cluster.bootstrap())
	if err != nil {
		return result, err
	}
	r.deliver = func(ids []string) ([]string, error) {
		return p.call(commandTimeout, append([]any{"deliver", failoverTopic, strings.Join(ids, ",")}, r.options...)...)
	}
	result, err = r.follow(ctx)
	if logs := p.stop(); err != nil {
		err = fmt.Errorf("%w\n%s", err, logs)
	}
	return result, err
}

// follow sends payments through one crash after the other, and checks the topic after each.
func (r *failoverRun) follow(ctx context.Context) (result tally, err error) {
	if err := r.begin(); err != nil {
		return result, err
	}
	for r.crashes < crashesMin || r.crashes < crashesMax && !r.isConclusive(result) {
		if err := r.payDuringCrash(ctx); err != nil {
			return result, err
		}
		if result, err = r.count(ctx); err != nil {
			return result, err
		}
	}
	return result, r.judge(result)
}

func (r *failoverRun) createTopic(ctx context.Context) error {
	create := "topic create " + failoverTopic + " --partitions 6"
	if r.keys {
		create += " --idempotency-keys --config dedup.placement=spread" // so that each crash hits a leader
	}
	if r.config != "" {
		create += " --config " + r.config
	}
	_, err := r.cli.oncemq(ctx, create)
	return err
}

// begin has the client connect to all leaders before the first crash.
func (r *failoverRun) begin() error {
	if r.invalidFirst {
		acknowledged, err := r.deliver([]string{strings.Repeat("x", wire.TopicKeyBytesMax+1)})
		if err != nil || len(acknowledged) > 0 {
			return errors.Join(err, errors.New("an idempotency key above the limit must fail its send"))
		}
	}
	return r.pay()
}

// payDuringCrash sends payments while a node crashes, while it is down, and after its restart.
func (r *failoverRun) payDuringCrash(ctx context.Context) error {
	r.cluster.arm([]crashPoint{beforeRequest, beforeResponse}[r.crashes%2])
	r.crashes++
	for range 2 {
		if err := r.pay(); err != nil {
			return err
		}
	}

	// A node's counters start at 0 after a crash, so they are read before the next one.
	if err := r.cluster.restart(ctx); err != nil {
		return err
	}
	if r.reuse != "" && !r.sawReuse {
		reused, err := r.cluster.sum(ctx, "oncemq_reused_sequences_total", fmt.Sprintf("outcome=%q", r.reuse))
		if err != nil {
			return err
		}
		r.sawReuse = reused > 0
	}
	return r.pay()
}

// pay sends new payments. With idempotency keys, it sends each again until it is acknowledged.
func (r *failoverRun) pay() error {
	var pending []string
	for range paymentsPerCall {
		pending = append(pending, fmt.Sprint("invoice-", r.sent))
		r.sent++
	}

	send := func() error {
		acknowledged, err := r.deliver(pending)
		if err != nil {
			return err
		}
		r.acknowledged = append(r.acknowledged, acknowledged...)
		pending = slices.DeleteFunc(pending, func(id string) bool { return slices.Contains(acknowledged, id) })
		if len(pending) > 0 && !r.mayFail {
			return fmt.Errorf("the sends of %v failed", pending)
		}
		return nil
	}
	if r.keys {
		return eventually(send)
	}
	return send()
}

// produceFile sends payments with `oncemq produce`.
func (r *failoverRun) produceFile(ctx context.Context, dir string, ids []string) error {
	file := filepath.Join(dir, "payments.txt")
	if err := os.WriteFile(file, []byte(strings.Join(ids, "\n")+"\n"), 0o644); err != nil {
		return fmt.Errorf("write the records: %w", err)
	}
	_, err := r.cli.oncemq(ctx, "produce "+failoverTopic+" -f "+file)
	return err
}

// tally compares the topic with what the client has reported.
type tally struct {
	sent, acknowledged int
	lost, duplicated   []string
}

func (t tally) String() string {
	return fmt.Sprintf("%d sent, %d acknowledged, %d lost, %d duplicated", t.sent, t.acknowledged, len(t.lost), len(t.duplicated))
}

func (r *failoverRun) count(ctx context.Context) (tally, error) {
	result := tally{sent: r.sent, acknowledged: len(r.acknowledged)}
	records, err := jsonLines[printedRecord](ctx, r.cli, "consume -e "+failoverTopic)
	if err != nil {
		return result, err
	}

	copies := make(map[string]int)
	for _, record := range records {
		copies[record.Payload]++
		if copies[record.Payload] == 2 {
			result.duplicated = append(result.duplicated, record.Payload)
		}
	}
	for _, id := range r.acknowledged {
		if copies[id] == 0 {
			result.lost = append(result.lost, id)
		}
	}
	return result, nil
}

// isConclusive reports whether a payment is lost, or the client has done what the advice is about.
func (r *failoverRun) isConclusive(result tally) bool {
	return len(result.lost) > 0 || !r.loses && (r.reuse == "" || r.sawReuse)
}

func (r *failoverRun) judge(result tally) error {
	switch {
	case !r.isConclusive(result):
		return errors.New("inconclusive: the client lost no record or reused no sequence")
	case r.loses:
		return nil
	case len(result.lost)+len(result.duplicated) > 0:
		return fmt.Errorf("acknowledged but lost: %v; duplicated: %v", result.lost, result.duplicated)
	case result.acknowledged < result.sent/2:
		return errors.New("inconclusive: most sends failed")
	}
	return nil
}
