package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

const (
	// providerOutage is how long a payment provider is down. timeScale shortens it, and the delays of
	// the group.
	providerOutage = 10 * time.Minute
	timeScale      = 100
	// paymentPartitions gives each node two.
	paymentPartitions = 6
)

// paymentWorker is the mode of the worker in docs/queues.md. An acknowledgment waits for the fetch in
// flight, so the fetch wait is shortened like the other times.
var paymentWorker = shareMode{acks: explicitAcks.acks, fetchWait: 50 * time.Millisecond}

// paymentShareSteps check that a payment is given up only for its own failures.
var paymentShareSteps = []shareStep{
	{name: "provider-outage", do: (*shareRun).outlastOutage},
	{name: "provider-outage-without-backoff", do: (*shareRun).retryAfterOutage},
	{name: "slow-worker", do: (*shareRun).workSlowly},
	{name: "consumer-quota", do: (*shareRun).exceedQuota, slow: true},
}

// producePayments writes one batch to each partition of a new topic, and returns the sorted values.
func (r *shareRun) producePayments(topic string, perPartition int) (payments []string, err error) {
	if err := r.createTopic(topic, paymentPartitions); err != nil {
		return nil, err
	}

	for partition := range int32(paymentPartitions) {
		var values []string
		for i := range perPartition {
			values = append(values, fmt.Sprint("payment-", partition, "-", i))
		}
		if _, err := r.produce(topic, partition, values...); err != nil {
			return nil, err
		}
		payments = append(payments, values...)
	}

	slices.Sort(payments)
	return payments, nil
}

// createQueue runs `oncemq group create` for a topic of the same name, and returns the topics to
// which the workers subscribe.
func (r *shareRun) createQueue(name string, configs ...string) (topics []string, err error) {
	line := fmt.Sprintf("group create %s --share --topic %[1]s", name)
	for _, config := range configs {
		line += " --config " + config
	}
	if _, err := r.cli.oncemq(r.ctx, line); err != nil {
		return nil, err
	}

	// franz-go fetches a partition without a known leader from its first seed broker. That opens a second
	// session for the member there, which ends the first one and fails its acknowledgments.
	retry := "retry." + name
	return []string{name, retry}, eventually(func() error { return kafkatest.CheckLeadersKnown(r.ctx, r.shareCluster.client, retry) })
}

// scaleDelays divides the delays of a group by timeScale.
func (r *shareRun) scaleDelays(group string) error {
	names := []string{"share.retry.backoff.ms", "share.retry.backoff.max.ms"}
	req := &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group, ConfigNames: names},
	}}
	resp, err := req.RequestWith(r.ctx, r.shareCluster.client)
	if err == nil {
		err = kerr.ErrorForCode(resp.Resources[0].ErrorCode)
	}
	if err != nil {
		return fmt.Errorf("describe group %s: %w", group, err)
	}

	var scaled []string
	for _, config := range resp.Resources[0].Configs {
		millis, err := strconv.Atoi(*config.Value)
		if err != nil {
			return fmt.Errorf("%s of group %s: %w", config.Name, group, err)
		}
		scaled = append(scaled, fmt.Sprint(config.Name, "=", millis/timeScale))
	}
	return r.configureGroup(group, scaled...)
}

// provider is a payment provider.
type provider struct {
	// down says whether a charge fails now. nil means never.
	down    func() bool
	charged []string
}

// charge returns the acknowledgment of a payment.
func (p *provider) charge(d delivery) string {
	if p.down != nil && p.down() {
		return "release"
	}
	p.charged = append(p.charged, d.value)
	return "accept"
}

// requireCharged requires that each payment was charged once.
func (p *provider) requireCharged(payments []string) error {
	if slices.Sort(p.charged); !slices.Equal(p.charged, payments) {
		return fmt.Errorf("charged %s, want each of %s once", sample(p.charged), sample(payments))
	}
	return nil
}

// requireDeadLetters requires the sorted values of a group's dead letters.
func (r *shareRun) requireDeadLetters(group string, want []string) error {
	got, err := r.deadLetters("dlq." + group)
	if err == nil && !slices.Equal(got, want) {
		return fmt.Errorf("the dead letters are %s, want %s", sample(got), sample(want))
	}
	return err
}

// finish works until a group has finished all records of its topics.
func (r *shareRun) finish(w *shareWorker, group string, topics []string, decide func(delivery) string) error {
	_, err := w.work(decide, func([]delivery) error { return r.finished(group, topics...) })
	return err
}

// outlastOutage requires that the queue of `oncemq group create` loses no payment while its provider
// is down. The outage begins with the first attempt, so a slow machine only uses up fewer attempts.
func (r *shareRun) outlastOutage(name string) error {
	payments, err := r.producePayments(name, 4)
	if err != nil {
		return err
	}
	topics, err := r.createQueue(name)
	if err != nil {
		return err
	}
	if err := r.scaleDelays(name); err != nil {
		return err
	}

	var began time.Time
	p := &provider{down: func() bool {
		if began.IsZero() {
			began = time.Now()
		}
		return time.Since(began) < providerOutage/timeScale
	}}
	if err := r.withWorker(name, paymentWorker, topics, func(w *shareWorker) error { return r.finish(w, name, topics, p.charge) }); err != nil {
		return err
	}
	return errors.Join(r.requireDeadLetters(name, nil), p.requireCharged(payments))
}

// retryAfterOutage shows that outlastOutage needs the backoff: without it, all payments become dead
// letters. No delay is left to scale, so the outage ends when that has happened, or at its full
// length. `oncemq group retry` must then have each payment charged once, even if it runs twice.
func (r *shareRun) retryAfterOutage(name string) error {
	payments, err := r.producePayments(name, 4)
	if err != nil {
		return err
	}
	topics, err := r.createQueue(name, "share.retry.backoff.ms=0")
	if err != nil {
		return err
	}

	return r.withWorker(name, paymentWorker, topics, func(w *shareWorker) error {
		began := time.Now()
		p := &provider{down: func() bool { return time.Since(began) < providerOutage }}
		if err := r.finish(w, name, topics, p.charge); err != nil {
			return err
		}
		if err := r.requireDeadLetters(name, payments); err != nil {
			return err
		}

		p.down = nil
		for range 2 {
			if _, err := r.cli.oncemq(r.ctx, "group retry "+name+" --all"); err != nil {
				return err
			}
			if err := r.finish(w, name, topics, p.charge); err != nil {
				return err
			}
		}
		return p.requireCharged(payments)
	})
}

// keepDeadLetters gives a group a dead-letter topic, and further configs as NAME=VALUE.
func (r *shareRun) keepDeadLetters(group string, configs ...string) error {
	if err := r.createTopic("dlq."+group, 1, "errors.deadletterqueue.group.enable=true"); err != nil {
		return err
	}
	return r.configureGroup(group, append(configs, "errors.deadletterqueue.topic.name=dlq."+group, "errors.deadletterqueue.copy.record.enable=true")...)
}

// workSlowly requires that a backlog has no dead letter, although its worker releases most records
// untried. Like the worker of docs/queues.md with long charges, it has time for one in each poll.
func (r *shareRun) workSlowly(name string) error {
	const chargeTime = 20 * time.Millisecond

	payments, err := r.producePayments(name, 8)
	if err != nil {
		return err
	}
	if err := r.keepDeadLetters(name); err != nil {
		return err
	}

	p, topics := &provider{}, []string{name}
	err = r.withWorker(name, paymentWorker, topics, func(w *shareWorker) error {
		chargedIn := 0 // the poll
		return r.finish(w, name, topics, func(d delivery) string {
			if chargedIn == w.polls {
				return "release"
			}
			chargedIn = w.polls
			<-time.After(chargeTime) // the other nodes respond meanwhile
			return p.charge(d)
		})
	})
	if err != nil {
		return err
	}
	return errors.Join(r.requireDeadLetters(name, nil), p.requireCharged(payments))
}

// exceedQuota requires that accepts succeed, although each record exceeds a quota for twice as long as
// a lock lasts. Each node has two, so that the second must wait.
func (r *shareRun) exceedQuota(name string) error {
	const lockSeconds, bytesPerSecond = 10, 4 << 10

	if err := errors.Join(r.createTopic(name, paymentPartitions), r.keepDeadLetters(name, fmt.Sprint("share.record.lock.duration.ms=", lockSeconds*1000))); err != nil {
		return err
	}
	altered, err := r.admin.AlterClientQuotas(r.ctx, []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: &name}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "consumer_byte_rate", Value: bytesPerSecond}},
	}})
	if err == nil {
		err = altered[0].Err
	}
	if err != nil {
		return fmt.Errorf("set the quota: %w", err)
	}

	var want []delivery
	for partition := range int32(paymentPartitions) {
		var value strings.Builder // which the producer cannot compress
		for value.Len() < (2*lockSeconds+1)*bytesPerSecond {
			value.WriteString(rand.Text())
		}
		some, err := r.produce(name, partition, value.String())
		if err != nil {
			return err
		}
		want = append(want, some...)
	}

	topics, began := []string{name}, time.Now()
	err = r.withWorker(name, explicitAcks, topics, func(w *shareWorker) error { return r.drain(w, name, topics, always("accept"), want) })
	if took := time.Since(began); err == nil && took < lockSeconds*time.Second {
		return fmt.Errorf("the worker took only %v, so the quota has not delayed it for a lock's duration", took)
	}
	return err
}
