package main

import (
	"context"
	"errors"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
)

// addSender adds a sender that calls work with a new connection until work returns nil.
func (c *chaosTest) addSender(work func(context.Context, *rawclient.Client, <-chan struct{}) error) {
	c.load.AddSender(func(ctx context.Context, stop <-chan struct{}) {
		c.Reconnect(ctx, c.dial(), func(conn *rawclient.Client) error { return work(ctx, conn, stop) })
	})
}

// createTopic creates a topic whose history is checked.
func (c *chaosTest) createTopic(ctx context.Context, name string, size int) error {
	topic, err := c.dial().CreateTopic(ctx, name, size, 1, nil)
	c.AddTopic(topic, size)
	return err
}

// readBack adds all logs to their histories. It does not retry, because the only node must serve them.
func (c *chaosTest) readBack(ctx context.Context) error {
	return c.dial().With(ctx, func(conn *rawclient.Client) (err error) {
		for _, p := range c.Partitions {
			err = errors.Join(err, c.ReadBack(conn, p))
		}
		return err
	})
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
