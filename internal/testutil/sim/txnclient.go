package sim

import (
	"errors"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/transaction/txnrules"
)

// clientKind is how a client library runs transactions.
type clientKind int

const (
	// newClient gets an epoch for each transaction, and its batches add their partitions.
	newClient clientKind = iota
	// oldClient sends AddPartitionsToTxn, and raises its epoch only after it has given up a batch.
	oldClient
	// reusingClient is an oldClient that keeps its epoch even then, and reuses the batch's
	// sequences, as kafkajs does.
	reusingClient
)

// txnClient is one instance of a transactional producer. It runs transactions until it is fenced.
type txnClient struct {
	world   *world
	id      string
	kind    clientKind
	pair    txn.Pair
	conns   map[*process]*txnConn // to coordinators
	writers []*txnWriter          // by partition
	attempt *txnAttempt           // the latest one

	probing  bool // it has to commit one transaction in the healed cluster
	busy     bool // it is starting, or in a transaction
	replaced bool // it has a successor, so it is a zombie unless it has exited
	exited   bool
}

// txnAttempt is a transaction as its client sees it.
type txnAttempt struct {
	client *txnClient
	pair   txn.Pair
	// number is the transaction that an old client's first AddPartitionsToTxn joined. Only the
	// checks use it. It is 0 for a new client, whose pair identifies the transaction.
	number txn.Number
	added  []txn.Participant
	sends  []*txnSend
	// failed means that a batch was given up, and rejected that this was for a fatal error.
	failed, rejected bool
	// mayCommit is set while a request to commit may have had an effect, and committed once one has
	// succeeded.
	mayCommit, committed bool
}

func (w *world) startTxnClient(id string, probing bool) {
	c := &txnClient{world: w, id: id, kind: clientKind(w.rng.IntN(int(reusingClient) + 1)), pair: txn.NoPair, conns: map[*process]*txnConn{}, probing: probing}
	for _, spec := range w.partitions {
		c.writers = append(c.writers, &txnWriter{client: c, spec: spec})
	}
	w.txns.clients = append(w.txns.clients, c)
	c.init()
}

// replace starts the client's successor after a delay, unless it has one.
func (c *txnClient) replace(id string, delay time.Duration) {
	w := c.world
	if c.replaced {
		return
	}
	c.replaced = true
	w.after(delay, func() {
		if !w.closing {
			w.startTxnClient(id, false)
		}
	})
}

// exit ends the client. Its requests in flight still arrive.
func (c *txnClient) exit() {
	c.exited = true
	c.world.txns.clients = slices.DeleteFunc(c.world.txns.clients, func(other *txnClient) bool { return other == c })
	c.abandonBatches()
}

// after continues the client later, unless it has exited.
func (c *txnClient) after(d time.Duration, run func()) {
	c.world.after(d, func() {
		if !c.exited {
			run()
		}
	})
}

func (c *txnClient) backoff() time.Duration {
	return c.world.between(2*time.Millisecond, 50*time.Millisecond)
}

// call repeats a request to the coordinator until it succeeds, and then calls done. After a fatal
// error the application restarts. build gets the connection of each attempt.
func (c *txnClient) call(name string, build func(txnOrigin) txnRequest, done func(txnrules.Reply)) {
	c.retryCall(name, build, done, true)
}

func (c *txnClient) retryCall(name string, build func(txnOrigin) txnRequest, done func(txnrules.Reply), first bool) {
	w, p := c.world, c.world.findCoordinator()
	if c.conns[p] == nil || c.conns[p].closed {
		c.conns[p] = w.dialTransactional(p)
	}
	if p != nil && p.coordinator.current() {
		for _, other := range c.conns {
			other.lookUp()
		}
	}
	conn := c.conns[p]
	origin := txnOrigin{number: conn.number, located: conn.located}
	conn.lost = func() { c.after(c.backoff(), func() { c.retryCall(name, build, done, false) }) }
	onResponse := func(r txnrules.Reply) {
		w.trace.add(w.now, "%s %x epoch %d: %s on connection %d to %d: %x epoch %d, transaction %x, %v",
			c.id, c.pair.ID, c.pair.Epoch, name, conn.number, p.node.id, r.Pair.ID, r.Pair.Epoch, r.Ref.Number, r.Err)
		switch {
		case c.exited:
		case r.Err == nil:
			done(r)
		case txn.IsFatal(r.Err):
			c.onFatal(r.Err, first)
		case errors.Is(r.Err, txn.ErrAbandonedConnection):
			conn.reset()
		default:
			conn.lost()
		}
	}
	conn.send(func(respond func(func())) {
		p.coordinate(build(origin), txnrules.NoProducerID, func(r txnrules.Reply) { respond(func() { onResponse(r) }) })
	})
}

// onFatal restarts the application. first means that the request was sent only once.
func (c *txnClient) onFatal(err error, first bool) {
	w := c.world
	c.checkFenced(err)
	w.countIf(txnZombiesFenced, c.replaced)
	if a := c.attempt; a != nil && !a.committed && first {
		a.mayCommit = false
	}
	if c.exit(); c.probing {
		w.startTxnClient(c.id, true)
		return
	}
	c.replace(c.id, c.backoff())
}

// checkFenced checks that a fatal error of a coordinator is true: the client's pair is out of date.
func (c *txnClient) checkFenced(err error) {
	if known := c.world.txns.model.ids[c.id]; known != nil && known.pair == c.pair {
		c.world.fail("%s was wrongly rejected with its current producer ID %x and epoch %d: %v", c.id, c.pair.ID, c.pair.Epoch, err)
	}
}

// init sends InitProducerId, with the client's pair if it has one.
func (c *txnClient) init() {
	c.busy = true
	c.call("init", func(conn txnOrigin) txnRequest {
		req := txn.Init{TransactionalID: c.id, Pair: c.pair, Timeout: c.world.swarm.TxnTimeout, Connection: conn.number, Located: conn.located}
		return func(m *txnrules.Machine, now txnrules.Time, fresh batch.ProducerID, respond func(txnrules.Reply)) {
			m.Init(now, req, "", fresh, respond)
		}
	}, func(r txnrules.Reply) {
		c.adopt(r.Pair)
		c.begin()
	})
}

// adopt takes a pair that the coordinator has issued.
func (c *txnClient) adopt(pair txn.Pair) {
	w := c.world
	if err := w.txns.model.issue(pair); err != nil {
		w.fail("%s: %v", c.id, err)
	}
	w.countIf(txnEpochsExhausted, c.pair.Epoch == txnEpochMax && pair.Epoch == 0)
	c.pair = pair
	for _, writer := range c.writers {
		writer.next, writer.reused = 0, false
	}
}

// begin begins the next transaction once the clients are active.
func (c *txnClient) begin() {
	w := c.world
	if c.probing && c.attempt != nil && c.attempt.committed {
		c.probing = false
	}
	switch c.busy = false; {
	case w.closing && !c.probing:
	case !c.probing && (w.resting || w.lulled()):
		c.after(restStep, c.begin)
	default:
		c.busy, c.attempt = true, &txnAttempt{client: c, pair: c.pair}
		w.txns.model.attempts = append(w.txns.model.attempts, c.attempt)
		c.write()
	}
}

// write sends a batch to a random partition, which an old client adds first, often with another
// one.
func (c *txnClient) write() {
	a, writer := c.attempt, c.writers[c.world.rng.IntN(len(c.writers))]
	send := func() {
		writer.produce()
		c.after(c.think(), c.proceed)
	}
	participant := writer.spec.participant()
	if c.kind == newClient || slices.Contains(a.added, participant) {
		send()
		return
	}
	participants := []txn.Participant{participant, c.writers[c.world.rng.IntN(len(c.writers))].spec.participant()}
	c.call("add", func(conn txnOrigin) txnRequest {
		return func(m *txnrules.Machine, now txnrules.Time, _ batch.ProducerID, respond func(txnrules.Reply)) {
			m.Add(now, txn.Add{TransactionalID: c.id, Pair: a.pair, Participants: participants, Connection: conn.number, Located: conn.located}, respond)
		}
	}, func(r txnrules.Reply) {
		if a.added = append(a.added, participants...); a.number == 0 {
			a.number = r.Ref.Number
		}
		send()
	})
}

// think draws the time until the next step of a transaction. A few steps outlast its timeout.
func (c *txnClient) think() time.Duration {
	w := c.world
	if w.fault(2) {
		return w.between(0, 2*w.swarm.TxnTimeout)
	}
	return w.between(0, 60*time.Millisecond>>w.rng.IntN(6))
}

// proceed writes again or ends the transaction. Some aborts do not wait for the batches.
func (c *txnClient) proceed() {
	w := c.world
	switch {
	case c.attempt.failed || w.fault(60):
		c.end(false)
	case c.kind == reusingClient && w.fault(400): // so that some of its batches reach the next transaction
		c.end(false)
	case len(c.attempt.sends) < maxInFlight && w.chance(600):
		c.write()
	default:
		c.flush(w.now, !w.fault(300))
	}
}

// flush ends the transaction once its batches are acknowledged, and otherwise aborts it.
func (c *txnClient) flush(since time.Duration, commit bool) {
	w := c.world
	switch {
	case c.attempt.failed || w.now-since > w.swarm.DeliveryTimeout:
		c.end(false)
	case slices.ContainsFunc(c.writers, func(writer *txnWriter) bool { return len(writer.unacked) > 0 }):
		c.after(min(time.Millisecond+(w.now-since)/2, restStep), func() { c.flush(since, commit) })
	default:
		c.end(commit)
	}
}

// end sends EndTxn.
func (c *txnClient) end(commit bool) {
	a, gaveUp := c.attempt, c.abandonBatches()
	a.mayCommit = commit
	name := "abort"
	if commit {
		name = "commit"
	}
	c.call(name, func(conn txnOrigin) txnRequest {
		return func(m *txnrules.Machine, now txnrules.Time, fresh batch.ProducerID, respond func(txnrules.Reply)) {
			m.End(now, txn.End{TransactionalID: c.id, Pair: a.pair, Commit: commit, RaiseEpoch: c.kind == newClient, Connection: conn.number, Located: conn.located}, fresh, respond)
		}
	}, func(r txnrules.Reply) {
		a.committed = commit
		switch {
		case c.kind == newClient:
			c.adopt(r.Pair)
		case a.rejected || (a.failed || gaveUp) && c.kind == oldClient:
			c.init()
			return
		}
		c.after(c.think(), c.begin)
	})
}

// abandonBatches gives up the unacknowledged batches, and reports whether there were any.
func (c *txnClient) abandonBatches() (some bool) {
	for _, writer := range c.writers {
		some = writer.abandon() || some
	}
	return some
}
