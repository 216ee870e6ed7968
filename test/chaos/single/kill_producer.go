package main

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

// maxPayload limits the random part of a record, in bytes.
const maxPayload = 600

// retriableCodes are the error codes that a valid request may get. NOT_ENOUGH_REPLICAS means that
// the broker is at its producer limit.
var retriableCodes = []int16{
	harness.CodeNotLeader,
	harness.CodeTimedOut,
	harness.CodeNotEnoughReplicas,
	harness.CodeStorage,
}

func retriable(code int16) bool { return slices.Contains(retriableCodes, code) }

// newBurstPool returns a pool whose producers send bursts, with duplicates and dropped connections.
func newBurstPool(c *chaosTest) *rawproducer.Pool {
	load := rawproducer.Load{
		Nodes: 1, Burst: 50, CatchUp: true, DropOneIn: 400, DuplicateOneIn: 4,
		Dial: func(int) harness.Dialer { return c.dial() },
	}
	if c.cfg.rate > 0 {
		load.Interval = time.Second * time.Duration(c.cfg.producers) / time.Duration(c.cfg.rate)
	}
	return rawproducer.NewPool(c.Harness, rawproducer.Config{
		MaxPayload: maxPayload, LargeOneIn: 100, MaxLargePayload: 200 << 10,
		Indeterminate: retriableCodes, Expiry: producerExpiry, Load: load,
	})
}

// newBurstProducer returns a producer for all partitions that exist so far.
func newBurstProducer(k *killFault, name int32) *rawproducer.Producer {
	p := k.pool.New(name, k.Rand(1+int(name)), k.Partitions...)
	p.OnResponse = func(kind rawproducer.Attempt, code int16) {
		switch {
		case code == harness.CodeStorage:
			k.stats.outOfSpace.Add(1)
		case code == 0 && kind == rawproducer.First:
			notify(k.acked)
		case code == 0 && kind == rawproducer.Duplicate:
			notify(k.duplicateAcked)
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
