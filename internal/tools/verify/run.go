// Package verify checks that a Kafka-compatible cluster stores each record once, in order and at
// the acknowledged offset. Run is the engine of `oncemq verify`. The chaos tests, which inject
// faults of their own, use its parts: NewClient, Producer and AppendRecords.
//
// Package workload runs all workloads. This one has that of idempotent producers.
//
//  1. A run leaves nothing behind, with two exceptions. Options.Keys makes the cluster create
//     __dedup_conflicts and write a dead letter to it, and that topic remains. The transactional
//     IDs of Options.Transactions remain until they expire.
//  2. A record counts as lost only if it was acknowledged and its partition was read to the end.
//     The end is a marker record that is written after the load, because the high watermark of a
//     new leader can be stale.
//  3. A record that was not acknowledged may or may not be in the log.
//  4. A run that proves nothing is inconclusive. It never passes.
//
// With Options.Keys the producers race through the same idempotency keys, repeat them and are
// restarted (keyCursor), and each key must be stored once. A second topic (keyTopic) checks the
// keys across partitions. A check that the cluster does not support or allow is reported as
// NotChecked, and the run can pass without it.
//
// With Options.Transactions, packages txnload and txnhistory replace the load and its check. With
// Options.ShareGroups, packages shareload and sharehistory do.
//
// Data flow: Producer -> faultproxy, watched by wiretap -> brokers -> logReader -> history ->
// Report.
package verify

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/shareload"
	"github.com/oncemq/oncemq/internal/tools/verify/txnload"
	"github.com/oncemq/oncemq/internal/tools/verify/wiretap"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

// Options configures Run. Keys, Transactions and ShareGroups exclude each other.
type Options struct {
	workload.Options
	Keys         bool // give the topic and the records idempotency keys, and send the keys repeatedly
	Transactions bool // check transactions instead of idempotent producers
	ShareGroups  bool // check a share group instead of idempotent producers

	// markerWait is how long an acknowledged marker may stay invisible. Default half of Timeout.
	markerWait time.Duration
}

// Report is the result of a run.
type Report struct {
	workload.Report
	Traffic      wiretap.Traffic
	Repeats      int64             // with keys: acknowledged records whose key was acknowledged before
	KeyChecks    []KeyCheck        // with keys; a failed one is not among the Violations
	Transactions *txnload.Counts   // nil without Options.Transactions
	ShareGroups  *shareload.Counts // nil without Options.ShareGroups
}

// Run creates a topic, writes to it, reads it back, checks it and deletes it. The contexts and the
// results are those of workload.Run.
func Run(ctx, stop context.Context, o Options, progress *workload.Progress) (*Report, error) {
	report := new(Report)
	common, err := workload.Run(ctx, stop, o.Options, progress, func(ctx, stop context.Context, runner *workload.Runner) (err error) {
		switch {
		case o.Transactions:
			report.Transactions = new(txnload.Counts)
			*report.Transactions, err = txnload.Run(ctx, stop, runner)
			report.Traffic.Resent = report.Transactions.Resent
			return err

		case o.ShareGroups:
			producer, err := NewClient(clientOptions(runner))
			if err != nil {
				return err
			}
			runner.Defer(producer.Close)
			report.ShareGroups = new(shareload.Counts)
			*report.ShareGroups, err = shareload.Run(ctx, stop, runner, producer)
			return err
		}

		r := &run{
			Runner: runner, keyed: o.Keys, markerWait: cmp.Or(o.markerWait, o.Timeout/2),
			tap: wiretap.New(), ids: make(map[int32]batch.ProducerID),
		}
		return r.check(ctx, stop, report)
	})
	if common == nil {
		return nil, err
	}

	report.Report = *common
	return report, err
}

// run is the workload of idempotent producers.
type run struct {
	*workload.Runner
	keyed      bool
	markerWait time.Duration
	tap        *wiretap.Tap
	topic      rawclient.Topic
	partitions []*partition

	names  atomic.Int32 // producers so far
	failed atomic.Bool  // a producer has failed, so a record may have overtaken one that was not stored

	mu  sync.Mutex
	ids map[int32]batch.ProducerID // of the producers, by name
}

// partition is a partition of the run's topic.
type partition struct {
	Target
	keys               *history.KeyHistory // replaces Target.History in a run with keys
	sent, acknowledged atomic.Int64        // records of the load
	forcedRetry        atomic.Bool         // an acknowledgment was dropped on purpose
	scriptedErr        error               // the outcome of sendScripted
	accepted           []history.Evidence  // of the probes that were not rejected
	log                logReader
}

// check writes to a new topic, reads it back and checks it. It fills in its own part of report.
func (r *run) check(ctx, stop context.Context, report *Report) (err error) {
	var configs map[string]string
	if r.keyed {
		configs = keyConfigs
	}
	if r.topic, err = r.CreateTopic(ctx, stop, r.Topic, configs); err != nil {
		return err
	}
	for i := range r.Topic.Partitions {
		p := &partition{Target: Target{r.Topic.Name, i, history.New()}}
		if r.keyed {
			p.keys, p.log.sparse = history.NewKeyHistory(), true
		}
		r.partitions = append(r.partitions, p)
	}

	second := &keyTopic{r: r.Runner}
	if r.keyed {
		second.err = second.begin(ctx, stop)
	}

	writable, err := r.load(ctx, stop)
	if err != nil {
		return err
	}
	if err := r.readBack(ctx, writable); err != nil {
		return err
	}

	if r.keyed {
		report.KeyChecks = second.check(ctx)
	}
	r.judge(report)
	return nil
}

// setID keeps a producer's ID for the evidence.
func (r *run) setID(name int32, id batch.ProducerID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ids[name] = id
}
