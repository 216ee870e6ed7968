package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// A run goes on up to roundsMax while it has not seen the harm or the report that it expects, which
// depends on the order and the timing of the client's retries.
const roundsMax = 100

// application sends payments as one advice says, and compares the topic with what its client has
// reported.
type application struct {
	advice
	testbed testbed
	cli     commandLine
	deliverer

	rounds, sent int
	// These hold the payments' IDs. A duplicated payment's send may have failed.
	acknowledged, lost, duplicated []string
	shown                          bool // the broker has given the report of advice.shows
}

func (a *application) String() string {
	return fmt.Sprintf("%d rounds, %d sent, %d acknowledged, %d lost, %d duplicated",
		a.rounds, a.sent, len(a.acknowledged), len(a.lost), len(a.duplicated))
}

func (a *application) run(ctx context.Context, binary, dir string, command []string) (err error) {
	if a.testbed, err = a.fault.start(ctx, binary, dir); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, a.testbed.close()) }()

	a.cli = commandLine{binary, []string{"-b", a.testbed.bootstrap()}}
	if err := a.createTopic(ctx); err != nil {
		return err
	}
	if a.deliverer, err = a.startClient(ctx, dir, command); err != nil {
		return err
	}

	err = a.payThroughFaults(ctx)
	if logs := a.stop(); err != nil {
		return fmt.Errorf("%w\n%s", err, logs)
	}
	return nil
}

func (a *application) createTopic(ctx context.Context) error {
	create := fmt.Sprintf("topic create %s --partitions %d", paymentsTopic, a.fault.partitions)
	if a.keys {
		create += " --idempotency-keys --config dedup.placement=spread" // so that each crash hits a leader
	}
	if a.config != "" {
		create += " --config " + a.config
	}
	_, err := a.cli.oncemq(ctx, create)
	return err
}

func (a *application) startClient(ctx context.Context, dir string, command []string) (deliverer, error) {
	options := strings.Fields(a.options)
	if a.keys {
		options = append(options, "idempotency-key")
	}

	switch a.client {
	case ownCommand:
		return commandDeliverer(ctx, a.cli, dir), nil
	case ownPackage:
		return packageDeliverer(ctx, a.testbed.bootstrap(), options)
	}
	return programDeliverer(ctx, command, a.testbed.bootstrap(), options, a.fault.lasts+2*commandTimeout)
}

// payThroughFaults sends payments in one round after the other, and checks the topic after each.
func (a *application) payThroughFaults(ctx context.Context) error {
	for range a.invalid {
		acknowledged, err := a.deliver([]string{strings.Repeat("x", wire.TopicKeyBytesMax+1)})
		if err != nil || len(acknowledged) > 0 {
			return errors.Join(err, errors.New("an idempotency key above the limit must fail its send"))
		}
	}

	// The client connects to all leaders before the first fault.
	if err := a.pay(); err != nil {
		return err
	}

	for a.rounds < a.fault.roundsMin || a.rounds < roundsMax && !a.isConclusive() {
		a.rounds++
		if err := a.testbed.disturb(ctx, a.pay); err != nil {
			return err
		}

		// A node's counters start at 0 after a crash, so they are read in each round.
		if err := errors.Join(a.count(ctx), a.checkReports(ctx)); err != nil {
			return err
		}
	}
	if err := a.judge(); err != nil {
		return err
	}
	return a.checkRecovery(ctx)
}

// checkRecovery requires that a client whose sends have failed works again once the fault is over.
func (a *application) checkRecovery(ctx context.Context) error {
	if a.harm != "" || len(a.acknowledged) == a.sent {
		return nil
	}

	err := eventually(func() error {
		acknowledged, err := a.deliver(a.newPayments(1))
		a.acknowledged = append(a.acknowledged, acknowledged...)
		if err == nil && len(acknowledged) == 0 {
			return errors.New("sends still fail after the fault")
		}
		return err
	})
	if err == nil {
		err = a.count(ctx)
	}
	if err != nil {
		return err
	}
	return a.checkPayments()
}

func (a *application) newPayments(n int) (ids []string) {
	for range n {
		ids = append(ids, fmt.Sprint("invoice-", a.sent))
		a.sent++
	}
	return ids
}

// pay sends new payments. With idempotency keys, it sends each again until it is acknowledged.
func (a *application) pay() error {
	pending := a.newPayments(a.fault.payments)
	send := func() error {
		acknowledged, err := a.deliver(pending)
		if err != nil {
			return err
		}
		a.acknowledged = append(a.acknowledged, acknowledged...)
		pending = slices.DeleteFunc(pending, func(id string) bool { return slices.Contains(acknowledged, id) })
		if len(pending) > 0 && !a.mayFail {
			return fmt.Errorf("the sends of %v failed", pending)
		}
		return nil
	}
	if a.keys {
		return eventually(send)
	}
	return send()
}

// count finds the payments that are lost or duplicated.
func (a *application) count(ctx context.Context) error {
	records, err := jsonLines[printedRecord](ctx, a.cli, "consume -e "+paymentsTopic)
	if err != nil {
		return err
	}

	a.lost, a.duplicated = nil, nil
	copies := make(map[string]int)
	for _, record := range records {
		id, _, _ := strings.Cut(record.Payload, " ")
		copies[id]++
		if copies[id] == 2 {
			a.duplicated = append(a.duplicated, id)
		}
	}
	for _, id := range a.acknowledged {
		if copies[id] == 0 {
			a.lost = append(a.lost, id)
		}
	}
	return nil
}

// checkReports looks for the report that the advice expects, and for warnings that it forbids.
func (a *application) checkReports(ctx context.Context) (err error) {
	if !a.shown {
		if a.shown, err = a.isReported(ctx, a.shows); err != nil {
			return err
		}
	}
	if !a.quiet {
		return nil
	}

	for _, warning := range warnings {
		if given, err := a.isReported(ctx, warning); err != nil {
			return err
		} else if given {
			return fmt.Errorf("false warning: %s{%s}", warning.metric, warning.label)
		}
	}
	return nil
}

// isReported reports whether a broker has all parts of r, which is true for an empty one.
func (a *application) isReported(ctx context.Context, r report) (bool, error) {
	for _, broker := range a.testbed.brokers() {
		metrics, err := broker.Metrics(ctx)
		if err != nil {
			return false, err
		}
		sum, _ := metrics.Sum(r.metric, r.label)
		if (r.metric == "" || sum > 0) && strings.Contains(broker.Output(), r.log) {
			return true, nil
		}
	}
	return false, nil
}

// hasDoneHarm reports whether a payment whose send has succeeded has come to the expected harm.
func (a *application) hasDoneHarm() bool {
	if a.harm == loses {
		return len(a.lost) > 0
	}
	return slices.ContainsFunc(a.duplicated, func(id string) bool { return slices.Contains(a.acknowledged, id) })
}

// isConclusive reports whether more rounds could not change the verdict.
func (a *application) isConclusive() bool {
	if a.harm != "" {
		return a.shown && a.hasDoneHarm()
	}
	return a.shown || len(a.lost)+len(a.duplicated) > 0
}

// checkPayments fails for a loss or a duplicate of which the advice does not warn.
func (a *application) checkPayments() error {
	if a.harm != loses && len(a.lost) > 0 || a.harm == "" && len(a.duplicated) > 0 {
		return fmt.Errorf("acknowledged but lost: %v; duplicated: %v", a.lost, a.duplicated)
	}
	return nil
}

func (a *application) judge() error {
	if err := a.checkPayments(); err != nil {
		return err
	}

	switch {
	case !a.shown:
		return fmt.Errorf("inconclusive: no broker has reported %+v", a.shows)
	case a.harm != "" && !a.hasDoneHarm():
		return fmt.Errorf("inconclusive: the docs say that the client %s", a.harm)
	case a.harm == "" && a.fault.lasts == 0 && len(a.acknowledged) < a.sent/2: // an outage may fail all
		return errors.New("inconclusive: most sends failed")
	}
	return nil
}
