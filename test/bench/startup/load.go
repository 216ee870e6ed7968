package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

const (
	// waitTimeout limits a start, a stop and each response.
	waitTimeout = 5 * time.Minute
	// Small requests are sent requestsPerWrite at a time, with at most pipeline in flight per
	// connection.
	requestsPerWrite, pipeline = 100, 1000
	// payloadBytes is the size of the single record in each log batch, and logPipeline limits those
	// batches in flight.
	payloadBytes, logPipeline = 1_000_000, 8
	// killAfter is the number of acknowledged batches per partition before the broker is killed
	// under load.
	killAfter = 8
)

// start starts the broker and waits until it is ready.
func (n *node) start(ctx context.Context) error {
	b, err := brokerproc.Start(brokerproc.Config{Binary: n.cfg.binary, Data: n.data, Set: n.set})
	if err != nil {
		return err
	}
	n.broker = b
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	if n.took, err = b.AwaitReady(ctx); err != nil {
		return errors.Join(err, b.Kill())
	}
	return nil
}

// stop shuts the broker down gracefully.
func (n *node) stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	code, err := n.broker.Terminate(ctx)
	if err == nil && code != 0 {
		err = fmt.Errorf("stop the broker: code %d:\n%s", code, n.broker.Output())
	}
	return errors.Join(err, n.broker.Kill())
}

// load creates a topic and calls send for each partition, concurrently and on separate connections.
func (n *node) load(ctx context.Context, name string, partitions int, send func(context.Context, *rawclient.Client, rawclient.Topic, int32) error) error {
	admin, err := n.dial()
	if err != nil {
		return err
	}
	defer func() { _ = admin.Close() }()
	if n.topic, err = admin.CreateTopic(name, int32(partitions)); err != nil {
		return err
	}
	failed := make([]error, partitions)
	var running sync.WaitGroup
	for i := range partitions {
		running.Go(func() {
			c, err := n.dial()
			if err != nil {
				failed[i] = err
				return
			}
			defer func() { _ = c.Close() }()
			failed[i] = send(ctx, c, n.topic, int32(i))
		})
	}
	running.Wait()
	return errors.Join(failed...)
}

func (n *node) dial() (*rawclient.Client, error) {
	return rawclient.Dial(n.broker.Addr(), rawclient.Options{Timeout: waitTimeout})
}

// sendProducers sends the batches of a partition's producers in sequence order, with made-up
// producer IDs.
func (cfg config) sendProducers(ctx context.Context, c *rawclient.Client, topic rawclient.Topic, partition int32) error {
	value := []byte("one record")
	var reqs []kmsg.Request
	pending := 0
	flush := func(limit int) error {
		err := errors.Join(ctx.Err(), c.SendAll(reqs...))
		pending += len(reqs)
		reqs = reqs[:0]
		for ; err == nil && pending > limit; pending-- {
			err = c.ReceiveStored()
		}
		return err
	}
	for sequence := range batch.Sequence(cfg.batches) {
		for id := int(partition); id < cfg.producers; id += cfg.producerPartitions {
			raw := rawclient.Idempotent(batch.ProducerID(id), 0, sequence, value).Bytes()
			reqs = append(reqs, rawclient.ProduceRequest(rawclient.ProduceVersion, topic, partition, raw))
			if len(reqs) == requestsPerWrite {
				if err := flush(pipeline - requestsPerWrite); err != nil {
					return err
				}
			}
		}
	}
	return flush(0)
}

// sendLog fills a partition with its share of the log.
func (cfg config) sendLog(ctx context.Context, c *rawclient.Client, topic rawclient.Topic, partition int32) error {
	share := int64(cfg.logMiB) << 20 / int64(cfg.logPartitions)
	return sendRecords(ctx, c, topic, partition, int(share/payloadBytes), func() {})
}

func sendRecords(ctx context.Context, c *rawclient.Client, topic rawclient.Topic, partition int32, batches int, acked func()) error {
	req := rawclient.ProduceRequest(rawclient.ProduceVersion, topic, partition, rawclient.Plain(make([]byte, payloadBytes)).Bytes())
	pending := 0
	take := func(limit int) error {
		for ; pending > limit; pending-- {
			if err := c.ReceiveStored(); err != nil {
				return err
			}
			acked()
		}
		return ctx.Err()
	}
	for range batches {
		if err := c.Send(req); err != nil {
			return err
		}
		pending++
		if err := take(logPipeline - 1); err != nil {
			return err
		}
	}
	return take(0)
}

// killUnderLoad writes to all partitions and kills the broker after some batches are acknowledged.
func (n *node) killUnderLoad(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	var acks atomic.Int64
	enough := make(chan struct{})
	var running sync.WaitGroup
	for i := range n.cfg.logPartitions {
		c, err := n.dial()
		if err != nil {
			return err
		}
		defer func() { _ = c.Close() }()
		running.Go(func() {
			// The kill ends this with an error. An earlier failure shows up as missing
			// acknowledgments.
			_ = sendRecords(ctx, c, n.topic, int32(i), 1000*killAfter, func() {
				if acks.Add(1) == int64(killAfter*n.cfg.logPartitions) {
					close(enough)
				}
			})
		})
	}
	var err error
	select {
	case <-enough:
	case <-ctx.Done():
		err = fmt.Errorf("load before the kill: %d acknowledgments: %w", acks.Load(), ctx.Err())
	}
	err = errors.Join(err, n.broker.Kill())
	running.Wait()
	return err
}
