package main

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	// pollInterval is the time between metadata requests to each node.
	pollInterval = 50 * time.Millisecond
	// pollTimeout limits the wait for a metadata response.
	pollTimeout            = time.Second
	codeLeaderNotAvailable = 5
	noNode                 = -1
)

// partitionView is one node's metadata for one partition.
type partitionView struct {
	leader    int // a node, or noNode
	epoch     int32
	preferred int   // a node, or noNode
	replicas  []int // nodes
	inSync    int
}

// view is one metadata response.
type view struct {
	at         time.Time // just before the request
	controller int       // a node, or noNode
	partitions []partitionView
}

// routes tracks each partition's leader as reported by the nodes. It is safe for concurrent use.
type routes struct {
	c *chaosTest

	mu      sync.Mutex
	views   []view          // the latest of each node
	newest  []partitionView // per partition, the view with the highest leader epoch
	problem string          // why settled last returned false
}

func newRoutes(c *chaosTest) *routes {
	r := &routes{c: c, views: make([]view, c.nodes.Nodes())}
	for range c.Partitions {
		r.newest = append(r.newest, partitionView{leader: noNode, epoch: -1, preferred: noNode})
	}
	return r
}

// run polls all nodes until ctx is done.
func (r *routes) run(ctx context.Context) {
	var polling sync.WaitGroup
	for node := range r.views {
		polling.Go(func() {
			for dial := r.c.dialAs(node, appUser, pollTimeout); ctx.Err() == nil; delay.Sleep(ctx, pollInterval) {
				_ = dial.With(ctx, func(conn *rawclient.Client) error { return r.follow(ctx, node, conn) }) // a fault may break it
			}
		})
	}
	polling.Wait()
}

// follow polls one node until the connection fails.
func (r *routes) follow(ctx context.Context, node int, conn *rawclient.Client) error {
	for ; ; delay.Sleep(ctx, pollInterval) {
		at := time.Now()
		resp, err := conn.Metadata(r.c.topicNames()...)
		if err != nil {
			return err
		}
		r.update(node, at, resp)
	}
}

// nodesOf returns a mapping from the broker IDs in a response to nodes.
func (r *routes) nodesOf(resp *kmsg.MetadataResponse) func(int32) int {
	nodes := make(map[int32]int)
	for _, b := range resp.Brokers {
		addr := net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port)))
		if node := slices.Index(r.c.nodes.Addrs(), addr); node >= 0 {
			nodes[b.NodeID] = node
		}
	}
	return func(id int32) int {
		if node, ok := nodes[id]; ok {
			return node
		}
		return noNode
	}
}

// update records a node's metadata response. An unknown topic and two leaders in one epoch are
// violations.
func (r *routes) update(node int, at time.Time, resp *kmsg.MetadataResponse) {
	nodeOf := r.nodesOf(resp)
	v := view{at: at, controller: nodeOf(resp.ControllerID), partitions: make([]partitionView, len(r.c.Partitions))}
	known := make(map[string]kmsg.MetadataResponseTopic)
	for _, t := range resp.Topics {
		if t.Topic != nil {
			known[*t.Topic] = t
		}
	}
	for i, p := range r.c.Partitions {
		v.partitions[i] = partitionView{leader: noNode, epoch: -1, preferred: noNode}
		t := known[p.Topic.Name]
		if t.ErrorCode != 0 && t.ErrorCode != codeLeaderNotAvailable || t.ErrorCode == 0 && t.TopicID != p.Topic.ID {
			r.c.Violate("node %d, metadata of %v: error code %d, topic ID %x, want %x", node+1, p, t.ErrorCode, t.TopicID, p.Topic.ID)
			continue
		}
		for _, reported := range t.Partitions {
			if reported.Partition == p.Index {
				v.partitions[i] = viewOf(reported, nodeOf)
			}
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.views[node] = v
	for i, s := range v.partitions {
		r.merge(i, s)
	}
}

func viewOf(reported kmsg.MetadataResponseTopicPartition, nodeOf func(int32) int) partitionView {
	s := partitionView{leader: nodeOf(reported.Leader), epoch: reported.LeaderEpoch, preferred: noNode, inSync: len(reported.ISR)}
	for _, id := range reported.Replicas {
		s.replicas = append(s.replicas, nodeOf(id))
	}
	if len(reported.Replicas) > 0 {
		s.preferred = nodeOf(reported.Replicas[0])
	}
	return s
}

// merge records a view of one partition. r.mu must be held.
func (r *routes) merge(partition int, s partitionView) {
	old := &r.newest[partition]
	switch {
	case s.leader == noNode: // the node does not know the next leader
	case s.epoch == old.epoch && s.leader != old.leader:
		r.c.Violate("%v has two leaders in epoch %d: nodes %d and %d", r.c.Partitions[partition], s.epoch, old.leader+1, s.leader+1)
	case s.epoch >= old.epoch:
		*old = s
	}
}

// leader returns the last known leader of a partition, or noNode.
func (r *routes) leader(partition int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.newest[partition].leader
}

// leaders returns the leader of each partition.
func (r *routes) leaders() []int {
	var all []int
	for i := range r.newest {
		all = append(all, r.leader(i))
	}
	return all
}

// followers returns the known nodes that have a replica of a partition and do not lead it.
func (r *routes) followers(partition int) []int {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.newest[partition]
	return slices.DeleteFunc(slices.Clone(s.replicas), func(node int) bool { return node == s.leader || node == noNode })
}

// epochs returns the last known leader epoch of each partition.
func (r *routes) epochs() []int32 {
	r.mu.Lock()
	defer r.mu.Unlock()
	var all []int32
	for _, s := range r.newest {
		all = append(all, s.epoch)
	}
	return all
}

// controller returns the most recently reported controller, or noNode.
func (r *routes) controller() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	newest := view{controller: noNode}
	for _, v := range r.views {
		if v.controller != noNode && v.at.After(newest.at) {
			newest = v
		}
	}
	return newest.controller
}

// notPreferred returns a partition that is not led by its preferred replica, or noNode.
func (r *routes) notPreferred() (partition int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, s := range r.newest {
		if s.leader != noNode && s.preferred != noNode && s.leader != s.preferred {
			return i
		}
	}
	return noNode
}

// settled reports whether all nodes, polled after since, agree on each partition's leader and
// report a full ISR.
func (r *routes) settled(since time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.problem = ""
	for node, v := range r.views {
		if v.at.Before(since) {
			r.problem = fmt.Sprintf("node %d does not respond", node+1)
			return false
		}
		for i, s := range v.partitions {
			first := r.views[0].partitions[i]
			if s.leader == noNode || s.leader != first.leader || s.epoch != first.epoch || s.inSync != len(s.replicas) || s.inSync == 0 {
				r.problem = fmt.Sprintf("node %d reports for %v: leader %d, epoch %d, %d of %d replicas in sync; node 1: leader %d, epoch %d",
					node+1, r.c.Partitions[i], s.leader+1, s.epoch, s.inSync, len(s.replicas), first.leader+1, first.epoch)
				return false
			}
		}
	}
	return true
}

// why returns the reason that settled last returned false.
func (r *routes) why() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.problem
}

// dialLeader returns a dialer of whichever node leads a partition.
func (c *chaosTest) dialLeader(partition int) harness.Dialer {
	return func(ctx context.Context) (*rawclient.Client, func(), error) {
		node := c.routes.leader(partition)
		if node == noNode {
			return nil, nil, rawproducer.ErrRetry
		}
		return c.dial(node)(ctx)
	}
}
