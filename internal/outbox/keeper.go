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
	clock    problemLog
	cleanup  problemLog
	standing standing
}

// standing is the result of a keeper's last check.
type standing uint8

const (
	// unconfirmed follows a fault, and makes the next check thorough.
	unconfirmed standing = iota
	// waiting means that all was well, and that another relay has the lease.
	waiting
	leading
)

func newKeeper(r *Relay, w *worker) *keeper {
	return &keeper{
		Relay:    r,
		worker:   w,
		problems: problemLog{log: w.log, now: r.cfg.Now, failing: "cannot send to the topic; its rows stay pending", recovered: "topic is available"},
		clock:    problemLog{log: w.log, now: r.cfg.Now, failing: "a clock is wrong", recovered: "the clocks agree"},
		cleanup:  problemLog{log: w.log, now: r.cfg.Now, failing: "cannot delete old rows", recovered: "old rows are being deleted"},
	}
}

// errForgotten means that a topic has no pending rows, and was never sent to.
var errForgotten = errors.New("the database no longer knows the topic")

// run checks the topic until ctx ends, or until the database no longer knows the topic.
func (k *keeper) run(ctx context.Context) {
	for {
		err := k.check(ctx)
		if ctx.Err() != nil || errors.Is(err, errForgotten) {
			return
		}

		interval := checkInterval
		if err != nil {
			k.worker.permit.Store(nil)
			k.standing = unconfirmed
			interval = retryInterval
		}
		if !errors.Is(err, store.ErrChanged) {
			k.problems.note(err)
		}

		if !delay.SleepUnless(ctx, interval, k.worker.failed) {
			return
		}
		if k.standing == leading && k.worker.permit.Load() == nil && !k.stepBack(ctx) {
			return
		}
	}
}

func (k *keeper) read(ctx context.Context) (reading, error) {
	began := k.cfg.Now()
	state, found, err := k.cfg.Store.Track(ctx, k.worker.topic)
	if err == nil && !found {
		err = errForgotten
	}
	return reading{State: state, began: began, ended: k.cfg.Now()}, err
}

// check gives the worker a permit if all holds that the guarantees rest on, and no other relay has
// the lease.
func (k *keeper) check(ctx context.Context) error {
	r, err := k.read(ctx)
	if err != nil {
		return err
	}

	topic, err := k.verify(ctx, &r)
	if err != nil {
		// A relay with wrong addresses must not keep the lease from one that can send.
		k.giveUpLease(ctx, r.State, faultOf(err))
		return err
	}

	// A wrong clock harms no row that is sent now, so it only makes the status fail.
	fault := k.worker.fault()
	clockErr := r.checkClocks()
	k.clock.note(clockErr)
	if fault == "" && clockErr != nil {
		fault = clockErr.Error()
	}

	leased, err := k.cfg.Store.Confirm(ctx, r.State, store.Confirmation{Owner: k.cfg.Name, Lease: leaseDuration, Partitions: topic.Partitions, Fault: fault})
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
	if k.worker.permit.Swap(&permit{state: r.State, topic: topic, until: r.began.Add(permitDuration)}) == nil {
		k.worker.wake()
	}

	k.cleanup.note(k.deleteOldRows(ctx, r.Destination))
	return nil
}

func (k *keeper) noteLease(leased bool) {
	was := k.standing
	k.standing = waiting
	if leased {
		k.standing = leading
	}

	if leased && was != leading {
		k.worker.log.Info("took the topic's lease")
	} else if !leased && was == leading {
		k.worker.log.Info("another relay has taken the topic's lease")
	}
}

// stepBack lets another relay try after the worker has failed. It returns false if ctx has ended.
func (k *keeper) stepBack(ctx context.Context) bool {
	k.standing = unconfirmed
	if r, err := k.read(ctx); err == nil {
		k.giveUpLease(ctx, r.State, store.Fault{Text: k.worker.fault()})
	}
	return delay.Sleep(ctx, retryInterval)
}

// giveUpLease also stores the reason, unless another relay has the lease.
func (k *keeper) giveUpLease(ctx context.Context, state store.State, fault store.Fault) {
	k.worker.permit.Store(nil)
	k.standing = unconfirmed

	// After an error the lease expires by itself, and the next check reports the database.
	_ = k.cfg.Store.GiveUp(ctx, state, k.cfg.Name, fault)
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
	state store.State
	topic Topic
	until time.Time // the last time at which a row may be written
}
