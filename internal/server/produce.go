package server

import (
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

// partitionsKept is the most partitions that a call may have to be used again.
const partitionsKept = 1024

// produceCall is one Produce request between the socket and its answer.
//
// The reading goroutine fills it, queues it for the writing goroutine and then submits its batches, which may take long
// when a partition has its hands full. From then on only the partitions change it: each its own producedPartition, which
// the writing goroutine reads once its answer is there. Done may come at any time, also after the call was answered
// without it (timeout_ms) or dropped: it finds the call as it was, because only a call whose every answer came is used
// again.
type produceCall struct {
	prefix   wire.Prefix
	acks     int16
	timeout  time.Duration
	deadline time.Time
	size     int // of the frame
	frame    *request.Frame
	metrics  *request.Metrics
	// lent is for the frame, and then for what the partitions keep of it: it is given back when all have answered.
	// producing is for the call itself, and is given back when nobody uses it any more: users are the partitions, as one,
	// and the writing goroutine, which may be done with the call long before them (timeout_ms).
	frameMem, callMem memlimit.Reservation
	users             atomic.Int32

	topics     []producedTopic
	partitions []producedPartition // of all topics, in order
	// open counts the submissions without an answer, and the reading goroutine until it has submitted all. Whoever
	// makes it 0 sends to complete.
	open     atomic.Int32
	complete chan struct{} // holds one
}

// producedTopic is a topic of the request. It keeps no part of the frame.
type producedTopic struct {
	topic      *metadata.Topic // nil: it does not exist
	name       string
	id         [16]byte
	partitions int
}

// producedPartition is a partition of the request. It is the Done of its submission.
type producedPartition struct {
	call       *produceCall
	index      int32
	rejection  rejection // with a code: the partition is not asked
	partition  request.Partition
	submission partition.Submission

	ack   partition.Ack
	acked atomic.Bool // ack is set
}

// Taken implements partition.Done.
func (p *producedPartition) ReleaseBuffer() {
	p.call.frame.Release()
}

// Done implements partition.Done.
func (p *producedPartition) Done(ack partition.Ack) {
	p.call.metrics.CountBatch(&p.submission.Header, &ack)
	p.ack = ack
	p.acked.Store(true)
	p.call.closeOne()
}

func (c *produceCall) closeOne() {
	if c.open.Add(-1) == 0 {
		c.frameMem.Release()
		c.leave() // first: who finds the call complete may use it again
		c.complete <- struct{}{}
	}
}

// leave says that one of the two users is done with the call.
func (c *produceCall) leave() {
	if c.users.Add(-1) == 0 {
		c.callMem.Release()
	}
}

// newProduceCall makes a call with room for the topics and partitions of req.
func (s *Server) newProduceCall(req *wire.ProduceRequest) *produceCall {
	call, _ := s.produceCalls.Get().(*produceCall)
	if call == nil {
		call = &produceCall{complete: make(chan struct{}, 1), metrics: s.Metrics}
	}
	call.topics = slices.Grow(call.topics, req.Topics)
	call.partitions = slices.Grow(call.partitions, req.Partitions)[:req.Partitions]
	return call
}

// recycle keeps a call of which every answer came.
func (s *Server) recycle(call *produceCall) {
	if cap(call.partitions) > partitionsKept || cap(call.topics) > partitionsKept {
		return
	}
	clear(call.topics)
	clear(call.partitions)
	call.topics, call.partitions, call.frame = call.topics[:0], call.partitions[:0], nil
	s.produceCalls.Put(call)
}

// producedBytes is at least what a topic or partition of a produce takes until it is answered, with the answer.
const producedBytes = 768

// produce reads and carries out a Produce request (KIP-98), version 0 to 13: it is checked and handed to the partitions;
// the writing goroutine answers it.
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
	call.submit()
	return nil
}

// newProduceCall makes a call of a request, checked as far as possible without its partitions.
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
	call.timeout = time.Duration(max(req.TimeoutMillis, 0)) * time.Millisecond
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

// submit hands the batches to their partitions, in order.
func (c *produceCall) submit() {
	for i := range c.partitions {
		p := &c.partitions[i]
		if p.rejection.code != errcode.None {
			continue
		}
		c.open.Add(1)
		c.frame.Retain()
		if err := p.partition.Submit(&p.submission); err != nil {
			// The partition is closed, since its topic is deleted: it has not accepted this submission, and calls neither
			// Taken nor Done. Whether it accepted the same batch before nobody can tell any more, and code 6 does not:
			// clients ask where the partition is now. (When the node stops, partitions close after all connections.)
			p.ReleaseBuffer()
			p.Done(partition.Ack{Base: -1, Err: raftgroup.ErrNotLeader})
		}
	}
	c.closeOne()
}
