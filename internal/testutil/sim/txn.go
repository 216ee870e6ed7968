package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/transaction/txnrules"
)

// This file holds the settings, the load, the faults and the end of the seeds with transactions.

// transacts reports whether a seed has Swarm.Transactional: every seventh one does.
func transacts(seed uint64) bool { return seed%7 == 0 }

func (w *world) transacting() bool { return w.swarm.Transactional > 0 }

// txnState is what the parts of a seed with transactions have in common.
type txnState struct {
	model *txnModel
	// log has the committed records of __transaction_state, and coordinator is its current leader.
	log         []txnrules.Record
	coordinator *txnCoordinator
	term        batch.Term
	forgotten   bool // the log was lost at least once

	clients  []*txnClient // those that have not exited
	ids      int          // transactional IDs used so far
	issued   int          // producer IDs issued so far
	withheld map[*groupSpec]time.Duration
}

// transactions gives a Swarm transactional producers.
func (d drawer) transactions(s *Swarm) {
	s.Transactional, s.TxnTimeout = 2+d.IntN(3), d.span(300*time.Millisecond, 8*time.Second>>d.IntN(4))
	s.RequestFaults, s.CallFaults = d.rate(60), d.rate(30)
	s.Failover, s.Withhold = d.maybe(200*time.Millisecond, 2*time.Second), d.maybe(2*time.Second, 8*time.Second)
	s.Zombie, s.Abandon = d.maybe(200*time.Millisecond, 2*time.Second), d.span(time.Second, 6*time.Second)
	if d.IntN(4) == 0 {
		s.Forget = d.span(2*time.Second, 8*time.Second)
	}
	s.Settings.RangesPerFrame, s.Settings.ProducersMax = 4, s.Settings.ProducersMax+2*s.Transactional
	// A marker always has a timestamp, and a transaction needs all its partitions.
	s.Untimed, s.Rules, s.Keys = false, 0, max(s.Keys, 3)
	s.MinInSync = min(s.MinInSync, 2)
	d.fewerFaults(s)
	// The seed is to take no longer than without transactions.
	s.Producers, s.Think = 1, max(s.Think, 25*time.Millisecond)
	s.Safety, s.Lull = d.span(8*time.Second, 16*time.Second), 5*s.Lull
}

// planTransactions starts the coordinator and the clients, and schedules their faults.
func (w *world) planTransactions() {
	s, t := w.swarm, &w.txns
	t.withheld = map[*groupSpec]time.Duration{}
	for range s.Transactional {
		w.startTxnClient(w.newTransactionalID(), false)
	}
	w.superviseCoordinator()
	w.every(s.Failover, w.failOver)
	w.every(s.Forget, w.forgetTransactions)
	w.every(2*time.Second, w.expireTransactionalIDs)
	w.every(2*time.Second, w.scanTransactions)
	w.every(s.Withhold, func() {
		t.withheld[w.partitions[w.rng.IntN(len(w.partitions))]] = w.now + w.between(0, min(2*s.TxnTimeout, 3*time.Second))
	})
	onOne := func(mean time.Duration, act func(*txnClient)) {
		w.every(mean, func() {
			if len(t.clients) > 0 && !w.resting && !w.lulled() {
				act(t.clients[w.rng.IntN(len(t.clients))])
			}
		})
	}
	onOne(s.Zombie, func(c *txnClient) { c.replace(c.id, 0) })
	onOne(s.Abandon, func(c *txnClient) { // only the timeout can end its transaction
		c.replace(w.newTransactionalID(), 0)
		c.exit()
	})
	for _, spec := range w.partitions {
		w.every(2*s.Think, func() { w.readCommitted(spec) })
	}
}

// settleTransactions requires that all transactions of the healed cluster end without their
// clients, and that each transactional ID can then commit another one.
func (w *world) settleTransactions() {
	var ids []string
	for _, c := range slices.Clone(w.txns.clients) {
		if c.exit(); !c.replaced {
			ids = append(ids, c.id)
		}
	}
	if !w.awaitTransactions() {
		return
	}
	for _, id := range ids {
		w.startTxnClient(id, true)
	}
	if !w.runUntil(w.now+livenessMax, w.idle) {
		w.stuck("a new transaction did not commit")
	}
	w.awaitTransactions()
}

func (w *world) awaitTransactions() bool {
	return w.await(w.swarm.TxnTimeout+drillMax, "the last transaction began", func() error {
		if w.txns.forgotten { // otherwise the coordinator alone must end them
			w.scanTransactions()
		}
		for _, spec := range w.partitions {
			if m := w.leader(spec); m == nil || m.partition.Status().OpenTransactions > 0 {
				return fmt.Errorf("group %d has no leader, or its last stable offset is stuck", spec.group)
			}
		}
		return w.txns.model.checkEnded()
	})
}

// checkTransactions runs the final checks.
func (w *world) checkTransactions() {
	if err := w.txns.model.checkAttempts(); err != nil {
		w.fail("%v", err)
	}
	for _, spec := range w.partitions {
		for _, id := range spec.nodes {
			if id != spec.corruptNode {
				w.readAllCommitted(w.replica(spec, id))
			}
		}
	}
}
