package server

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// partitionsKept is the largest partition count for which a produceCall is pooled.
const partitionsKept = 1024

// defaultProduceTimeout replaces a timeout_ms of 0 or less, which no fsync could meet. Kafka
// accepts such requests, because its timeout covers only replication. 30 s is what clients send by
// default.
const defaultProduceTimeout = 30 * time.Second

// produceCall is one produce request, from the socket to its response.
//
// The reader goroutine fills it, queues it for the writer goroutine, and then submits its batches,
// which blocks while a partition is at its limit. After that only the partitions modify it, each
// its own producedPartition, which the writer reads once acked is set. Done may be called at any
// time, even after the call has timed out (timeout_ms) or was dropped. That is safe because a call
// is reused only if all its partitions have responded.
type produceCall struct {
	prefix   wire.Prefix
	acks     int16
	timeout  time.Duration
	deadline time.Time
	size     int // frame size in bytes
	frame    *request.Frame
	metrics  *request.Metrics
	// frameMem covers the frame, and later the partitions' copies of its batches. It is released
	// when all partitions have responded. callMem covers the call itself and is released when users
	// drops to 0. The two users are the partitions as a whole and the writer goroutine, which may
	// finish much earlier (timeout_ms).
	frameMem, callMem memlimit.Reservation
	users             atomic.Int32

	topics     []producedTopic
	partitions []producedPartition // of all topics, in order
	// open counts the pending submissions, plus one for the reader goroutine until it has submitted
	// all. The goroutine that brings it to 0 signals complete.
	open     atomic.Int32
	complete chan struct{} // capacity 1
}

// producedTopic is a topic of the request. It does not refer to the frame.
type producedTopic struct {
	topic      *metadata.Topic // nil if not found
	name       string
	id         [16]byte
	partitions int
}

// producedPartition is a partition of the request, and the partition.Completion of its submission.
type producedPartition struct {
	call       *produceCall
	index      int32
	rejection  rejection // if it has a code, the batch is not submitted
	partition  request.Partition
	submission partition.Submission
	// invalid is the result if the submission is invalid and not a retry of a stored batch.
	invalid rejection

	// compression is the topic's, and plainBytes the uncompressed size of the records. frame holds
	// the submitted batch. If that is a recompressed one, mem covers it until Done.
	compression partition.Compression
	plainBytes  int
	frame       *request.Frame
	mem         memlimit.Reservation

	ack   partition.Ack
	acked atomic.Bool // ack is set
}

// markInvalid makes the partition reject the batch with r, unless it has stored the batch before.
func (p *producedPartition) markInvalid(r rejection) {
	p.invalid, p.submission.Invalid = r, true
}

// takeBuffer gives the submission a reference to its batch, which it first converts to the topic's
// compression.type.
func (p *producedPartition) takeBuffer(env *request.Env) {
	s := &p.submission
	if request.MustRecompress(s.Header, p.compression) {
		r, err := env.Recompress(s.Batch, s.Header, p.plainBytes, p.compression)
		if err == nil {
			s.Batch, s.Header, p.frame, p.mem = r.Frame.Buf[:r.Header.Size], r.Header, r.Frame, r.Mem
			return
		}
		p.markInvalid(reject(errcode.MessageTooLarge, err.Error()))
	}
	p.frame = p.call.frame
	p.frame.Retain()
}

// ReleaseBuffer implements partition.Completion.
func (p *producedPartition) ReleaseBuffer() {
	p.frame.Release()
	p.mem.Shrink(int64(p.submission.Header.Size)) // the partition's copy
}

// Done implements partition.Completion.
func (p *producedPartition) Done(ack partition.Ack) {
	p.mem.Release()
	if errors.Is(ack.Err, partition.ErrInvalid) {
		p.call.metrics.CountRejectedBatch(p.invalid.code)
	} else {
		p.call.metrics.CountBatch(&p.submission.Header, &ack)
	}
	p.ack = ack
	p.acked.Store(true)
	p.call.closeOne()
}

func (c *produceCall) closeOne() {
	if c.open.Add(-1) == 0 {
		c.frameMem.Release()
		c.leave() // before signaling: the receiver may reuse the call
		c.complete <- struct{}{}
	}
}

// leave drops one of the call's two users.
func (c *produceCall) leave() {
	if c.users.Add(-1) == 0 {
		c.callMem.Release()
	}
}

// newProduceCall returns a call sized for the topics and partitions of req.
func (s *Server) newProduceCall(req *wire.ProduceRequest) *produceCall {
	call, _ := s.produceCalls.Get().(*produceCall)
	if call == nil {
		call = &produceCall{complete: make(chan struct{}, 1), metrics: s.Metrics}
	}
	call.topics = slices.Grow(call.topics, req.Topics)
	if cap(call.partitions) < req.Partitions { // slices.Grow allocates twice under the race detector
		call.partitions = make([]producedPartition, req.Partitions)
	}
	call.partitions = call.partitions[:req.Partitions]
	return call
}

// recycle pools a call whose partitions have all responded.
func (s *Server) recycle(call *produceCall) {
	if cap(call.partitions) > partitionsKept || cap(call.topics) > partitionsKept {
		return
	}
	clear(call.topics)
	clear(call.partitions)
	call.topics, call.partitions, call.frame = call.topics[:0], call.partitions[:0], nil
	s.produceCalls.Put(call)
}

// producedBytes is an upper bound on the memory of one topic or partition of a produce request,
// including its part of the response.
const producedBytes = 1024

// produce reads, validates and submits a Produce v0-13 request (KIP-98). The writer goroutine
// responds.
func (c *connection) produce(size int) error {
	c.awaitProduceSlot(size)
	b := &c.server.Budgets.Produce
	if size > firstStep {
		b = &c.server.Budgets.ProduceLargeStart
	}
	mem, err := c.reserveMemory(b, request.BufferSize(min(size, firstStep)))
	if err != nil {
		return err
	}
	f, err := c.readFrame(size, mem)
	if err != nil {
		return err
	}
	defer f.Release()
	call, err := c.newProduceCall(f, size)
	if err != nil {
		return err
	}
	call.frameMem, f.Mem = f.Mem, memlimit.Reservation{}
	c.enqueue(call)
	call.submit(c.server.Env)
	return nil
}

// newProduceCall parses a request and validates all that does not depend on partition state.
func (c *connection) newProduceCall(f *request.Frame, size int) (*produceCall, error) {
	_, body, err := c.prefix.ParseHeader(f.Buf[:size])
	if err != nil {
		return nil, err
	}
	req, err := wire.ParseProduce(c.prefix.Version, body)
	if err != nil {
		return nil, err
	}
	var producing memlimit.Reservation
	if entries := req.Topics + req.Partitions; entries > 2 {
		var ok bool
		if producing, ok = c.server.Budgets.ProducePartitions.Reserve(int64(entries)*producedBytes, c.aborted, nil); !ok {
			return nil, request.ErrAborted
		}
	}
	call := c.server.newProduceCall(&req)
	call.prefix, call.acks, call.size, call.frame, call.callMem = c.prefix, req.Acks, size, f, producing
	if call.timeout = time.Duration(req.TimeoutMillis) * time.Millisecond; call.timeout <= 0 {
		call.timeout = defaultProduceTimeout
	}
	call.deadline = c.server.Now().Add(call.timeout)
	call.open.Store(1)
	call.users.Store(2)
	check := produceCheck{server: c.server, topics: c.server.Resolver(c.ctx), call: call, req: req, seen: c.seenPartitions}
	check.run()
	if len(c.seenPartitions) > partitionsKept {
		c.seenPartitions = make(map[partitionKey]int)
	}
	clear(c.seenPartitions)
	return call, nil
}

// submit hands the batches to their partitions in order. It recompresses each only when its turn
// comes, because together they may be far larger than the request.
func (c *produceCall) submit(env *request.Env) {
	for i := range c.partitions {
		p := &c.partitions[i]
		if p.rejection.code != errcode.None {
			c.metrics.CountRejectedBatch(p.rejection.code)
			continue
		}
		c.open.Add(1)
		p.takeBuffer(env)
		if err := p.partition.Submit(&p.submission); err != nil {
			// The partition is closed because its topic was deleted; on shutdown, partitions close
			// only after all connections. It did not accept this submission and calls neither
			// ReleaseBuffer nor Done. It may have accepted the same batch earlier, and
			// NOT_LEADER_OR_FOLLOWER does not deny that: clients just refresh their metadata.
			p.ReleaseBuffer()
			p.Done(partition.Ack{Base: -1, Err: raftgroup.ErrNotLeader})
		}
	}
	c.closeOne()
}
