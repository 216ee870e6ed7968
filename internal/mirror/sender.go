package mirror

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/mirror/mirrorrules"
	"github.com/oncemq/oncemq/internal/recordclient"
)

const (
	// backlogBytesMax is the memory of a sender's batches at which their streams are no longer
	// fetched.
	backlogBytesMax = 64 << 20
	// A request has at least one batch, and otherwise keeps within these limits.
	produceBytesMax   = 2 << 20
	produceBatchesMax = 4096
	producesInFlight  = 5
)

// sender stores the batches of the streams whose mirror one node leads.
type sender struct {
	flow    *flow
	node    int32
	wake    signal // the queue has grown
	pace    pace
	queue   []pendingBatch
	backlog int // the charges of the batches that are queued or in flight
}

// pendingBatch is a batch for a mirror that is queued or in flight.
type pendingBatch struct {
	mirrorrules.MirroredBatch
	stream *stream
	charge int // the bytes that are freed with it
}

// senderTo returns the sender for a node, and starts it if necessary. The caller holds f.mu.
func (f *flow) senderTo(ctx context.Context, node int32) *sender {
	s := f.senders[node]
	if s == nil {
		s = &sender{flow: f, node: node, wake: newSignal()}
		f.senders[node] = s
		f.workers.Go(func() { s.run(ctx) })
	}
	return s
}

// full, addBacklog, enqueue and charge need the flow's mutex.
func (s *sender) full() bool { return s.backlog >= backlogBytesMax }

// addBacklog changes the backlog, and tells the fetchers if that fills the sender or makes room.
func (s *sender) addBacklog(bytes int) {
	wasFull := s.full()
	s.backlog += bytes
	if s.full() != wasFull {
		for _, r := range s.flow.fetchers {
			r.reconsider()
		}
	}
}

func (s *sender) enqueue(from *stream, mirrored []mirrorrules.MirroredBatch) {
	for _, c := range mirrored {
		s.queue = append(s.queue, pendingBatch{MirroredBatch: c, stream: from, charge: c.Size + rowBytes})
		s.addBacklog(c.Size + rowBytes)
	}
	from.pendingBatches += len(mirrored)
	s.wake.send()
}

// charge accounts for memory that stays in use until the queued batches are released.
func (s *sender) charge(bytes int) {
	s.queue[len(s.queue)-1].charge += bytes
	s.addBacklog(bytes)
}

// run sends requests without waiting for the responses to earlier ones, and handles the responses
// in order.
func (s *sender) run(ctx context.Context) {
	slots := make(chan struct{}, producesInFlight)
	previous := make(chan struct{})
	close(previous)

	for {
		slots <- struct{}{}
		batches := s.take(ctx)
		if batches == nil {
			return
		}

		before := previous
		handled := make(chan struct{})
		encoded := make(chan struct{})
		s.flow.workers.Go(func() {
			errs := s.produce(ctx, batches, sync.OnceFunc(func() { close(encoded) }))

			<-before
			if ctx.Err() == nil {
				s.handleResults(batches, errs)
			}
			close(handled)
			<-slots
		})
		previous = handled

		// A mirror stores a batch only at its log end, so no request may overtake this one.
		<-encoded
	}
}

// take waits for the batches of the next request. It returns nil once ctx has ended.
func (s *sender) take(ctx context.Context) []pendingBatch {
	for ctx.Err() == nil {
		if batches := s.dequeue(); len(batches) > 0 {
			return batches
		}
		select {
		case <-s.wake:
		case <-ctx.Done():
		}
	}
	return nil
}

func (s *sender) dequeue() (batches []pendingBatch) {
	s.flow.mu.Lock()
	defer s.flow.mu.Unlock()

	for size := 0; len(s.queue) > 0 && len(batches) < produceBatchesMax; {
		next := s.queue[0]
		if next.stream.rejected {
			s.release(next)
		} else if len(batches) == 0 || size+next.Size <= s.pace.limit(produceBytesMax) {
			batches = append(batches, next)
			size += next.Size
		} else {
			break
		}

		// The queue's array must not keep the batch's bytes in memory.
		s.queue[0] = pendingBatch{}
		s.queue = s.queue[1:]
	}
	return batches
}

// produce returns the outcome for each pendingBatch. It calls encoded when the next request may
// follow.
func (s *sender) produce(ctx context.Context, batches []pendingBatch, encoded func()) []error {
	defer encoded()
	c := s.flow.clusters.destination
	ctx, cancel := context.WithTimeout(ctx, c.Timeouts.Request)
	defer cancel()

	request := recordclient.Produce{Timeout: c.brokerTimeout(), OnWrite: encoded}
	for _, p := range batches {
		request.Writes = append(request.Writes, recordclient.Write{TopicID: p.stream.mirrorID, Partition: p.stream.at.Partition, Batch: p.Bytes})
	}

	began := c.now()
	rows, err := request.Send(ctx, c.Kafka.Broker(int(s.node)))
	s.pace.observe(c.now().Sub(began), c.Timeouts.Request, err)
	if err != nil {
		return slices.Repeat([]error{c.failed("produce to", err)}, len(batches))
	}

	errs := make([]error, len(batches))
	for i, row := range rows {
		errs[i] = c.produceError(batches[i].MirroredBatch, row)
	}
	return errs
}

func (c *cluster) produceError(sent mirrorrules.MirroredBatch, row recordclient.Ack) error {
	err := kerr.ErrorForCode(row.ErrorCode)
	switch err {
	case nil:
		return nil
	case kerr.OffsetOutOfRange:
		return errOvertaken
	case kerr.CorruptMessage, kerr.InvalidRecord, kerr.MessageTooLarge, kerr.RecordListTooLarge, kerr.InvalidTimestamp, kerr.UnsupportedCompressionType:
		return recordclient.BadBatchError{Offset: sent.BaseOffset, Reason: "the destination rejects it: " + adminclient.CodeError(row.ErrorCode, row.ErrorMessage).Error()}
	}
	return c.failed("produce to", adminclient.CodeError(row.ErrorCode, row.ErrorMessage))
}

func (s *sender) handleResults(batches []pendingBatch, errs []error) {
	f := s.flow
	f.mu.Lock()
	defer f.mu.Unlock()

	for i, p := range batches {
		from := p.stream
		switch err := errs[i]; {
		case err == nil:
			f.bytes += int64(p.Size)
			f.records += p.Records()
			s.stored(p)
		case !from.rejected:
			from.rejected = true

			// A stream that has ended keeps its fault, which errOvertaken would clear.
			if !from.ended() || !errors.Is(err, errOvertaken) {
				f.fail(from.partition, err)
			}
		}
		s.release(p)
	}
}

func (s *sender) stored(p pendingBatch) {
	from := p.stream
	if from.rejected {
		if from.handoverOffset == 0 {
			from.handoverOffset = p.BaseOffset
		}
		return
	}

	from.end = p.NextOffset()
	if !from.ended() {
		s.flow.recovered(from.partition)
	}
}

// release stops counting a batch as pending. The caller holds the flow's mutex.
func (s *sender) release(p pendingBatch) {
	p.stream.pendingBatches--
	if p.stream.pendingBatches == 0 && p.stream.phase == draining {
		p.stream.phase = resting
		s.flow.wake.send()
	}

	s.addBacklog(-p.charge)
}
