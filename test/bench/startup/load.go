package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/bench"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// waitTimeout limits a start, a stop and each response.
	waitTimeout = 5 * time.Minute
	// Small requests are sent requestsPerWrite at a time, with at most pipeline in flight per
	// connection.
	requestsPerWrite, pipeline = 100, 1000
	// payloadBytes is the size of the single record in each log batch.
	payloadBytes = 1_000_000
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

func (n *node) createTopic(name string, partitions int) error {
	admin, err := n.dial()
	if err != nil {
		return err
	}
	defer func() { _ = admin.Close() }()
	n.topic, err = admin.CreateTopic(name, int32(partitions))
	return err
}

// fillProducers creates the producer state, with a connection for each partition. It sends raw
// batches, because package bench would need a client for each of a million producers.
func (n *node) fillProducers(ctx context.Context) error {
	partitions := n.cfg.producerPartitions
	if err := n.createTopic("producers", partitions); err != nil {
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
			failed[i] = n.cfg.sendProducers(ctx, c, n.topic, int32(i))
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

// openLog connects a producer, which writes a first record to each partition of the log.
func (n *node) openLog(ctx context.Context) (*bench.Session, error) {
	cfg := bench.Defaults()
	cfg.Brokers, cfg.Topic, cfg.RecordBytes, cfg.Timeout = []string{n.broker.Addr()}, n.topic.Name, payloadBytes, waitTimeout
	return bench.Open(ctx, cfg)
}

// fillLog creates the log and writes its records.
func (n *node) fillLog(ctx context.Context) error {
	if err := n.createTopic("log", n.cfg.logPartitions); err != nil {
		return err
	}
	session, err := n.openLog(ctx)
	if err != nil {
		return err
	}
	if left := int64(n.cfg.logMiB)<<20/payloadBytes - session.Acknowledged(); left > 0 {
		_, err = session.Measure(ctx, bench.Load{Records: left})
	}
	return errors.Join(err, session.Close(ctx))
}

// killUnderLoad writes to all partitions and kills the broker after some batches are acknowledged.
func (n *node) killUnderLoad(ctx context.Context) error {
	session, err := n.openLog(ctx)
	if err != nil {
		return err
	}
	loadCtx, abort := context.WithCancel(ctx)
	defer abort()
	ended := make(chan error, 1)
	go func() {
		_, err := session.Measure(loadCtx, bench.Load{})
		ended <- err
	}()
	for session.Acknowledged() < int64(killAfter*n.cfg.logPartitions) {
		select {
		case err := <-ended:
			return errors.Join(fmt.Errorf("load before the kill: %w", err), n.broker.Kill(), session.Close(ctx))
		case <-time.After(time.Millisecond):
		}
	}
	err = n.broker.Kill()
	abort()
	<-ended // reports the records that the kill left in flight
	return errors.Join(err, session.Close(ctx))
}
