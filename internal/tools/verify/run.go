// Package verify checks that a Kafka-compatible cluster stores each record once, in order and at
// the acknowledged offset. Run is the engine of `oncemq verify`. The chaos tests, which inject
// faults of their own, use its parts: NewClient, Producer and AppendRecords.
//
//  1. A run touches only the topics that it has created, and deletes them at the end. There are
//     three exceptions. Options.Keys makes the cluster create __dedup_conflicts and write a dead
//     letter to it, and that topic remains. Options.Transactions uses consumer groups, which it
//     deletes, and transactional IDs, which remain until they expire. Options.ShareGroups uses a
//     share group, which it deletes.
//  2. A record counts as lost only if it was acknowledged and its partition was read to the end.
//     The end is a marker record that is written after the load, because the high watermark of a
//     new leader can be stale.
//  3. A record that was not acknowledged may or may not be in the log.
//  4. A run that proves nothing is inconclusive. It never passes.
//  5. A run sends about MaxRecords at most, which limits its memory and the size of the topic.
//  6. Every wait for the cluster has a time limit, which only progress renews.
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
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/wiretap"
)

// MaxRecords limits the load of a run. A long run lowers its rate to stay within it.
const MaxRecords = 500_000

const (
	// adminTimeout limits each step before the load, and the deletion, unless Timeout is longer.
	adminTimeout = 15 * time.Second
	// abortGrace is the time that an aborted run still has to delete its topic.
	abortGrace = 2 * time.Second
)

// Options configures Run. Duration, Rate, Timeout and Topic.Partitions must be positive.
type Options struct {
	Brokers   []string
	Security  *clientsecurity.Config // nil for plaintext
	Topic     Topic
	KeepTopic bool
	Duration  time.Duration // of the load
	Rate      int           // records per second, at most
	Timeout   time.Duration // of each wait for acknowledgments or records
	Chaos     bool          // inject network faults, and send batches that must be rejected
	Keys      bool          // give the topic and the records idempotency keys, and send the keys repeatedly
	Seed      uint64        // of the faults and the choice of partitions
	// Transactions checks transactions instead of idempotent producers. It excludes Keys.
	Transactions bool
	// ShareGroups checks a share group instead of idempotent producers. It excludes the two others.
	ShareGroups bool
	// Logf gets the steps of the run and warnings, from any goroutine.
	Logf func(format string, args ...any)

	// markerWait is how long an acknowledged marker may stay invisible. Default half of Timeout.
	markerWait time.Duration
}

// Progress counts records. It may be read during Run.
type Progress struct{ Sent, Acknowledged, Read atomic.Int64 }

// run is the state of one call of Run.
type run struct {
	Options
	progress   *Progress
	cluster    *cluster
	proxy      *faultproxy.Proxy
	tap        *wiretap.Tap
	partitions []*partition
	keyTopic   *keyTopic       // nil without Keys
	txns       *transactionRun // nil without Transactions
	shares     *shareRun       // nil without ShareGroups

	names  atomic.Int32 // producers so far
	failed atomic.Bool  // a producer has failed, so a record may have overtaken one that was not stored

	mu           sync.Mutex
	ids          map[int32]batch.ProducerID // of the producers, by name
	inconclusive []string
}

// partition is a partition of the run's topic.
type partition struct {
	Target
	keys               *history.KeyHistory // replaces Target.History in a run with keys
	sent, acknowledged atomic.Int64        // records of the load
	forcedRetry        atomic.Bool         // an acknowledgment was dropped on purpose
	scriptedErr        error               // the outcome of sendScripted
	accepted           []Evidence          // of the probes that were not rejected
	log                logReader
}

// Run creates a topic, writes to it, reads it back, checks it and deletes it.
//
// The end of stop ends the load early, and what was written is still checked. The end of ctx aborts
// the run. The report is nil if the run failed before the load or was aborted. An error comes with
// a report only if a topic could not be deleted.
func Run(ctx, stop context.Context, o Options, progress *Progress) (report *Report, err error) {
	o.markerWait = cmp.Or(o.markerWait, o.Timeout/2)
	r := &run{Options: o, progress: progress, tap: wiretap.New(), ids: make(map[int32]batch.ProducerID)}
	if r.cluster, err = newCluster(o, o.Security.Dialer(responseTimeout), max(o.Timeout, adminTimeout)); err != nil {
		return nil, err
	}
	defer r.cluster.client.Close()
	stop, cancel := context.WithCancelCause(stop)
	defer cancel(nil)
	defer context.AfterFunc(ctx, func() { cancel(context.Cause(ctx)) })()

	if err := r.checkCluster(stop); err != nil {
		return nil, err
	}
	if r.Transactions {
		if r.txns, err = r.startTransactions(stop); err != nil {
			return nil, err
		}
		defer r.txns.close()
	}
	if r.ShareGroups {
		if r.shares, err = r.startShareGroups(stop); err != nil {
			return nil, err
		}
	}
	var configs []kmsg.CreateTopicsRequestTopicConfig
	if r.Keys {
		configs = keyConfigs
		r.keyTopic = &keyTopic{r: r, topic: Topic{r.Topic.Name + keyTopicSuffix, keyTopicPartitions, r.Topic.Replication, r.Topic.MinInSync}}
	}
	// The creation outlasts stop, since the deletion could otherwise overtake it.
	ours, err := r.cluster.createTopic(ctx, r.Topic, configs)
	created := err == nil
	if created {
		report, err = r.useTopic(ctx, stop)
	}
	if !ours {
		return nil, err
	}
	var left LeftoverError
	left.add(r.Topic.Name, r.cleanUp(ctx, r.Topic.Name, created))
	if k := r.keyTopic; k != nil && k.ours {
		left.add(k.topic.Name, r.cleanUp(ctx, k.topic.Name, k.created))
	}
	if s := r.shares; s != nil && s.ours {
		left.add(s.letters.Name, r.cleanUp(ctx, s.letters.Name, s.created))
	}
	if left.Topics != nil {
		return report, errors.Join(err, &left)
	}
	if report != nil {
		report.TopicDeleted = !r.KeepTopic
	}
	return report, err
}

// checkCluster checks that the cluster can take the run, and completes the options.
func (r *run) checkCluster(ctx context.Context) error {
	brokers, err := r.cluster.brokers(ctx)
	if err != nil {
		return err
	}
	// A producer that starts later must not depend on a bootstrap broker that has failed since.
	r.Brokers = slices.Concat(r.Brokers, brokers)
	if r.Topic, err = r.Topic.withDefaults(len(brokers)); err != nil {
		return err
	}
	_, err = r.cluster.initProducer(ctx)
	return err
}

// useTopic writes to the new topic, reads it back and checks it.
func (r *run) useTopic(ctx, stop context.Context) (*Report, error) {
	r.Logf("created topic %s: partitions %d, replication factor %d, min.insync.replicas %d",
		r.Topic.Name, r.Topic.Partitions, r.Topic.Replication, r.Topic.MinInSync)
	for i := range r.Topic.Partitions {
		p := &partition{Target: Target{r.Topic.Name, i, history.New()}}
		if r.Keys {
			p.keys, p.log.sparse = history.NewKeyHistory(), true
		}
		if err := r.cluster.awaitLeader(stop, p.Target); err != nil {
			return nil, err
		}
		r.partitions = append(r.partitions, p)
	}
	if r.Transactions {
		return r.txns.check(ctx, stop)
	}
	if r.ShareGroups {
		return r.shares.check(ctx, stop)
	}
	if r.Keys {
		r.keyTopic.err = r.keyTopic.begin(ctx, stop)
	}
	took, writable, err := r.load(ctx, stop)
	if err != nil {
		return nil, err
	}
	stopped := stop.Err() != nil
	if err := r.readBack(ctx, writable); err != nil {
		return nil, err
	}
	var checks []KeyCheck
	if r.Keys {
		if checks = r.keyTopic.check(ctx); ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
	}
	report := r.report()
	report.Duration, report.Stopped, report.KeyChecks = took, stopped, checks
	return report, nil
}

// cleanUp deletes a topic unless it is to be kept. Unless created is set, the outcome of the
// creation is unknown.
func (r *run) cleanUp(ctx context.Context, topic string, created bool) error {
	if r.KeepTopic && created {
		r.Logf("kept topic %s", topic)
		return nil
	}
	grace, cancel := withGrace(ctx)
	defer cancel()
	switch found, err := r.cluster.deleteTopic(grace, topic); {
	case err != nil:
		return err
	case !found && !created:
		return errors.New("not found, but its creation may still complete")
	}
	r.Logf("deleted topic %s", topic)
	return nil
}

// withGrace returns a context that ends abortGrace after ctx.
func withGrace(ctx context.Context) (context.Context, context.CancelFunc) {
	grace, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		sleep(grace, abortGrace)
		cancel(fmt.Errorf("no response within %v", abortGrace))
	})
	return grace, func() {
		stop()
		cancel(nil)
	}
}

// LeftoverError means that topics of the run may still exist.
type LeftoverError struct {
	Topics []string
	causes error
}

// add records the result of a topic's deletion.
func (e *LeftoverError) add(topic string, err error) {
	if err != nil {
		e.Topics = append(e.Topics, topic)
		e.causes = errors.Join(e.causes, fmt.Errorf("delete topic %s: %w", topic, err))
	}
}

// Error implements error.
func (e *LeftoverError) Error() string { return e.causes.Error() }

// setID keeps a producer's ID for the evidence.
func (r *run) setID(name int32, id batch.ProducerID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ids[name] = id
}

// doubt records a reason why the run proves nothing, unless it is already recorded.
func (r *run) doubt(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if reason := fmt.Sprintf(format, args...); !slices.Contains(r.inconclusive, reason) {
		r.inconclusive = append(r.inconclusive, reason)
	}
}
