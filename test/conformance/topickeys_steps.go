package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// paymentStep is a setup that defeats idempotency keys in partition scope, or a question about them.
type paymentStep struct {
	name string
	take func(*paymentRun, context.Context) error
}

// paymentSteps depend on their order. Those that share paymentsTopic use ascending invoices.
var paymentSteps = []paymentStep{
	{"only duplicates in an empty partition", (*paymentRun).duplicatesFirst},
	{"mixed partitioners", (*paymentRun).mixPartitioners},
	{"no record key", (*paymentRun).omitRecordKey},
	{"header Idempotency-Key", (*paymentRun).respellHeader},
	{"one conflict among 2,000 records", (*paymentRun).changeAmount},
	{"partitions added after a switch of scope", (*paymentRun).addPartitions},
	{"lookup, dead letter and counters after a failover", (*paymentRun).askAfterFailover},
}

// outageStep takes several seconds, so only --keys adds it to paymentSteps.
var outageStep = paymentStep{"NOT_ENOUGH_REPLICAS while a partition is down", (*paymentRun).outlastOutage}

const paymentsTopic = "payments"

// keysAcrossNodes are the flags of a topic whose leaders check keys over the network, and fail one
// by one. A conflict does not fail its batch, so that the offsets of its neighbors can be checked.
const keysAcrossNodes = "--idempotency-keys --config dedup.conflict=dead-letter --config dedup.placement=spread"

// duplicatesFirst starts a partition and a producer with whole batches of duplicates. The same
// producer must then be able to store new keys.
func (r *paymentRun) duplicatesFirst(ctx context.Context) error {
	if _, err := r.oncemq(ctx, "topic create -p 6 "+keysAcrossNodes+" "+paymentsTopic); err != nil {
		return err
	}
	if err := r.pay(r.client, invoices(paymentsTopic, 0, 100).to(0), invoices(paymentsTopic, 0, 200).to(1)); err != nil {
		return err
	}
	second := r.acknowledged[paymentsTopic][100:]
	if slices.ContainsFunc(second[:100], func(a history.Copy) bool { return a.Offset >= 0 }) || second[100].Offset != 0 {
		return fmt.Errorf("got %+v, want 100 negative offsets and then 0", second[:101])
	}
	return r.check(ctx, paymentsTopic, 0, 200)
}

// mixPartitioners has all clients send the same payments at once, each with its default partitioner.
// Java and franz-go have the same one, so the client also chooses a partition itself.
func (r *paymentRun) mixPartitioners(ctx context.Context) error {
	p, results := invoices(paymentsTopic, 1000, 100), make(chan error)
	for _, other := range r.others {
		go func() { results <- r.pay(other, p) }()
	}
	err := r.pay(r.client, p, p.to(2))
	for range r.others {
		err = errors.Join(err, <-results)
	}
	return errors.Join(err, r.check(ctx, paymentsTopic, 1000, 100))
}

// omitRecordKey resends until the client's partitioner, which is random then, has chosen another
// partition.
func (r *paymentRun) omitRecordKey(ctx context.Context) error {
	p, before := invoices(paymentsTopic, 2000, 100), len(r.acknowledged[paymentsTopic])
	p.noRecordKey = true
	for range 20 {
		if err := r.pay(r.client, p); err != nil {
			return err
		}
		if sent := r.acknowledged[paymentsTopic][before:]; sent[0].Partition != sent[len(sent)-100].Partition {
			break
		}
	}
	return r.check(ctx, paymentsTopic, 2000, 100)
}

func (r *paymentRun) respellHeader(ctx context.Context) error {
	p := invoices(paymentsTopic, 3000, 100)
	respelled := p
	respelled.header = "Idempotency-Key"
	return errors.Join(r.pay(r.client, respelled, respelled.to(3), p), r.check(ctx, paymentsTopic, 3000, 100))
}

func (r *paymentRun) changeAmount(ctx context.Context) error {
	p := invoices(paymentsTopic, 4000, 2000).to(5)
	p.values[1050].Producer++
	return errors.Join(r.pay(r.client, invoices(paymentsTopic, 5050, 1).to(4), p), r.check(ctx, paymentsTopic, 4000, 2000))
}

func (r *paymentRun) addPartitions(ctx context.Context) error {
	p := invoices("grown", 0, 100)
	for _, commands := range [][]string{
		{"topic create grown -p 2 --config dedup.by=header --config dedup.scope=partition"},
		{"topic alter grown --delete-config dedup.scope", "topic alter grown --partitions 5"},
	} {
		for _, line := range commands {
			if _, err := r.oncemq(ctx, line); err != nil {
				return err
			}
		}
		if err := r.pay(r.client, p); err != nil {
			return err
		}
	}
	return r.check(ctx, p.topic, 0, 100)
}

// askAfterFailover kills the leader of partition 0, which holds invoice 17, and starts it again
// after the questions.
func (r *paymentRun) askAfterFailover(ctx context.Context) error {
	node, err := r.killLeader(ctx, paymentsTopic)
	if err != nil {
		return err
	}
	if err := r.pay(r.client, invoices(paymentsTopic, 0, 100)); err != nil {
		return err
	}
	content, err := r.read(ctx, paymentsTopic)
	if err != nil {
		return err
	}
	result := content.Check(r.acknowledged[paymentsTopic])
	if !result.OK() || len(content.Conflicts) != 1 {
		return fmt.Errorf("want no violation and one conflict, got %v and %v", result, content.Conflicts)
	}
	holders, err := jsonLines[printedRecord](ctx, r.commandLine, "key get payments invoice-17")
	if err != nil || !slices.Equal(holders, []printedRecord{{Partition: 0, Offset: 17}}) {
		return errors.Join(err, fmt.Errorf("invoice 17 is held by %+v, want offset 17 of partition 0", holders))
	}
	if _, err := r.oncemq(ctx, "key get payments invoice-999"); !strings.Contains(fmt.Sprint(err), "key not found") {
		return errors.Join(err, errors.New("invoice 999 was never sent, but is not reported as absent"))
	}
	partitions, err := r.describe(ctx, paymentsTopic)
	if err != nil {
		return err
	}
	var got adminclient.KeyTotals
	for _, p := range partitions {
		if totals := p.Keys.Totals; totals != nil {
			got.Stored += totals.Stored
			got.Duplicate += totals.Duplicate
			got.Conflicting += totals.Conflicting
			got.Unchecked += totals.Unchecked
		}
	}
	if want := (adminclient.KeyTotals{Stored: int64(result.Records), Duplicate: int64(result.Repeats - 1), Conflicting: 1}); got != want {
		return fmt.Errorf("the counters are %+v, want %+v", got, want)
	}
	return r.cluster.Start(node)
}

// killLeader kills the leader of a topic's partition 0, and returns its index in the cluster.
func (r *paymentRun) killLeader(ctx context.Context, topic string) (node int, err error) {
	partitions, err := r.describe(ctx, topic)
	if err != nil {
		return 0, err
	}
	node = int(*partitions[0].Leader) - 1
	return node, r.cluster.Node(node).Kill()
}

// outlastOutage writes to partition 1 while the only replica of partition 0 is down. The client must
// retry by itself until that is back, and report no error.
func (r *paymentRun) outlastOutage(ctx context.Context) error {
	const topic, retries = "fragile", 3
	for _, line := range []string{"cluster status --wait", "topic create -p 3 --replication-factor 1 " + keysAcrossNodes + " " + topic} {
		if _, err := r.oncemq(ctx, line); err != nil {
			return err
		}
	}
	if err := r.pay(r.client, invoices(topic, 0, 50).to(0)); err != nil {
		return err
	}
	down, err := r.killLeader(ctx, topic)
	if err != nil {
		return err
	}
	before, err := r.notEnoughReplicas(ctx, down)
	if err != nil {
		return err
	}
	paid := make(chan error, 1)
	go func() { paid <- r.pay(r.client, invoices(topic, 0, 100).to(1)) }()
	err = eventually(func() error {
		n, err := r.notEnoughReplicas(ctx, down)
		if err == nil && n-before < retries {
			err = fmt.Errorf("the client got NOT_ENOUGH_REPLICAS %v times, want %d", n-before, retries)
		}
		return err
	})
	if len(paid) > 0 {
		err = errors.Join(err, errors.New("the client has finished while the partition was down"))
	}
	if err := errors.Join(err, r.cluster.Start(down), <-paid); err != nil {
		return err
	}
	return r.check(ctx, topic, 0, 100)
}

// notEnoughReplicas returns how often the running nodes have responded with that error.
func (r *paymentRun) notEnoughReplicas(ctx context.Context, down int) (sum float64, err error) {
	for node := range r.cluster.Nodes() {
		if node == down {
			continue
		}
		metrics, err := r.cluster.Node(node).Metrics(ctx)
		if err != nil {
			return 0, err
		}
		n, _ := metrics.Sum("oncemq_request_errors_total", `error="NOT_ENOUGH_REPLICAS"`)
		sum += n
	}
	return sum, nil
}
