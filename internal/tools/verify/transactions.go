package verify

import (
	"context"
	"maps"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/txnload"
)

// transactionRun is the part of a run with Options.Transactions that replaces the usual load.
type transactionRun struct {
	*run
	load *txnload.Load
}

// startTransactions checks that the cluster accepts transactions. After a success the caller must
// call close.
func (r *run) startTransactions(ctx context.Context) (t *transactionRun, err error) {
	options := faultproxy.Options{Security: r.Security, Seed: r.Seed}
	if r.Chaos {
		options.Rates = chaosRates
	}
	if r.proxy, err = faultproxy.New(options); err != nil {
		return nil, err
	}
	r.proxy.PauseFaults(true)
	_, rate := burstInterval(r.Rate, r.Duration)
	t = &transactionRun{r, txnload.New(txnload.Options{
		Client: requestOptions(r.Options), Proxy: r.proxy, Topic: r.Topic.Name, Partitions: r.Topic.Partitions,
		Rate: rate, Timeout: r.Timeout, Chaos: r.Chaos, Seed: r.Seed, Logf: r.Logf,
		Sent: &r.progress.Sent, Acknowledged: &r.progress.Acknowledged, Read: &r.progress.Read,
	})}
	if err := t.load.Probe(ctx); err != nil {
		t.close()
		return nil, err
	}
	return t, nil
}

func (t *transactionRun) close() {
	t.load.Close()
	_ = t.proxy.Close() // it has no listener
}

// check runs the transactions on the new topic, reads it back and checks it.
func (t *transactionRun) check(ctx, stop context.Context) (*Report, error) {
	if err := t.load.Start(stop); err != nil {
		return nil, err
	}
	if t.Chaos {
		t.Logf("running transactions of up to %.6g records/s for %v, with network faults from seed %d", t.load.Rate, t.Duration, t.Seed)
	} else {
		t.Logf("running transactions of up to %.6g records/s for %v", t.load.Rate, t.Duration)
	}
	t.proxy.PauseFaults(false)
	start := time.Now()
	limited, cancel := context.WithTimeout(stop, t.Duration)
	defer cancel()
	context.AfterFunc(limited, func() { t.proxy.PauseFaults(true) })
	t.load.Run(ctx, limited)
	report := &Report{Topic: t.Topic, Duration: time.Since(start), Stopped: stop.Err() != nil, Violations: make(map[history.Kind]int)}

	t.Logf("reading the topic back")
	result := t.load.Check(ctx)
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	t.deleteGroups(ctx)
	report.Sent, report.Acknowledged, report.Read = t.progress.Sent.Load(), t.progress.Acknowledged.Load(), t.progress.Read.Load()
	report.Transactions, report.Traffic.Resent = &result.Transactions, result.Transactions.Resent
	report.Faults, report.Inconclusive = t.proxy.Counts(), result.Inconclusive
	maps.Copy(report.Violations, result.Counts)
	for _, e := range result.Examples {
		report.show(Evidence{e.Kind, e.Partition, -1, -1, e.Detail, e.Offsets})
	}
	return report, nil
}

// deleteGroups deletes the consumer groups, unless the topic is to be kept. A failure is only a
// warning, because their offsets are deleted with the topic.
func (t *transactionRun) deleteGroups(ctx context.Context) {
	if t.KeepTopic {
		return
	}
	if err := t.cluster.deleteGroups(ctx, responseTimeout, t.load.Groups()...); err != nil {
		t.Logf("warning: the consumer groups %s-* may remain: %v", t.Topic.Name, err)
	}
}
