package main

import (
	"context"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	maxPayload = 250 // bytes
	// idTimeout limits the wait for a producer ID in requestID.
	idTimeout = time.Second
)

// storageKinds are the faults under which KAFKA_STORAGE_ERROR is a true response. After a failed
// fsync, a replica is offline for the moment before its process exits.
var storageKinds = []kind{fullFollower, failedSync}

func newPool(c *chaosTest) *rawproducer.Pool {
	cfg := rawproducer.Config{
		MaxPayload: maxPayload, LargeOneIn: 200, MaxLargePayload: 100 << 10,
		ProduceTimeout: produceTimeout,
		Rejected:       []int16{harness.CodeNotLeader, harness.CodeNotEnoughReplicas},
		Indeterminate:  []int16{harness.CodeTimedOut, harness.CodeNotEnoughReplicasAfterAppend},
		Load:           rawproducer.Load{Nodes: c.cfg.nodes, Dial: c.dial, Burst: 10, DropOneIn: 300, DuplicateOneIn: 20, AbandonOneIn: 2},
	}
	if c.cfg.rate > 0 {
		cfg.Load.Interval = time.Second * time.Duration(c.cfg.producers) / time.Duration(c.cfg.rate)
	}
	if slices.ContainsFunc(c.cfg.faults, func(k kind) bool { return slices.Contains(storageKinds, k) }) {
		cfg.Rejected = append(cfg.Rejected, harness.CodeStorage) // newProducer checks when it occurs
	}
	if c.cfg.kafka {
		cfg.OnUnexpected = c.rejectedByKafka
	}
	return rawproducer.NewPool(c.Harness, cfg)
}

// producer is a raw producer for one partition.
type producer struct {
	*rawproducer.Producer
	partition int
}

func newProducer(c *chaosTest, name int32) producer {
	partition := int(name) % len(c.Partitions)
	rng := c.Rand(100 + int(name))
	p := c.pool.New(name, rng, c.Partitions[partition])
	p.OnResponse = func(_ rawproducer.Attempt, code int16) {
		if code != 0 && !c.retriable(code) {
			c.Violate("producer %d, %v: error code %d although no disk is full or failing", name, c.Partitions[partition], code)
		}
	}
	return producer{p, partition}
}

// retriable reports whether a valid batch may get an error code under the current fault.
func (c *chaosTest) retriable(code int16) bool {
	switch code {
	case harness.CodeNotLeader, harness.CodeTimedOut, harness.CodeNotEnoughReplicas, harness.CodeNotEnoughReplicasAfterAppend:
		return true
	default:
		return code == harness.CodeStorage && c.badDisk.Load()
	}
}

// requestID requests a producer ID from a node and checks it.
func (c *chaosTest) requestID(ctx context.Context, node int) (batch.ProducerID, batch.Epoch, error) {
	conn, closeConn, err := c.dialAs(node, appUser, idTimeout)(ctx)
	if err != nil {
		return -1, -1, err
	}
	defer closeConn()
	return c.pool.InitProducerID(conn)
}
