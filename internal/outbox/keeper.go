package outbox

import (
	"context"
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

// keeper decides whether this relay may send a topic's rows. It has a goroutine of its own, so that
// a check that waits for a slow node does not delay the rows.
type keeper struct {
	*Relay
	worker   *worker
	problems problemLog
	cleanup  problemLog
	leased   bool
}

func newKeeper(r *Relay, w *worker) *keeper {
	return &keeper{
		Relay:    r,
		worker:   w,
		problems: problemLog{log: w.log, now: r.cfg.Now, failing: "cannot send to the topic; its rows stay pending", recovered: "topic is available"},
		cleanup:  problemLog{log: w.log, now: r.cfg.Now, failing: "cannot delete old rows", recovered: "old rows are being deleted"},
	}
}

// run checks the topic until ctx ends, or until the database no longer knows the topic.
func (k *keeper) run(ctx context.Context) {
	for {
		destination, found, err := k.cfg.Store.Track(ctx, k.worker.topic)
		if err == nil && !found {
			return
		}
		if err == nil {
			err = k.check(ctx, destination)
		}
		if ctx.Err() != nil {
			return
		}

		interval := checkInterval
		if err != nil {
			k.worker.permit.Store(nil)
			interval = retryInterval
		}
		if !errors.Is(err, store.ErrChanged) {
			k.problems.note(err)
		}

		if !delay.SleepUnless(ctx, interval, k.worker.failed) {
			return
		}
		if k.leased && k.worker.permit.Load() == nil && !k.stepBack(ctx, destination) {
			return
		}
	}
}

// check gives the worker a permit if the topic can take the rows, and no other relay has the lease.
func (k *keeper) check(ctx context.Context, d store.Destination) error {
	began := k.cfg.Now()
	topic, err := k.cfg.Cluster.Inspect(ctx, d.Topic)
	if err == nil && topic.IDs() != d.IDs {
		d, err = k.follow(ctx, d, topic)
	}
	if errors.Is(err, errNoTopic) && d.IDs != (store.IDs{}) {
		err = resendError{"the topic does not exist, although rows were sent to it, and must be created again"}
	}
	if err != nil {
		// A relay with wrong addresses must not keep the lease from one that can send.
		_, needsResend := errors.AsType[resendError](err)
		k.giveUpLease(ctx, d, store.Fault{Text: describe(err), NeedsResend: needsResend})
		return err
	}

	leased, err := k.cfg.Store.Lease(ctx, d, k.cfg.Name, leaseDuration, k.worker.fault())
	if err != nil {
		return err
	}
	k.noteLease(leased)
	if !leased {
		k.worker.permit.Store(nil)
		return nil
	}

	// Only a new permit needs to wake the worker, which then finds out whether its fault has
	// passed.
	if k.worker.permit.Swap(&permit{destination: d, topic: topic, until: began.Add(permitDuration)}) == nil {
		k.worker.wake()
	}

	k.cleanup.note(k.deleteOldRows(ctx, d))
	return nil
}

func (k *keeper) noteLease(leased bool) {
	if leased && !k.leased {
		k.worker.log.Info("took the topic's lease")
	} else if !leased && k.leased {
		k.worker.log.Info("another relay has taken the topic's lease")
	}
	k.leased = leased
}

// follow stores the IDs of the topic that has the name now, if it is known which rows that topic
// lacks. It returns the new Destination, or d with an error.
func (k *keeper) follow(ctx context.Context, d store.Destination, topic Topic) (store.Destination, error) {
	k.worker.permit.Store(nil)

	promotion, err := k.cfg.Cluster.Promotion(ctx, d.Topic)
	if err != nil {
		return d, err
	}
	since, err := MissingSince(d, topic.IDs(), promotion)
	if err != nil {
		return d, err
	}

	rows, incomplete, err := k.cfg.Store.Resend(ctx, store.Resend{From: d, To: topic.IDs(), Since: since})
	if err != nil {
		return d, err
	}

	if since != nil {
		k.counters.add(d.Topic, store.Pending, rows)
		k.worker.log.Info("topic was promoted; sending the rows again that it may lack",
			"promotion", promotion.Kind(), "cluster_id", topic.ClusterID, "since", since.UTC(), "rows", rows)
	}
	if incomplete {
		k.worker.log.Error("rows that the topic may lack have been deleted; see `oncemq outbox status`", "since", since.UTC())
	}
	return store.Destination{Topic: d.Topic, IDs: topic.IDs(), Epoch: d.Epoch + 1}, nil
}

// stepBack lets another relay try after the worker has failed. It returns false if ctx has ended.
func (k *keeper) stepBack(ctx context.Context, d store.Destination) bool {
	k.giveUpLease(ctx, d, k.worker.fault())
	return delay.Sleep(ctx, retryInterval)
}

// giveUpLease also stores the reason, unless another relay has the lease.
func (k *keeper) giveUpLease(ctx context.Context, d store.Destination, fault store.Fault) {
	k.worker.permit.Store(nil)
	k.leased = false

	// After an error the lease expires by itself, and the next check reports the database.
	_, _ = k.cfg.Store.Lease(ctx, d, k.cfg.Name, 0, fault)
}

// deleteOldRows runs only while the topic is known to have the rows. So an outage or a wrong
// address keeps all that a resend may need.
func (k *keeper) deleteOldRows(ctx context.Context, d store.Destination) error {
	if k.cfg.Keep == 0 {
		return nil
	}

	for began := k.cfg.Now(); k.cfg.Now().Sub(began) < deleteTimeMax; {
		deleted, err := k.cfg.Store.DeleteSent(ctx, d, k.cfg.Keep, deleteRowsMax)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil || deleted < deleteRowsMax {
			return err
		}
	}
	return nil
}

// permit lets a worker send to a topic that a check has found in order.
type permit struct {
	destination store.Destination
	topic       Topic
	until       time.Time // the last time at which a row may be written
}
