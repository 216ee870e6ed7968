//go:build integration

package partialfailure

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

// producer is an idempotent producer for one partition, with one record per batch and one batch in
// flight. It follows the leader, and resends a batch until it is acknowledged.
type producer struct {
	rawproducer.Serial
	// RecordBytes is the size of a record, at least 32. Set it and Timeout, after which the producer
	// reconnects and resends, before the first batch.
	RecordBytes int

	c     *cluster
	topic topic
	conn  *rawclient.Client // to the last known leader, or nil
	acked atomic.Int64
}

// NewProducer returns a producer with records of 100 bytes and a request timeout of 2 s. Node 0
// must be healthy.
func (c *cluster) NewProducer(t topic, partition int) *producer {
	c.t.Helper()
	conn := c.Dial(0)
	defer conn.Close()
	id, _, err := conn.InitProducerID()
	c.Must(err)
	p := &producer{RecordBytes: 100, c: c, topic: t}
	p.Serial = rawproducer.Serial{ID: id, Topic: t.Topic, Partition: int32(partition), Value: p.record, Timeout: 2 * time.Second, Stamped: true}
	c.t.Cleanup(p.disconnect)
	return p
}

func (p *producer) record(sequence int) []byte {
	return fmt.Appendf(make([]byte, 0, p.RecordBytes), "%d/%d", p.ID, sequence)[:p.RecordBytes]
}

func (p *producer) disconnect() {
	if p.conn != nil {
		_ = p.conn.Close()
		p.conn = nil
	}
}

// Try sends the next unacknowledged batch once. It fails like Serial.Send.
func (p *producer) Try() (err error) {
	defer func() {
		if err != nil {
			p.disconnect()
		}
	}()
	if p.conn == nil {
		leader := p.c.Partitions(p.topic)[p.Partition].Leader
		if leader == noNode {
			return kerr.LeaderNotAvailable
		}
		if p.conn, err = rawclient.Dial(p.c.Addr(leader), rawclient.Options{Timeout: p.Timeout}); err != nil {
			return err
		}
	}
	if p.Acked() == len(p.Offsets) {
		p.Next()
	}
	if err := p.Send(p.conn, p.Acked()); err != nil {
		return err
	}
	p.acked.Add(1)
	return nil
}

// store resends the next batch until it is acknowledged, gets a fatal error, or ctx is done.
func (p *producer) store(ctx context.Context) error {
	for {
		err := p.Try()
		if code, ok := errors.AsType[*kerr.Error](err); err == nil || errors.Is(err, rawproducer.ErrInvalidResponse) || ok && !code.Retriable {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w; last attempt: %w", ctx.Err(), err)
		case <-time.After(pollInterval):
		}
	}
}

// Produce stores n records. Each must be acknowledged within waitTimeout.
func (p *producer) Produce(n int) {
	p.c.t.Helper()
	for range n {
		ctx, cancel := context.WithTimeout(p.c.t.Context(), waitTimeout)
		err := p.store(ctx)
		cancel()
		if err != nil {
			p.c.t.Fatalf("produce to %s/%d: %v", p.topic.Name, p.Partition, err)
		}
	}
}

// Run produces in the background, with a pause after each record, until stop is called or the test
// ends. Meanwhile only Acked and AwaitProgress may be called.
func (p *producer) Run(pause time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(p.c.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		defer p.disconnect()
		for ctx.Err() == nil {
			if err := p.store(ctx); err != nil && ctx.Err() == nil {
				p.c.t.Errorf("produce to %s/%d: %v", p.topic.Name, p.Partition, err)
				return
			}
			select {
			case <-ctx.Done():
			case <-time.After(pause):
			}
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	p.c.t.Cleanup(stop)
	return stop
}

// Acked returns the number of acknowledged records.
func (p *producer) Acked() int { return int(p.acked.Load()) }

// AwaitProgress waits until a running producer has n more acknowledged records.
func (p *producer) AwaitProgress(n int) {
	p.c.t.Helper()
	want := p.Acked() + n
	p.c.Await(fmt.Sprintf("%d acknowledgments from %s/%d", n, p.topic.Name, p.Partition), func() error {
		if missing := want - p.Acked(); missing > 0 {
			return fmt.Errorf("%d are missing", missing)
		}
		return nil
	})
}

// AwaitProgressFor waits while a running producer stores records for at least d. Unlike a number of
// records, that takes hardly longer on a busy machine.
func (p *producer) AwaitProgressFor(d time.Duration) {
	p.c.t.Helper()
	for begin := time.Now(); time.Since(begin) < d; {
		p.AwaitProgress(5)
	}
}

// AwaitReplicated waits until every node has applied all acknowledged records, of which there must
// be at least one, and the topic's ISRs are full.
func (p *producer) AwaitReplicated() {
	p.c.t.Helper()
	for node := range nodeCount {
		conn := p.c.Dial(node)
		what := fmt.Sprintf("node %d to catch up in %s/%d", node, p.topic.Name, p.Partition)
		p.c.Await(what, func() error { return p.checkApplied(conn) })
	}
	p.c.AwaitInSync(p.topic)
}

// checkApplied checks that a node's producer state has the last acknowledged record.
func (p *producer) checkApplied(conn *rawclient.Client) error {
	req := kmsg.NewPtrDescribeProducersRequest()
	req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: p.topic.Name, Partitions: []int32{p.Partition}}}
	resp, err := rawclient.Roundtrip[*kmsg.DescribeProducersResponse](conn, req)
	if err != nil {
		return err
	}
	described := resp.Topics[0].Partitions[0]
	if err := kerr.ErrorForCode(described.ErrorCode); err != nil {
		return err
	}

	want := int32(p.Acked() - 1)
	for _, state := range described.ActiveProducers {
		if state.ProducerID == int64(p.ID) && state.LastSequence >= want {
			return nil
		}
	}
	return fmt.Errorf("producers are %+v, want %d at sequence %d", described.ActiveProducers, p.ID, want)
}

// Verify reads the partition from its leader. Above the log start offset, each acknowledged record
// must be there once, in order and at its offset. The one batch in flight may follow.
func (p *producer) Verify() {
	p.c.t.Helper()
	var log []rawclient.Batch
	var next batch.Offset // the first offset that was read
	p.c.Await(fmt.Sprintf("the log of %s/%d", p.topic.Name, p.Partition), func() error {
		conn := p.c.Dial(p.c.AwaitLeader(p.topic, int(p.Partition), 0, 1, 2))
		defer conn.Close()
		var err error
		log, next, err = conn.ReadLog(rawclient.FetchVersion, p.topic.Topic, p.Partition)
		return err
	})
	if len(log) > 0 {
		next = log[0].BaseOffset
	}
	sequence := 0
	for sequence < p.Acked() && p.Offsets[sequence] < next {
		sequence++
	}
	for _, b := range log {
		if b.ProducerID != p.ID {
			continue
		}
		if sequence > p.Acked() || len(b.Records) != 1 || !bytes.Equal(b.Records[0], p.record(sequence)) {
			p.c.t.Fatalf("offset %d has sequence %d, want the record with sequence %d of %d", b.BaseOffset, b.Sequence, sequence, p.Acked())
		}
		if sequence < p.Acked() && b.BaseOffset != p.Offsets[sequence] {
			p.c.t.Fatalf("sequence %d is at offset %d, but was acknowledged at %d", sequence, b.BaseOffset, p.Offsets[sequence])
		}
		sequence++
	}
	if sequence < p.Acked() {
		p.c.t.Fatalf("the log ends before sequence %d, but %d records were acknowledged", sequence, p.Acked())
	}
}
