//go:build integration

package partialfailure

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// producer is an idempotent producer for one partition, with one record per batch and one batch in
// flight. It follows the leader, and resends a batch until it is acknowledged.
type producer struct {
	// RecordBytes is the size of a record, at least 32. Timeout is the request timeout, after which
	// the producer reconnects and resends. Set them before the first batch.
	RecordBytes int
	Timeout     time.Duration

	c         *cluster
	topic     topic
	partition int
	id        batch.ProducerID
	conn      *rawclient.Client // to the last known leader, or nil
	offsets   []batch.Offset    // of the acknowledged records, by sequence
	acked     atomic.Int64      // len(offsets), for other goroutines
}

// NewProducer returns a producer with records of 100 bytes and a request timeout of 2 s. Node 0
// must be healthy.
func (c *cluster) NewProducer(t topic, partition int) *producer {
	c.t.Helper()
	conn := c.Dial(0)
	defer conn.Close()
	id, _, err := conn.InitProducerID()
	c.Must(err)
	p := &producer{RecordBytes: 100, Timeout: 2 * time.Second, c: c, topic: t, partition: partition, id: id}
	c.t.Cleanup(p.disconnect)
	return p
}

func (p *producer) record(sequence int) []byte {
	return fmt.Appendf(make([]byte, 0, p.RecordBytes), "%d/%d", p.id, sequence)[:p.RecordBytes]
}

func (p *producer) disconnect() {
	if p.conn != nil {
		_ = p.conn.Close()
		p.conn = nil
	}
}

// Try sends the next unacknowledged batch once. An error code is returned as a *kerr.Error.
func (p *producer) Try() (err error) {
	defer func() {
		if err != nil {
			p.disconnect()
		}
	}()
	if p.conn == nil {
		leader := p.c.Partitions(p.topic)[p.partition].Leader
		if leader == noNode {
			return kerr.LeaderNotAvailable
		}
		if p.conn, err = rawclient.Dial(p.c.Addr(leader), rawclient.Options{Timeout: p.Timeout}); err != nil {
			return err
		}
	}
	sequence := len(p.offsets)
	b := rawclient.Idempotent(p.id, 0, batch.Sequence(sequence), p.record(sequence))
	b.Timestamp = time.Now().UnixMilli()
	req := rawclient.ProduceRequest(rawclient.ProduceVersion, p.topic.Topic, int32(p.partition), b.Bytes())
	req.TimeoutMillis = int32(p.Timeout.Milliseconds())
	if err := p.conn.Send(req); err != nil {
		return err
	}
	result, err := p.conn.ReceiveProduce()
	if err != nil {
		return err
	}
	if result.Code != 0 {
		return kerr.ErrorForCode(result.Code)
	}
	p.offsets = append(p.offsets, result.Base)
	p.acked.Add(1)
	return nil
}

// store resends the next batch until it is acknowledged, gets a fatal error, or ctx is done.
func (p *producer) store(ctx context.Context) error {
	for {
		err := p.Try()
		if code, ok := err.(*kerr.Error); err == nil || ok && !code.Retriable {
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
			p.c.t.Fatalf("produce to %s/%d: %v", p.topic.Name, p.partition, err)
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
				p.c.t.Errorf("produce to %s/%d: %v", p.topic.Name, p.partition, err)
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
	p.c.Await(fmt.Sprintf("%d acknowledgments from %s/%d", n, p.topic.Name, p.partition), func() error {
		if missing := want - p.Acked(); missing > 0 {
			return fmt.Errorf("%d are missing", missing)
		}
		return nil
	})
}

// Verify reads the partition from its leader. Above the log start offset, each acknowledged record
// must be there once, in order and at its offset. The one batch in flight may follow.
func (p *producer) Verify() {
	p.c.t.Helper()
	var log []rawclient.Batch
	var next batch.Offset // the first offset that was read
	p.c.Await(fmt.Sprintf("the log of %s/%d", p.topic.Name, p.partition), func() error {
		conn := p.c.Dial(p.c.AwaitLeader(p.topic, p.partition, 0, 1, 2))
		defer conn.Close()
		var err error
		log, next, err = conn.ReadLog(rawclient.FetchVersion, p.topic.Topic, int32(p.partition))
		return err
	})
	if len(log) > 0 {
		next = log[0].BaseOffset
	}
	sequence := 0
	for sequence < len(p.offsets) && p.offsets[sequence] < next {
		sequence++
	}
	for _, b := range log {
		if b.ProducerID != p.id {
			continue
		}
		if sequence > len(p.offsets) || len(b.Records) != 1 || !bytes.Equal(b.Records[0], p.record(sequence)) {
			p.c.t.Fatalf("offset %d has sequence %d, want the record with sequence %d of %d", b.BaseOffset, b.Sequence, sequence, len(p.offsets))
		}
		if sequence < len(p.offsets) && b.BaseOffset != p.offsets[sequence] {
			p.c.t.Fatalf("sequence %d is at offset %d, but was acknowledged at %d", sequence, b.BaseOffset, p.offsets[sequence])
		}
		sequence++
	}
	if sequence < len(p.offsets) {
		p.c.t.Fatalf("the log ends before sequence %d, but %d records were acknowledged", sequence, len(p.offsets))
	}
}
