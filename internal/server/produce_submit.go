package server

import (
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// shareWaitMax limits a request's wait for shares, whatever its timeout_ms. The connection is not
	// read meanwhile, and a hang-up can be hidden behind data that the socket has no room for.
	shareWaitMax = 30 * time.Second
	// slowShare is how long a full share may take to turn over before its waiters give way to
	// requests that need their memory. A faster one only slows its producers down. It exceeds the
	// commit latency of a saturated disk, since giving way loses a batch with acks=0.
	slowShare = 5 * time.Second
	// slowWait is when a waiter gives way although its own share turns over: it is held up by its
	// connection's share, or by other topics.
	slowWait = 2 * slowShare
)

// submit hands the batches of a call to their partitions. Those whose share is full go last, so
// that they hold up no others. A batch that gets no share is skipped. The error, if acks is 0 and a
// batch was skipped, must close the connection, since there is no other way to tell the client.
func (c *connection) submit(call *produceCall) (err error) {
	defer call.closeOne()
	var full []*producedPartition
	for i := range call.partitions {
		p := &call.partitions[i]
		if p.rejection.code != errcode.None {
			p.submission.Batch, p.submission.Keys, p.submission.Transaction = nil, nil, nil
			call.metrics.CountRejectedBatch(p.rejection.code)
		} else if claim, ok := c.server.Budgets.Partitions.TryClaim(p.key, c.share, p.claimBytes()); ok {
			c.submitBatch(p, claim)
		} else {
			full = append(full, p)
		}
	}
	wait := true
	for _, p := range full {
		ticket := c.server.Budgets.Partitions.Enqueue(p.key, c.share, p.claimBytes())
		wait = wait && (c.awaitShare(p, ticket) || !p.leads())
		if claim, ok := ticket.End(); ok {
			c.submitBatch(p, claim)
			continue
		}
		if reason := c.skip(p); call.acks == 0 {
			err = fmt.Errorf("produce with acks=0 failed: %w", reason)
		}
	}
	call.frame = nil // a call that waits must not keep a released buffer alive
	return err
}

// leads reports whether the local replica accepts batches.
func (p *producedPartition) leads() bool { return p.partition.Status().Ready }

// awaitShare reports whether ticket is granted before p has to give up: at its call's deadline, with
// its connection or the replica's leadership, or once the share is slow and other requests wait for
// memory that the call holds. With acks=0 the client waits for nothing, so neither its timeout nor
// its hang-up counts.
func (c *connection) awaitShare(p *producedPartition, ticket *memlimit.Ticket) bool {
	call, limit := p.call, shareWaitMax
	if call.acks != 0 {
		limit = min(limit, call.timeout)
	}
	timer := time.NewTimer(limit)
	defer timer.Stop()
	for !closed(ticket.Granted) {
		now := c.server.Now()
		waited := now.Sub(call.start)
		if waited >= limit || !p.leads() || call.acks != 0 && waited >= hangUpAfter && hungUp(c.nc) {
			return false
		}
		var frameWanted, callWanted <-chan struct{}
		pause := request.Tick
		if left := min(slowWait-waited, slowShare-now.Sub(ticket.SlowSince(now))); left > 0 {
			pause = min(pause, left)
		} else if frameWanted = call.frameBudget.Contended(); call.callBudget != nil {
			callWanted = call.callBudget.Contended()
		}
		timer.Reset(min(pause, limit-waited))
		select {
		case <-ticket.Granted:
		case <-timer.C:
		case <-frameWanted:
			return false
		case <-callWanted:
			return false
		case <-c.aborted:
			return false
		}
	}
	return true
}

// submitBatch hands one batch and its claim to its partition. It recompresses the batch only now,
// because a request's batches together may be far larger than the request.
func (c *connection) submitBatch(p *producedPartition, claim memlimit.Claim) {
	call, s := p.call, &p.submission
	call.open.Add(1)
	if p.keys != nil {
		p.finishKeys(c.server.Env)
	}
	p.takeBuffer(c.server.Env)
	claim.Shrink(p.claimBytesFor(s.Header.Size))
	s.Claim, s.StoredLate = claim, c.server.storedLate
	if len(c.skipped) > 0 {
		c.renewSkipped(p)
	}
	err := p.partition.Submit(s)
	call.submittedAt.Store(c.ticks.Load())
	call.buffers.Add(1)
	if err != nil {
		// The partition is closed because its topic was deleted; on shutdown, partitions close only
		// after all connections. It did not accept this submission and calls neither ReleaseBuffer
		// nor Done. It may have accepted the same batch earlier, and NOT_LEADER_OR_FOLLOWER does not
		// deny that: clients just refresh their metadata.
		s.Claim.Release()
		p.ReleaseBuffer()
		p.Done(partition.Ack{Base: -1, Err: raftgroup.ErrNotLeader})
		return
	}
	p.submitted.Store(true)
	if call.ended.Load() {
		p.cancel()
	}
}

// skip ends a batch that got no share, and returns the reason. Its result is REQUEST_TIMED_OUT,
// because only the partition knows whether it has stored another copy. A deposed leader redirects
// the client instead: its share stays full until it hears from its successor.
func (c *connection) skip(p *producedPartition) error {
	s := c.server
	p.partition.ExpectRetry(p.id)
	c.noteSkipped(p)
	reason := request.ErrShareFull
	if !p.leads() {
		reason = raftgroup.ErrNotLeader
	} else if suppressed, ok := s.shareLog.Allow(s.Now()); ok {
		s.Log.Warn("partition is at its share of produce memory; rejecting batches", "topic", loglimit.Text(p.topic), "partition", p.index,
			"remote", c.nc.RemoteAddr().String(), "suppressed", suppressed)
	}
	p.submission.Batch, p.submission.Transaction = nil, nil
	p.call.open.Add(1)
	p.Done(partition.Ack{Base: -1, LogStart: -1, Err: reason})
	return reason
}

const (
	// producerWindow is how many batches an idempotent producer has in flight to one partition.
	producerWindow = 5
	// skippedTTL exceeds the time for which a client waits for the response to those batches.
	skippedTTL = 5 * time.Minute
	// skippedMax limits a connection's skipped batches. At the limit all are forgotten.
	skippedMax = 1024
)

// producerKey identifies a producer in one partition.
type producerKey struct {
	partition memlimit.Partition
	producer  batch.ProducerID
}

// skippedBatch is a producer's latest skipped batch. Up to behind further batches may have been sent
// before the producer learned of it.
type skippedBatch struct {
	id     batch.Identity
	until  time.Time
	behind int
}

// noteSkipped records a batch that gets a retriable error without being submitted.
func (c *connection) noteSkipped(p *producedPartition) {
	if p.id.ID < 0 {
		return
	}
	if c.skipped == nil || len(c.skipped) >= skippedMax {
		c.skipped = make(map[producerKey]skippedBatch)
	}
	c.skipped[producerKey{p.key, p.id.ID}] = skippedBatch{p.id, c.server.Now().Add(skippedTTL), producerWindow}
}

// renewSkipped reminds the partition of a skipped batch that p may be behind. The partition excuses
// the gap for only some seconds, and p may have waited longer, in the socket or for its share.
func (c *connection) renewSkipped(p *producedPartition) {
	id := p.submission.Header.Identity()
	key := producerKey{p.key, id.ID}
	skipped, ok := c.skipped[key]
	if !ok {
		return
	}
	delete(c.skipped, key)
	if !c.server.Now().Before(skipped.until) || id.Epoch > skipped.id.Epoch { // a new epoch starts at 0
		return
	}
	p.partition.ExpectRetry(skipped.id)
	skipped.behind--
	if skipped.behind > 0 && id != skipped.id {
		c.skipped[key] = skipped
	}
}
