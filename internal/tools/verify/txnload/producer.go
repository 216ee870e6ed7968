package txnload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/internal/tools/verify/txnhistory"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

const (
	// A transaction consumes at most inputBytes and inputRecords, which limits the history.
	inputBytes, inputRecords = 64 << 10, 256
	// releaseWait limits the wait for the broker to handle a request that was held.
	releaseWait = time.Second
	// maxCommitWait limits how long a producer that crashes in a commit waits for the response.
	maxCommitWait = 3 * time.Millisecond
	// abandonMargin is the time that a run must have left to abandon a transaction, so that a short
	// run does not end with the wait for a timeout.
	abandonMargin = time.Minute
)

// producer is an application that runs transactions one after another, through any number of
// instances. Its consumer group has no members, and reads one partition.
type producer struct {
	*load
	number    int32
	name      string // in warnings and evidence
	old       bool
	rng       *rand.Rand
	holder    *faultproxy.Holder
	group     string
	input     int32 // the partition that it consumes
	abandoned int   // transactional IDs so far

	in    *instance // nil after a crash
	spent bool      // in needs a new epoch before its next transaction
}

// start returns a new instance, which has fenced the earlier ones.
func (p *producer) start(ctx context.Context) (*instance, error) {
	var options []kgo.Opt
	if p.old { // it has the versions of Java 3.9
		versions := kversion.V3_9_0()
		versions.SetMaxKeyVersion(int16(kmsg.AddPartitionsToTxn), 3) // later ones are for brokers
		options = append(options, kgo.MaxVersions(versions))
	}
	c, err := p.NewClient(p.holder.Dial, options...)
	if err != nil {
		return nil, err
	}

	in := &instance{client: c, topic: &p.topic, transactionalID: fmt.Sprintf("%s-%d", p.group, p.abandoned), old: p.old, id: -1, epoch: -1}
	if err := in.init(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return in, nil
}

// replace closes the instance without ending its transaction. next may be nil.
func (p *producer) replace(next *instance) {
	if p.in != nil {
		p.in.client.Close()
	}
	p.in, p.spent = next, false
}

// prepare makes p.in ready for a transaction.
func (p *producer) prepare(ctx context.Context) error {
	if p.in != nil && (!p.spent || p.in.init(ctx) == nil) {
		p.spent = false
		return nil
	}
	next, err := p.start(ctx)
	p.replace(next)
	return err
}

// run runs the opening, and then random transactions until stop ends. A transaction is finished
// even after that.
func (p *producer) run(ctx, stop context.Context) {
	for _, plan := range opening {
		plan.bursts = randomBursts(p.rng, p.Topic.Partitions)
		if p.transact(ctx, plan) != nil && stop.Err() != nil {
			return
		}
	}
	deadline, _ := stop.Deadline()
	for stop.Err() == nil {
		began := time.Now()
		plan := randomPlan(p.rng, p.old, deadline.Sub(began) > abandonMargin)
		plan.bursts = randomBursts(p.rng, p.Topic.Partitions)
		_ = p.transact(ctx, plan) // it has counted the failure
		records := 0
		for _, b := range plan.bursts {
			records += b.records
		}
		delay.Sleep(stop, time.Duration(float64(records*producers)/p.LimitedRate()*float64(time.Second))-time.Since(began))
	}
}

// attempt is a transaction in progress.
type attempt struct {
	plan
	id        txnhistory.ID
	outcome   txnhistory.Outcome
	successor *instance    // has fenced the transaction's instance
	consumed  int          // records
	next      batch.Offset // behind the input
}

// transact runs one transaction, and returns an error unless it went according to plan.
func (p *producer) transact(ctx context.Context, plan plan) error {
	if err := p.prepare(ctx); err != nil {
		p.warn(ctx, err)
		return err
	}
	a := &attempt{plan: plan, id: p.history.Begin(p.name)}
	err := p.fill(ctx, a)
	if err == nil {
		err = p.finish(ctx, a)
	}
	switch {
	case a.successor != nil:
		p.replace(a.successor)
		if workload.IsFatal(err) {
			err = nil
		}
	case a.fate == crash, a.fate == crashInCommit, a.fate == abandon:
		p.replace(nil)
	case err != nil:
		p.spent = true
	}
	if err != nil {
		p.warn(ctx, err)
	}
	p.count(func(c *Counts) { c.add(a, p.old, err) })
	return err
}

// warn logs a failure, unless the run was aborted.
func (p *producer) warn(ctx context.Context, err error) {
	if ctx.Err() == nil {
		p.Warn("a transaction failed ("+p.name+")", err)
	}
}

// fill sends the parts of a transaction.
func (p *producer) fill(ctx context.Context, a *attempt) error {
	if err := p.write(ctx, a.id, a.bursts[0]); err != nil {
		return err
	}
	if err := p.middle(ctx, a); err != nil {
		return err
	}
	for _, b := range a.bursts[1:] {
		if err := p.write(ctx, a.id, b); err != nil {
			return err
		}
	}
	if !a.consume {
		return nil
	}
	return p.sendOffset(ctx, a)
}

func (p *producer) write(ctx context.Context, id txnhistory.ID, b burst) error {
	values, payloads := make([]txnhistory.Value, b.records), make([][]byte, b.records)
	for i := range values {
		values[i] = p.history.Write(id, b.partition)
		payloads[i] = payloadOf(values[i])
	}
	p.Sent.Add(int64(b.records))
	base, err := p.in.produce(ctx, b.partition, payloads)
	if err != nil {
		return err
	}
	for i, v := range values {
		if base >= 0 {
			p.history.Acknowledged(v, base+batch.Offset(i))
		}
	}
	p.Acknowledged.Add(int64(b.records))
	p.lastOffsets[b.partition].Store(int64(base) + int64(b.records) - 1)
	p.count(func(c *Counts) { c.Resent += p.in.attempts.Sent - 1 })
	return nil
}

// middle does what the plan has between the first burst and the others. The input is read here,
// since only transactions that write before they read can form a cycle.
func (p *producer) middle(ctx context.Context, a *attempt) (err error) {
	if a.release {
		limited, cancel := context.WithTimeout(ctx, releaseWait)
		key, ok := p.holder.Release(limited)
		cancel()
		if ok {
			p.count(func(c *Counts) { c.addDelayed(kmsg.Key(key), p.old) })
		}
	}
	if p.Chaos && a.hold != nil {
		p.holder.HoldNext(int16(*a.hold), a.hang)
	}
	if a.consume {
		if err := p.consume(ctx, a); err != nil {
			return err
		}
	}
	if a.fate == fence {
		if a.successor, err = p.start(ctx); err != nil {
			return err
		}
		p.history.Fenced(a.id)
		// A rejected batch would keep the old instance from sending its offset or its commit.
		if roll := p.rng.IntN(3); roll > 0 {
			a.bursts, a.consume = a.bursts[:1], a.consume && roll == 1
		}
	}
	return nil
}

// position returns the offset at which the group continues.
func (p *producer) position(ctx context.Context) (batch.Offset, error) {
	got, err := p.in.groupOffset(ctx, p.group, p.input)
	if err != nil {
		return 0, err
	}
	p.history.FetchedOffset(p.group, p.input, got)
	return max(got.Offset, 0), nil
}

// consume reads the input. It asks for the group's offset each time, which shows whether the
// previous transaction's offset was committed.
func (p *producer) consume(ctx context.Context, a *attempt) error {
	from, err := p.position(ctx)
	if err != nil {
		return err
	}
	f, err := p.fetch(ctx, p.in.client, p.input, from, inputBytes)
	if err != nil {
		return err
	}
	if len(f.records) > inputRecords {
		f.records, f.next = f.records[:inputRecords], f.records[inputRecords].Offset
	}
	p.history.Read(a.id, p.input, from, f.next, f.records)
	a.consumed, a.next = len(f.records), f.next
	return nil
}

// sendOffset sends the offset behind the input.
//
// TxnOffsetCommit has no sequence number. If an old client's request arrives after its retry, in a
// later transaction with the same epoch, no broker can tell, and the group's offset goes back. So
// such a request is never held, and an unanswered one makes the producer take a new epoch.
func (p *producer) sendOffset(ctx context.Context, a *attempt) error {
	p.history.SendOffset(a.id, p.group, a.next)
	unanswered, err := p.in.sendOffset(ctx, p.group, p.input, txnhistory.GroupOffset{Offset: a.next, By: a.id})
	p.spent = unanswered && p.old
	return err
}

// finish ends a transaction whose parts were all acknowledged.
func (p *producer) finish(ctx context.Context, a *attempt) error {
	switch a.fate {
	case abort:
		return p.in.end(ctx, false)
	case crash:
		return nil
	case abandon:
		p.abandoned++
		return nil
	case crashInCommit:
		limited, cancel := context.WithTimeout(ctx, time.Duration(p.rng.Int64N(int64(maxCommitWait))))
		defer cancel()
		_ = p.commit(limited, a) // any outcome is according to plan
		return nil
	default:
		return p.commit(ctx, a)
	}
}

func (p *producer) commit(ctx context.Context, a *attempt) error {
	a.outcome = txnhistory.Unknown
	p.history.SetOutcome(a.id, a.outcome)
	err := p.in.end(ctx, true)
	fenced := errors.Is(err, kerr.ProducerFenced) || errors.Is(err, kerr.InvalidProducerEpoch)
	switch {
	case err == nil:
		a.outcome = txnhistory.Committed
	case fenced && p.in.attempts.Sent == 1: // the rejection of a retry says nothing about the first attempt
		a.outcome = txnhistory.Aborted
	}
	p.history.SetOutcome(a.id, a.outcome)
	return err
}
