package node_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// randomNode returns a running node.
func randomNode(c *nodetest.Cluster, rng *rand.Rand) *nodetest.Node {
	for {
		n := c.Node(int32(1 + rng.IntN(c.Size())))
		if n != nil {
			return n
		}
	}
}

// injectFaults takes one random node at a time down and up again, by a kill, a network partition, a
// power loss or a clean shutdown.
func injectFaults(c *nodetest.Cluster, rng *rand.Rand, rounds int) {
	pause := func(limit time.Duration) { <-time.After(time.Duration(rng.Int64N(int64(limit)))) }
	back := func(id int32) {
		if err := c.Start(id); err != nil {
			c.T.Errorf("restart of node %d: %v", id, err)
		}
	}
	for range rounds {
		pause(4 * time.Second)
		switch id := int32(1 + rng.IntN(c.Size())); rng.IntN(4) {
		case 0:
			c.Kill(id)
			pause(4 * time.Second)
			back(id)
		case 1:
			c.Net.Isolate(c.Address(id))
			pause(6 * time.Second)
			c.Net.Reconnect(c.Address(id))
		case 2:
			c.PowerOff(id, rng)
			pause(4 * time.Second)
			back(id)
		default:
			c.Node(id).Drain(c.T.Context())
			c.Stop(id)
			pause(2 * time.Second)
			back(id)
		}
	}
}

// sender is a producer that retries each batch on the current leader until it is acknowledged.
type sender struct {
	cluster *nodetest.Cluster
	topic   *metadata.Topic
	id      batch.ProducerID
	offsets []batch.Offset // of the acknowledged batches
}

func (s *sender) run(rng *rand.Rand, stop <-chan struct{}) {
	for {
		base, ok := s.send(rng, int32(len(s.offsets)), stop)
		if !ok {
			return
		}
		s.offsets = append(s.offsets, base)
		<-time.After(time.Duration(rng.IntN(200)) * time.Millisecond)
	}
}

// send sends a batch until it is stored.
func (s *sender) send(rng *rand.Rand, sequence int32, stop <-chan struct{}) (batch.Offset, bool) {
	t := s.cluster.T
	for {
		select {
		case <-stop:
			return 0, false
		case <-time.After(10 * time.Millisecond):
		}
		n := randomNode(s.cluster, rng)
		if leader := n.Leadership(s.topic, 0).Leader; leader > 0 && leader != n.NodeID() {
			n = s.cluster.Node(leader)
		}
		if n == nil {
			continue
		}
		p, ok := n.Partition(s.topic.ID, 0)
		if !ok {
			continue
		}
		d := make(nodetest.Acks, 1)
		b := nodetest.Submission(t, s.id, batch.Sequence(sequence), d)
		b.Acks = -1
		if p.Submit(b) != nil {
			continue
		}
		select {
		case a := <-d:
			switch {
			case a.Err == nil:
				return a.Base, true
			case errors.Is(a.Err, partition.ErrRejected):
				t.Errorf("producer %x, sequence %d: rejected: %+v", s.id, sequence, a)
				return 0, false
			}
		case <-time.After(5 * time.Second):
		}
	}
}

// check verifies that each batch is stored once, in order, at its acknowledged offset.
func (s *sender) check(n *nodetest.Node) {
	all, _ := nodetest.ReadAll(s.cluster.T, n, s.topic)
	var next batch.Sequence
	for left := all; len(left) > 0; left = left[12+binary.BigEndian.Uint32(left[8:]):] {
		h, ok := batch.ParseHeader(left)
		if !ok || h.ProducerID != s.id {
			continue
		}
		if h.BaseSequence != next || int(next) < len(s.offsets) && s.offsets[next] != h.BaseOffset {
			s.cluster.T.Errorf("producer %x: sequence %d at offset %d, want sequence %d at its acknowledged offset", s.id, h.BaseSequence, h.BaseOffset, next)
		}
		next = h.BaseSequence + 1
	}
	if int(next) < len(s.offsets) {
		s.cluster.T.Errorf("producer %x: %d batches acknowledged, %d stored", s.id, len(s.offsets), next)
	}
}

// churnTopics creates and deletes topics on random nodes until stop is closed.
func churnTopics(c *nodetest.Cluster, rng *rand.Rand, stop <-chan struct{}) {
	for i := 0; ; i++ {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(rng.IntN(500)) * time.Millisecond):
		}
		ctx, cancel := context.WithTimeout(c.T.Context(), 5*time.Second)
		n := randomNode(c, rng)
		if topics := n.Topics().All(); len(topics) > 6 {
			t := topics[rng.IntN(len(topics))]
			if t.Name[0] == 'x' {
				err := n.DeleteTopic(ctx, t)
				checkAdminError(c.T, "delete", err, metadata.ErrUnknownTopic)
			}
		} else {
			_, err := n.CreateTopic(ctx, nodetest.NewTopic(fmt.Sprintf("x%d", rng.IntN(10)), 1+rng.Int32N(3), int16(1+rng.IntN(3))), false)
			checkAdminError(c.T, "create", err, metadata.ErrTopicExists)
		}
		cancel()
	}
}

// checkAdminError accepts success, a timeout, a stopped node, or the rejection that a concurrent
// change can cause.
func checkAdminError(t *testing.T, what string, err, rejection error) {
	t.Helper()
	if err != nil && !errors.Is(err, rejection) && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, raftgroup.ErrStopped) {
		t.Errorf("%s: %v", what, err)
	}
}

// awaitConvergence waits until all nodes have the same topics, a leader for each partition, and no
// other Raft groups.
func awaitConvergence(c *nodetest.Cluster) {
	c.T.Helper()
	nodetest.Eventually(c.T, "the nodes agree", func() bool {
		for id, n := range c.All() {
			if !sameTopics(c.Node(1).Topics(), n.Topics()) {
				return false
			}
			local := 0
			for _, t := range n.Topics().All() {
				for p := range t.Partitions {
					if !n.Leadership(t, int32(p)).Ready {
						return false
					}
					if slices.Contains(t.Partitions[p].Replicas, n.NodeID()) {
						local++
					}
				}
			}
			if len(nodetest.GroupDirs(c.T, c.Disk(id))) != local {
				return false
			}
		}
		return true
	})
}

func sameTopics(a, b *metadata.View) bool {
	return slices.EqualFunc(a.All(), b.All(), func(one, other *metadata.Topic) bool { return one.ID == other.ID })
}

// Nodes fail one at a time, and finally all lose power. Every acknowledged batch is stored once, in
// order, at its offset, and all nodes have the same topics.
func TestRollingFaultsLoseNothing(t *testing.T) {
	t.Parallel()
	for seed := range testsize.Pick[uint64](1, 2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testFaults(t, seed) })
		})
	}
}

func testFaults(t *testing.T, seed uint64) {
	c := nodetest.StartCluster(t, 3)
	var all sync.WaitGroup
	stop := make(chan struct{})
	var senders []*sender
	for i := range uint64(3) {
		topic := c.Create(int32(i+1), nodetest.NewTopic(fmt.Sprintf("payments%d", i), 1, 3))
		for j := range uint64(2) {
			s := &sender{cluster: c, topic: topic, id: nodetest.ProducerID(t, c.Node(int32(j+1)))}
			senders = append(senders, s)
			all.Go(func() { s.run(rand.New(rand.NewPCG(seed, 10*i+j)), stop) })
		}
	}
	all.Go(func() { churnTopics(c, rand.New(rand.NewPCG(seed, 100)), stop) })
	injectFaults(c, rand.New(rand.NewPCG(seed, 200)), 12)
	close(stop)
	all.Wait()
	awaitConvergence(c)
	for _, nodeID := range c.IDs() {
		c.PowerOff(nodeID, rand.New(rand.NewPCG(seed, uint64(300+(nodeID-1)))))
	}
	c.StartAll()
	awaitConvergence(c)
	for _, s := range senders {
		if len(s.offsets) < 20 {
			t.Errorf("producer %x: only %d batches are stored", s.id, len(s.offsets))
		}
		s.check(c.Node(c.Leader(s.topic, 0)))
	}
	c.StopAll()
}
