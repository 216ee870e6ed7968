package main

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	// retryBackoff is the wait after a retriable error or a failed connection.
	retryBackoff = 2 * time.Millisecond
	// responseTimeout is the time after which a response counts as lost.
	responseTimeout = 20 * time.Second
	maxPayload      = 600 // bytes
)

// retriableCodes are the error codes that a valid request may get. NOT_ENOUGH_REPLICAS means that
// the broker is at its producer limit.
var retriableCodes = []int16{harness.CodeNotLeader, harness.CodeTimedOut, harness.CodeNotEnoughReplicas, harness.CodeStorage}

func retriable(code int16) bool { return slices.Contains(retriableCodes, code) }

func newPool(c *chaosTest) *rawproducer.Pool {
	load := rawproducer.Load{
		Nodes: 1, Burst: 50, CatchUp: true, DropOneIn: 400, DuplicateOneIn: 4,
		Dial: func(ctx context.Context, _ int) (*rawclient.Client, func(), error) { return c.Dial(ctx) },
	}
	if c.cfg.rate > 0 {
		load.Interval = time.Second * time.Duration(c.cfg.producers) / time.Duration(c.cfg.rate)
	}
	return rawproducer.NewPool(c.Harness, rawproducer.Config{
		MaxPayload: maxPayload, LargeOneIn: 100, MaxLargePayload: 200 << 10,
		Indeterminate: retriableCodes, Expiry: producerExpiry, Load: load,
	})
}

// newProducer returns a producer for all partitions that exist so far.
func newProducer(c *chaosTest, name int32) *rawproducer.Producer {
	p := c.pool.New(name, rand.New(rand.NewPCG(c.cfg.seed, 1+uint64(name))), c.Partitions...)
	p.OnResponse = func(kind rawproducer.Attempt, code int16) {
		switch {
		case code == harness.CodeStorage:
			c.stats.outOfSpace.Add(1)
		case code == 0 && kind == rawproducer.First:
			notify(c.acked)
		case code == 0 && kind == rawproducer.Duplicate:
			notify(c.duplicateAcked)
		}
	}
	return p
}

// notify signals a kill point to the controller, if the controller is waiting for it.
func notify(event chan<- struct{}) {
	select {
	case event <- struct{}{}:
	default:
	}
}
