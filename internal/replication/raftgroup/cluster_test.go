package raftgroup_test

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/catchup"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
)

// cluster is a stepped Raft group whose state machine is a real partition.
type cluster struct {
	*steptest.Cluster
	nodes     []*clusterNode
	submitted []*pending

	// These take effect when a node starts.
	settings partition.Settings
	sleeps   bool            // each node has a Scheduler, so an idle Raft group sleeps
	budget   *catchup.Budget // of node 1
	// newBudget, if not nil, gives each node a CatchUpBudget instead.
	newBudget func() *catchup.Budget
	throttle  func(node uint32) catchup.Throttle
}

// clusterNode is one node of a cluster.
type clusterNode struct {
	*steptest.Node
	c *cluster

	// Each start replaces these.
	p      *partition.Replica
	loop   *partitionLoop
	core   *raftgroup.Core
	budget *catchup.Budget

	full        bool // the disk is below its low-water mark
	led         []raftgroup.Leadership
	corruptions []error
}

type partitionLoop = raftgroup.Loop[*partition.Submission]

// newCluster starts three voters, which must settle at the end of the test.
func newCluster(t *testing.T, seed uint64, options ...func(*cluster)) *cluster {
	t.Helper()
	c := newStoppedCluster(t, seed, 3, options)
	for _, n := range c.nodes {
		n.Start()
	}
	t.Cleanup(func() {
		if !t.Failed() {
			c.settle()
			c.Close()
		}
	})
	return c
}

func newStoppedCluster(t *testing.T, seed uint64, nodes int, options []func(*cluster)) *cluster {
	c := &cluster{Cluster: steptest.New(t, seed)}
	c.InitialState = dedupe.New(dedupe.Rules2, 0).AppendTo(nil)
	c.settings = partition.Settings{
		MaxMessageBytes:        1 << 20,
		TimestampBeforeMax:     math.MaxInt64,
		TimestampAfterMax:      math.MaxInt64,
		ProducerExpiration:     24 * time.Hour,
		ProducerEvictionMinAge: 15 * time.Minute,
		ProducersMax:           100_000,
		Retention:              -1,
		RetentionBytes:         -1,
		SegmentAge:             7 * 24 * time.Hour,
	}
	for _, option := range options {
		option(c)
	}

	for range nodes {
		n := &clusterNode{c: c}
		n.Node = c.AddNode(n.openReplica)
		c.nodes = append(c.nodes, n)
	}
	return c
}

func smallSegments(c *cluster) { c.SegmentBytes = 4 << 10 }

func minInSync(replicas int) func(*cluster) {
	return func(c *cluster) { c.settings.MinInSync = replicas }
}

func (n *clusterNode) openReplica(cfg raftgroup.Config) steptest.Replica {
	if n.c.newBudget != nil {
		n.budget = n.c.newBudget()
	} else if n.ID == 1 {
		n.budget = n.c.budget
	}
	if n.c.sleeps {
		n.Scheduler = &raftgroup.Scheduler{}
	}
	cfg.CatchUp = n.budget
	cfg.Scheduler = n.Scheduler
	cfg.Throttle = n.c.throttle

	var err error
	n.p, err = partition.Open(n.ReplicaID(), cfg, host{n: n}, new(n.c.settings))
	must(n.c.T, err)

	// A partition does not expose its loop, because no product code may bypass it.
	field := reflect.ValueOf(n.p).Elem().FieldByName("loop")
	n.loop = reflect.NewAt(field.Type().Elem(), field.UnsafePointer()).Interface().(*partitionLoop)
	n.core = n.loop.Core()
	return n.p
}

// host is the partition.Host of a node.
type host struct {
	partition.Host // nil: these tests use neither idempotency keys nor transactions
	n              *clusterNode
}

func (h host) Background(job func())                    { h.n.Jobs = append(h.n.Jobs, job) }
func (h host) RunKeyJob(_ keydedup.Job, job func())     { h.Background(job) }
func (h host) LeadershipChanged(l raftgroup.Leadership) { h.n.led = append(h.n.led, l) }
func (h host) ReportCorruption(err error)               { h.n.corruptions = append(h.n.corruptions, err) }
func (h host) DiskFull() bool                           { return h.n.full }
func (h host) DiskLow() bool                            { return h.n.full }
func (h host) ClaimSpace(int) bool                      { return !h.n.full }

func (host) Conditions(bool) raftgroup.Conditions { return 0 }
func (host) MetadataStale() bool                  { return false }
func (host) RecoveringReplicas() int              { return 0 }
func (host) ClockCorrection() time.Duration       { return 0 }
func (host) Rules() uint16                        { return 0 }
func (host) RecordsAppendTimes() bool             { return true }
func (host) ProducerExpirationMin() time.Duration { return 0 }
func (host) ReserveProducer() bool                { return true }
func (host) CountProducers(int)                   {}
func (host) KeyCodecs() *keyrules.Codecs          { return new(keyrules.Codecs) }

// leader waits for a ready leader, ignoring the nodes in without.
func (c *cluster) leader(without ...int) *clusterNode {
	c.T.Helper()
	return c.nodes[c.AwaitLeader(without...)-1]
}

// others returns the first two nodes other than n.
func (c *cluster) others(n *clusterNode) (a, b *clusterNode) {
	rest := slices.DeleteFunc(slices.Clone(c.nodes), func(o *clusterNode) bool { return o == n })
	return rest[0], rest[1]
}

// settle heals the cluster, waits until all replicas have caught up, and compares their logs and
// states. Every submission must have a response, and no bytes may be held.
func (c *cluster) settle() {
	for _, n := range c.nodes {
		n.full = false
	}
	c.Heal()
	c.Converge(func(leader int) error { return c.nodes[leader-1].produce(batchOf(999, 0, 0, 1, nil)).Err })

	for i, p := range c.submitted {
		if !p.ended() {
			c.T.Errorf("submission %d has no response", i)
		}
	}
	l := c.leader()
	for _, n := range c.nodes {
		if !bytes.Equal(n.core.State(), l.core.State()) || n.p.Status().HighWatermark != l.p.Status().HighWatermark {
			c.T.Errorf("nodes %d and %d have different state", n.ID, l.ID)
		}
		if n.loop.HeldBytes() != 0 || len(n.loop.Held()) > 0 {
			c.T.Errorf("node %d still has pending work and holds %d bytes", n.ID, n.loop.HeldBytes())
		}
		if len(n.corruptions) > 0 {
			c.T.Errorf("node %d: %v", n.ID, n.corruptions)
		}
	}
}

// pending is the partition.Completion of a submitted batch.
type pending struct {
	batch []byte
	ack   partition.Ack
	done  bool
}

// ReleaseBuffer overwrites the batch, as the next request on a connection would.
func (p *pending) ReleaseBuffer() {
	clear(p.batch)
	p.batch = nil
}

func (p *pending) Done(a partition.Ack) {
	if p.done || p.batch != nil {
		panic("Done called twice, or before ReleaseBuffer")
	}
	p.ack = a
	p.done = true
}

func (p *pending) ended() bool { return p.done }

// submit submits a copy of b.
func (n *clusterNode) submit(b []byte, acks int16) *pending {
	n.c.T.Helper()
	p := &pending{batch: bytes.Clone(b)}
	h, fault := batch.CheckProduce(p.batch)
	if fault != batch.FaultNone {
		n.c.T.Fatalf("invalid test batch: %v", fault)
	}

	must(n.c.T, n.p.Submit(&partition.Submission{Batch: p.batch, Header: h, Acks: acks, Done: p}))
	n.c.submitted = append(n.c.submitted, p)
	return p
}

// produce submits a batch with acks=all and waits for the response.
func (n *clusterNode) produce(b []byte) partition.Ack {
	n.c.T.Helper()
	p := n.submit(b, -1)
	n.c.Until("a response", p.ended)
	return p.ack
}

// stored is produce for a batch that must succeed. It returns the batch's offset.
func (n *clusterNode) stored(b []byte) batch.Offset {
	n.c.T.Helper()
	a := n.produce(b)
	must(n.c.T, a.Err)
	return a.Base
}

// storeBatches stores count batches with size bytes of records each.
func (n *clusterNode) storeBatches(count, size int) {
	n.c.T.Helper()
	b := batchOf(-1, -1, -1, 1, make([]byte, size))
	for range count {
		n.stored(b)
	}
}

func (n *clusterNode) hasAllOf(leader *clusterNode) bool {
	return n.core.Applied() == leader.core.LastIndex()
}

// requestDeletion has a leader propose a log start offset in its next turn. An offset of -1 means
// the high watermark.
func (n *clusterNode) requestDeletion(offset batch.Offset) {
	// The canceled context ends only the wait for the result.
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_, _ = n.p.DeleteRecords(ctx, offset)
}

// deleteBefore advances the log start offset.
func (n *clusterNode) deleteBefore(offset batch.Offset) {
	n.requestDeletion(offset)
	n.c.Run()
}

var batchOf = replicatest.Batch

// sequence returns a batch of producer 7 with one record.
func sequence(i int) []byte {
	return batchOf(7, 0, batch.Sequence(i), 1, fmt.Append(nil, "record ", i))
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
