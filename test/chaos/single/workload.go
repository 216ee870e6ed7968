package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

// catchUpTimeout limits the wait for the responses to all batches that were sent.
const catchUpTimeout = 60 * time.Second

// workload is the clients that run while faults are injected. A fault chooses those whose checks
// hold under it. For example, a client library cannot tell that its producer may have expired, and
// producers without a quota would at once refill a disk that has been freed.
type workload struct {
	pool *rawproducer.Pool // nil without raw producers
	// senders return when stop is closed and all their requests have a response.
	senders []func(ctx context.Context, stop <-chan struct{})
	// paced clients send only what the fault allows and awaits. They return when ctx is done.
	paced    []func(ctx context.Context)
	consumer *harness.Consumer
}

// addSender adds a sender that calls work with a new connection until work returns nil.
func (c *chaosTest) addSender(work func(context.Context, *rawclient.Client, <-chan struct{}) error) {
	c.senders = append(c.senders, func(ctx context.Context, stop <-chan struct{}) {
		c.Reconnect(ctx, func(ctx context.Context, conn *rawclient.Client) error { return work(ctx, conn, stop) })
	})
}

// load runs the workload while the fault is injected.
func (c *chaosTest) load(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	stop := make(chan struct{})
	var senders, others sync.WaitGroup
	for _, send := range c.senders {
		senders.Go(func() { send(ctx, stop) })
	}
	for _, send := range c.paced {
		others.Go(func() { send(ctx) })
	}
	others.Go(func() { c.consumer.Run(ctx) })

	err := c.fault.inject(ctx)
	close(stop)
	if err == nil {
		if err = c.awaitGroup(ctx, &senders, catchUpTimeout); err != nil {
			err = fmt.Errorf("wait for the last responses: %w", err)
		}
	}

	cancel()
	senders.Wait()
	others.Wait()
	c.consumer.Report()
	return err
}

// withConn calls use with a new connection, which bypasses any proxy.
func (c *chaosTest) withConn(ctx context.Context, use func(*rawclient.Client) error) error {
	conn, closeConn, err := c.Dial(ctx)
	if err != nil {
		return err
	}
	defer closeConn()
	return use(conn)
}

// createTopic creates a topic whose history is checked.
func (c *chaosTest) createTopic(ctx context.Context, name string, size int) error {
	return c.withConn(ctx, func(conn *rawclient.Client) error { return c.CreateTopic(conn, name, size) })
}

// deleteRecords deletes all records below before. There is no other deleter, so the log start offset
// must then be before, or the offset of an earlier request that got no response.
func (c *chaosTest) deleteRecords(conn *rawclient.Client, p *harness.Partition, before batch.Offset) error {
	asked := max(batch.Offset(p.RequestedStart.Load()), before)
	p.RequestedStart.Store(int64(asked))

	got, err := conn.DeleteRecords(p.Topic, p.Index, before)
	if code := (*rawclient.CodeError)(nil); errors.As(err, &code) && !retriable(code.Code) {
		c.Violate("%v: %v", p, err)
	}
	if err != nil {
		return err
	}

	if got < before || got > asked {
		c.Violate("%v: after deleting before offset %d the log start offset is %d", p, before, got)
	}
	p.ConfirmedStart.Store(int64(got))
	return nil
}
