package main

import (
	"context"
	"encoding/binary"
	"errors"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
)

// crashPoint is the moment of a produce request at which a node is killed.
type crashPoint int

const (
	noCrash        crashPoint = iota
	beforeRequest             // the client has sent its batches, and none is stored
	beforeResponse            // the batches are stored, and the client does not learn it
)

// crashingCluster is three nodes that advertise the addresses of proxies. The proxies see each produce
// request, so a node can be killed at the worst moments for a producer, which a kill at a random time
// would rarely hit.
type crashingCluster struct {
	nodes   *brokerproc.Cluster
	proxies []*faultproxy.Proxy
	crashes int

	mu       sync.Mutex
	armed    crashPoint
	produces map[requestID]bool // the produce requests since arm
	crashed  int                // the node that is down, or -1
	killErr  error
}

// requestID identifies a request and its response.
type requestID struct {
	node        int
	conn        uint64
	correlation uint32
}

// crashes is the fault of --failover. Its payments reach all partitions, and so all nodes.
var crashes = fault{name: "crashes", partitions: 6, payments: 30, roundsMin: 4, start: startCrashingCluster}

func startCrashingCluster(ctx context.Context, binary, dir string) (testbed, error) {
	nodes, err := brokerproc.NewCluster(brokerproc.ClusterConfig{Binary: binary, Dir: dir, Nodes: 3, Set: []string{"disk.reserve.bytes=1048576"}})
	if err != nil {
		return nil, err
	}

	c := &crashingCluster{nodes: nodes, crashed: -1}
	for node := range nodes.Nodes() {
		proxy, err := faultproxy.Start(faultproxy.Options{
			Broker:    nodes.Addr(node),
			OnRequest: func(conn uint64, frame []byte) { c.onRequest(node, conn, frame) },
			MustDrop:  func(conn uint64, frame []byte) bool { return c.onResponse(node, conn, frame) },
		})
		if err == nil {
			c.proxies = append(c.proxies, proxy)
			err = c.start(node)
		}
		if err != nil {
			return nil, errors.Join(err, c.close())
		}
	}

	if err := c.awaitReady(ctx); err != nil {
		return nil, errors.Join(err, c.close())
	}
	return c, nil
}

func (c *crashingCluster) start(node int) error {
	return c.nodes.StartWith(node, func(cfg *brokerproc.Config) { cfg.Advertise = c.proxies[node].Addr() })
}

func (c *crashingCluster) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	_, err := c.nodes.AwaitReady(ctx)
	return err
}

// bootstrap returns the clients' bootstrap.servers: the nodes' own addresses, which refuse
// connections after a crash. A proxy accepts them, and @platformatic/kafka would try no other node.
func (c *crashingCluster) bootstrap() string { return strings.Join(c.nodes.Addrs(), ",") }

// disturb pays while a node crashes, while it is down, and after its restart.
func (c *crashingCluster) disturb(ctx context.Context, pay func() error) error {
	c.arm([]crashPoint{beforeRequest, beforeResponse}[c.crashes%2])
	c.crashes++
	for range 2 {
		if err := pay(); err != nil {
			return err
		}
	}

	if err := c.restart(ctx); err != nil {
		return err
	}
	return pay()
}

// arm kills the next node whose produce request reaches the point.
func (c *crashingCluster) arm(point crashPoint) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.armed = point
	c.produces = make(map[requestID]bool)
}

// onRequest gets a frame that starts with its length, the API key and version, and a correlation ID.
func (c *crashingCluster) onRequest(node int, conn uint64, frame []byte) {
	if len(frame) < 12 || kmsg.Key(binary.BigEndian.Uint16(frame[4:])) != kmsg.Produce {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	switch c.armed {
	case beforeRequest:
		c.kill(node)
	case beforeResponse:
		c.produces[requestID{node, conn, binary.BigEndian.Uint32(frame[8:])}] = true
	case noCrash:
	}
}

// onResponse gets a frame that starts with its length and a correlation ID. It reports whether the
// node has crashed instead of responding.
func (c *crashingCluster) onResponse(node int, conn uint64, frame []byte) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.armed != beforeResponse || !c.produces[requestID{node, conn, binary.BigEndian.Uint32(frame[4:])}] {
		return false
	}
	c.kill(node)
	return true
}

// kill needs mu.
func (c *crashingCluster) kill(node int) {
	c.armed = noCrash
	c.crashed = node
	c.killErr = c.nodes.Node(node).Kill()
}

// restart starts the node that has crashed since arm, and waits until it is ready.
func (c *crashingCluster) restart(ctx context.Context) error {
	c.mu.Lock()
	node, err := c.crashed, c.killErr
	c.crashed = -1
	c.mu.Unlock()

	if node < 0 {
		return errors.New("no node crashed, because the client sent no produce request")
	}
	if err != nil {
		return err
	}
	if err := c.start(node); err != nil {
		return err
	}
	return c.awaitReady(ctx)
}

func (c *crashingCluster) brokers() (all []*brokerproc.Broker) {
	for node := range c.nodes.Nodes() {
		all = append(all, c.nodes.Node(node))
	}
	return all
}

func (c *crashingCluster) close() error {
	var err error
	for _, proxy := range c.proxies {
		err = errors.Join(err, proxy.Close())
	}
	return errors.Join(err, c.nodes.Close())
}
