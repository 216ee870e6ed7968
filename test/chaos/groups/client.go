package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// offset tracks the committed offset of one partition. The members' commits count up from 1. Before
// those, the broker may commit 0 because the partition is empty, and must then keep that too.
type offset struct {
	// committer is held from the read before a commit until the commit's response. This orders the
	// commits, and ensures that each acknowledged offset is read before it is overwritten.
	committer sync.Mutex

	mu        sync.Mutex
	confirmed int64 // highest offset acknowledged or read, or -1
	sent      int64 // highest offset sent, or 0
}

func (o *offset) floor() int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.confirmed
}

func (o *offset) next() int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.sent++
	return o.sent
}

// observe checks and records an offset that the broker reported as committed. floor is the
// confirmed offset from before the request.
func (o *offset) observe(floor, reported int64) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if reported < floor || reported > o.sent {
		return fmt.Errorf("committed offset is %d, want %d (confirmed) to %d (last sent)", reported, floor, o.sent)
	}
	o.confirmed = max(o.confirmed, reported)
	return nil
}

// commitMetadata returns the metadata of a commit. It is long, so that kills often hit a rewrite of
// the offsets log.
func commitMetadata(offset int64) string {
	if offset <= 0 {
		return ""
	}
	return fmt.Sprintf("%4000d", offset)
}

// client sends requests for any member, over one connection per node. It is not safe for concurrent
// use.
type client struct {
	nodes        []string
	random       *rand.Rand
	conns        map[string]*rawclient.Client
	coordinators map[*group]string
}

func (c *chaosTest) newClient(stream int) *client {
	return &client{c.brokers.Addrs(), c.Rand(stream), map[string]*rawclient.Client{}, map[*group]string{}}
}

func (c *client) close() {
	for _, conn := range c.conns {
		_ = conn.Close()
	}
}

func (c *client) to(addr string) (conn *rawclient.Client, err error) {
	if c.conns[addr] == nil {
		if conn, err = rawclient.Dial(addr, rawclient.Options{Timeout: waitTimeout}); err != nil {
			return nil, fmt.Errorf("%w: %w", errRetriable, err)
		}
		c.conns[addr] = conn
	}
	return c.conns[addr], nil
}

// callNode sends a request to a node and turns an error code into an error. A timeout on an open
// connection is not retriable.
func callNode[A kmsg.Response](c *client, addr string, req kmsg.Request, code func(A) int16) (resp A, err error) {
	conn, err := c.to(addr)
	if err != nil {
		return resp, err
	}
	if resp, err = rawclient.Roundtrip[A](conn, req); errors.Is(err, os.ErrDeadlineExceeded) {
		return resp, err
	} else if err != nil {
		delete(c.conns, addr)
		return resp, errors.Join(errRetriable, err, conn.Close())
	}
	switch err = kerr.ErrorForCode(code(resp)); err {
	case kerr.CoordinatorLoadInProgress, kerr.CoordinatorNotAvailable, kerr.NotCoordinator:
		return resp, fmt.Errorf("%w: %w", errRetriable, err)
	}
	return resp, err
}

// callCoordinator is callNode for a consumer group's coordinator, which any node must be able to
// find.
func callCoordinator[A kmsg.Response](c *client, g *group, req kmsg.Request, code func(A) int16) (resp A, err error) {
	if c.coordinators[g] == "" {
		found, err := callNode(c, c.nodes[c.random.IntN(len(c.nodes))], &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: g.name},
			func(a *kmsg.FindCoordinatorResponse) int16 { return a.ErrorCode })
		if err != nil {
			return resp, fmt.Errorf("find the coordinator of %s: %w", g.name, err)
		}
		c.coordinators[g] = net.JoinHostPort(found.Host, fmt.Sprint(found.Port))
	}
	if resp, err = callNode(c, c.coordinators[g], req, code); err != nil {
		delete(c.coordinators, g)
		return resp, fmt.Errorf("%s of %s: %w", kmsg.NameForKey(req.Key()), g.name, err)
	}
	return resp, nil
}

// read fetches a consumer group's committed offsets and checks them.
func (c *client) read(g *group) error {
	asked := kmsg.OffsetFetchRequestTopic{Topic: topic}
	var floors [partitions]int64
	for p := range floors {
		asked.Partitions, floors[p] = append(asked.Partitions, int32(p)), g.offsets[p].floor()
	}
	a, err := callCoordinator(c, g, &kmsg.OffsetFetchRequest{Version: 7, Group: g.name, Topics: []kmsg.OffsetFetchRequestTopic{asked}},
		func(a *kmsg.OffsetFetchResponse) int16 { return a.ErrorCode })
	if err != nil {
		return err
	}
	if len(a.Topics) != 1 || len(a.Topics[0].Partitions) != partitions {
		return fmt.Errorf("unexpected offsets for %s: %+v", g.name, a.Topics)
	}
	for p, row := range a.Topics[0].Partitions {
		if err := errors.Join(kerr.ErrorForCode(row.ErrorCode), g.offsets[p].observe(floors[p], row.Offset)); err != nil {
			return fmt.Errorf("%s, partition %d: %w", g.name, p, err)
		}
		if row.Metadata == nil || *row.Metadata != commitMetadata(row.Offset) {
			return fmt.Errorf("%s, partition %d: offset %d has the wrong metadata", g.name, p, row.Offset)
		}
	}
	return nil
}

// commit commits a partition's next offset as its assigned member, with the generation from before
// all kills.
func (c *client) commit(g *group, p int) error {
	return c.commitAs(g, p, g.members[p].id, g.generation)
}

// commitAs commits a partition's next offset with a member's generation or epoch.
func (c *client) commitAs(g *group, p int, member string, generation int32) error {
	next := g.offsets[p].next()
	row := kmsg.OffsetCommitRequestTopicPartition{Partition: int32(p), Offset: next, LeaderEpoch: -1, Metadata: new(commitMetadata(next))}
	_, err := callCoordinator(c, g, &kmsg.OffsetCommitRequest{
		Version: 9, Group: g.name, Generation: generation, MemberID: member,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{row}}},
	}, func(a *kmsg.OffsetCommitResponse) int16 { return a.Topics[0].Partitions[0].ErrorCode })
	if err != nil {
		return err
	}
	return g.offsets[p].observe(next, next)
}

// checkGroup checks that a consumer group still has its offsets, members and generation.
func (c *client) checkGroup(g *group) error {
	for _, m := range g.members {
		if _, err := callCoordinator(c, g, g.heartbeat(m), func(a *kmsg.HeartbeatResponse) int16 { return a.ErrorCode }); err != nil {
			return err
		}
	}
	return c.read(g)
}
