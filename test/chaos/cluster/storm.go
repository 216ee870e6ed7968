package main

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
)

const (
	// stuckTopic has one partition with min.insync.replicas=3. Only retry-storm writes to it.
	stuckTopic = "cluster-stuck"
	// Each of stormClients resends one record of stormRecordBytes every stormTimeout. Within
	// minStormTime that adds up to more than a node's memory for produce requests.
	stormClients, stormRecordBytes, stormTimeout = 32, 600 << 10, time.Second
	minStormTime, maxStormTime                   = 8 * time.Second, 14 * time.Second
	// stormBackoff is a storm client's wait after an error code, as in the Java client.
	stormBackoff = 100 * time.Millisecond
)

// storm is one retry-storm fault: clients that time out and retry while a follower of stuckTopic is
// frozen.
type storm struct {
	c         *chaosTest
	partition int
	frozen    atomic.Bool
	timeouts  atomic.Int64 // attempts that were accepted but not acknowledged in time
}

// retryStorm freezes a follower of stuckTopic, which it stores in f, and runs the storm. The other
// topics must stay available, and each client's record must be stored once the follower resumes.
func (c *chaosTest) retryStorm(ctx context.Context, f *fault) (injected bool, err error) {
	s := &storm{c: c, partition: len(c.Partitions) - 1}
	followers := c.routes.followers(s.partition)
	if len(followers) == 0 {
		return false, nil
	}
	f.node = followers[c.rng.IntN(len(followers))]
	var ids []batch.ProducerID
	for len(ids) < stormClients {
		id, _, err := c.requestID(ctx, f.node)
		if err != nil {
			return false, nil
		}
		ids = append(ids, id)
	}
	if err := c.nodes.Process(f.node).Pause(); err != nil {
		return false, err
	}
	s.frozen.Store(true)
	ctx, cancel := context.WithCancel(ctx)
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	for i, id := range ids {
		name := stormName + c.stormNames
		c.stormNames++
		// Half of the clients give up at the request's timeout, and half long before it.
		requestTimeout := stormTimeout + time.Duration(i%2)*time.Minute
		clients.Go(func() { s.store(ctx, name, id, requestTimeout) })
	}
	injected, err = c.hold(ctx, *f, func() (bool, error) { return s.timeouts.Load() > 0, nil })
	s.frozen.Store(false)
	if err := errors.Join(err, c.nodes.Process(f.node).Resume()); err != nil {
		return injected, err
	}
	return injected, c.AwaitGroup(ctx, "the storm's last responses", &clients, c.Timeout)
}

// store sends one record until it is acknowledged or ctx is done.
func (s *storm) store(ctx context.Context, name int32, id batch.ProducerID, requestTimeout time.Duration) {
	c, p := s.c, s.c.Partitions[s.partition]
	value := history.AppendPayload(nil, history.Value{Producer: name}, stormRecordBytes)
	req := rawclient.ProduceRequest(rawclient.ProduceVersion, p.Topic, p.Index, rawclient.Idempotent(id, 0, 0, value).Bytes())
	req.TimeoutMillis = int32(requestTimeout.Milliseconds())
	send := p.History.Invoke(name, 0, 1)
	for ; ctx.Err() == nil; delay.Sleep(ctx, stormBackoff) {
		result, err := s.attempt(ctx, req)
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded), err == nil && result.Code == harness.CodeTimedOut:
			s.timeouts.Add(1)
		case err != nil:
		case result.Code == 0:
			if s.frozen.Load() {
				c.Violate("%v: offset %d was acknowledged with min.insync.replicas=3 while a replica was frozen", p, result.Base)
			}
			p.History.Stored(send, result.Base)
			return
		case !c.retriable(result.Code):
			c.Violate("storm client, %v: error code %d %s for a valid batch", p, result.Code, result.Text)
			return
		}
	}
}

// attempt sends a request to the leader on a new connection.
func (s *storm) attempt(ctx context.Context, req *kmsg.ProduceRequest) (rawclient.ProduceResult, error) {
	conn, closeConn, err := s.c.dialAs(s.c.routes.leader(s.partition), appUser, stormTimeout)(ctx)
	if err != nil {
		return rawclient.ProduceResult{}, err
	}
	defer closeConn()
	if err := conn.Send(req); err != nil {
		return rawclient.ProduceResult{}, err
	}
	return rawtest.ReceiveProduce(conn)
}
