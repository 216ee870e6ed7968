// Package localcluster runs a cluster of real brokers in this process, on loopback ports, and
// injects faults into it. Packages oncemqtest and brokertest, `oncemq dev` and `oncemq demo` are
// built on it.
//
// Each start of a node is a process: a broker with its own view of the disk and the network. A kill
// cuts the broker off from both and only then closes it, so that nothing of its shutdown reaches a
// client, a peer or a file.
//
// Invariants:
//
//  1. A node keeps its addresses and its data directory until Close. While it is down, connections
//     to it are refused.
//  2. A node has at most one process. The next one starts when the previous one has ended.
//  3. No method waits for a majority that cannot form, and Kill and Close wait for no other method.
//  4. No goroutine, file descriptor or temporary directory outlives Close or a failed Start.
package localcluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/broker"
)

var (
	// ErrClosed is returned by the methods of a closed Cluster.
	ErrClosed = errors.New("cluster is closed")
	// ErrHTTPPort means that a port of Config.HTTPPort cannot be used.
	ErrHTTPPort = errors.New("HTTP port")
	// ErrNodeFailed means that a node has failed on its own; see Config.OnFailure.
	ErrNodeFailed = errors.New("fatal error")
)

// Cluster is a running cluster. Nodes are numbered by node ID, from 1. Its methods are safe for
// concurrent use.
type Cluster struct {
	cfg       Config
	dir       string
	kafka     []port // by node ID - 1
	peers     []port // the same; empty for a single node
	web       []port // the same; empty without Config.HTTP
	drops     drops
	closeOnce func() error

	mu        sync.Mutex
	processes []*process // the latest of each node, which may have ended
	failures  []error    // the latest of each node
	closed    bool
}

// Start starts a cluster and returns when all nodes serve clients. ctx limits only the startup. If
// Config.Port is in use, the error wraps syscall.EADDRINUSE. The caller must call Close.
func Start(ctx context.Context, cfg Config) (*Cluster, error) {
	cfg, err := cfg.resolve()
	if err != nil {
		return nil, err
	}
	c := &Cluster{cfg: cfg, dir: cfg.Dir, failures: make([]error, cfg.Nodes)}
	c.closeOnce = sync.OnceValue(c.tearDown)
	if err := c.start(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (c *Cluster) start(ctx context.Context) (err error) {
	if c.kafka, err = reservePorts(c.cfg.Port, c.cfg.Nodes); err != nil {
		return err
	}
	if c.cfg.HTTP {
		if c.web, err = reservePorts(c.cfg.HTTPPort, c.cfg.Nodes); err != nil {
			return fmt.Errorf("%w: %w", ErrHTTPPort, err)
		}
	}
	if c.cfg.Nodes > 1 {
		if c.peers, err = reservePorts(0, c.cfg.Nodes); err != nil {
			return err
		}
	}
	if c.dir == "" {
		if c.dir, err = os.MkdirTemp("", "oncemq-"); err != nil {
			return fmt.Errorf("create temporary directory: %w", err)
		}
	}
	for i := range c.cfg.Nodes {
		c.processes = append(c.processes, c.startNode(i+1))
	}
	return c.await(ctx, "start cluster", func(processes []*process) (bool, error) {
		for i, p := range processes {
			if !p.alive() {
				return false, startError(i+1, p)
			}
		}
		return settled(processes), nil
	})
}

func (c *Cluster) startNode(node int) *process {
	p := newProcess(newDisk(c.cfg.fs, c.cfg.NoSync))
	p.start(c.brokerConfig(node, p), func(err error) {
		err = fmt.Errorf("%w on node %d: %w", ErrNodeFailed, node, err)
		c.mu.Lock()
		c.failures[node-1] = err
		c.mu.Unlock()
		c.cfg.OnFailure(err)
	})
	return p
}

// brokerConfig returns the configuration with which a node runs as process p.
func (c *Cluster) brokerConfig(node int, p *process) broker.Config {
	cfg := broker.Config{
		Dir:                 filepath.Join(c.dir, fmt.Sprint("node", node)),
		FS:                  p.disk,
		Listen:              c.kafka[node-1].address.String(),
		Bind:                p.network.listen,
		Dial:                p.network.dial,
		DropProduceResponse: c.drops.take,
		NewAddresses:        true, // all nodes of the cluster are founders
		Settings:            maps.Clone(c.cfg.Settings),
		Memory:              c.cfg.Memory,
		Files:               broker.FileLimits{Data: openFiles(c.cfg.Nodes)},
		Logger:              c.cfg.Logger.With("broker", node),
		Panics:              c.cfg.Panics,
	}

	if c.cfg.HTTP {
		cfg.HTTP = c.web[node-1].address.String()
		cfg.Version = c.cfg.Version
		cfg.Console.Schemas = c.cfg.Schemas
	}
	if len(c.peers) > 0 {
		cfg.Founders = addressesOf(c.peers)
		cfg.PeerListen = cfg.Founders[node-1]
	}

	if c.cfg.Configure != nil {
		c.cfg.Configure(node, &cfg)
	}
	return cfg
}

// startError waits for a process that is no longer alive, and returns why it did not start.
func startError(node int, p *process) error {
	<-p.done
	if p.err == nil {
		return fmt.Errorf("node %d was stopped while it started", node)
	}
	return fmt.Errorf("start node %d: %w", node, p.err)
}

// settled reports whether all live nodes accept writes, know each other and are connected, so that
// a client gets the same metadata from each. Slow nodes may be behind for any time, and do not
// count.
func settled(processes []*process) bool {
	for _, p := range processes {
		if !p.alive() || p.disk.slow() {
			continue
		}
		b := p.broker.Load()
		if b == nil || b.Ready() != nil || len(b.Node().Brokers()) < len(processes) {
			return false
		}
		for i, peer := range processes {
			if peer.alive() && !peer.disk.slow() && !b.Node().Available(int32(i+1)) {
				return false
			}
		}
	}
	return true
}

// await polls with a backoff in this range.
const (
	pollMin = 100 * time.Microsecond
	pollMax = 5 * time.Millisecond
)

// await calls check with the nodes' latest processes until it returns true or an error, ctx ends or
// the cluster is closed. operation is named in the error for ctx.
func (c *Cluster) await(ctx context.Context, operation string, check func([]*process) (bool, error)) error {
	for pause := pollMin; ; pause = min(pause+pause/4, pollMax) {
		if ctx.Err() != nil {
			return fmt.Errorf("%s: %w", operation, context.Cause(ctx))
		}
		c.mu.Lock()
		processes, closed := slices.Clone(c.processes), c.closed
		c.mu.Unlock()
		if closed {
			return ErrClosed
		}
		if done, err := check(processes); done || err != nil {
			return err
		}
		time.Sleep(pause)
	}
}

// Addrs returns the nodes' Kafka addresses as HOST:PORT, by node ID - 1. They never change.
func (c *Cluster) Addrs() []string { return addressesOf(c.kafka) }

// HTTPAddrs is Addrs for the HTTP servers. It is empty without Config.HTTP.
func (c *Cluster) HTTPAddrs() []string { return addressesOf(c.web) }

func addressesOf(ports []port) []string {
	addresses := make([]string, len(ports))
	for i, p := range ports {
		addresses[i] = p.address.String()
	}
	return addresses
}

// Serving reports whether a node serves clients. A restarted node does not until it has a majority.
func (c *Cluster) Serving(node int) bool {
	p, err := c.process(node)
	return err == nil && p.serving() != nil
}

// Broker returns a node's broker, and waits while the node starts. It fails if the node is down. The
// caller must not close the broker, which is valid until the node stops.
func (c *Cluster) Broker(ctx context.Context, node int) (*broker.Broker, error) {
	p, err := c.process(node)
	if err != nil {
		return nil, err
	}

	var b *broker.Broker
	err = c.await(ctx, fmt.Sprint("wait for node ", node), func([]*process) (bool, error) {
		if !p.alive() {
			<-p.done
			return false, errors.Join(fmt.Errorf("node %d is not running", node), p.err)
		}
		b = p.serving()
		return b != nil, nil
	})
	return b, err
}

// Dir returns the directory that holds the nodes' data directories.
func (c *Cluster) Dir() string { return c.dir }

// Close kills all nodes, releases the ports and removes a temporary directory. It returns the
// errors that were passed to Config.OnFailure, and its own. Later calls return the first result.
func (c *Cluster) Close() error { return c.closeOnce() }

func (c *Cluster) tearDown() error {
	c.mu.Lock()
	c.closed = true // c.processes no longer changes
	c.mu.Unlock()
	for _, p := range c.processes {
		p.killed.Store(true) // mutes the log, where the last nodes would report the loss of the first
	}
	for _, p := range c.processes {
		p.kill()
	}
	for _, p := range c.processes {
		<-p.done
	}
	for _, p := range slices.Concat(c.kafka, c.peers, c.web) {
		p.release()
	}
	err := errors.Join(c.failures...)
	if c.cfg.Dir == "" {
		err = errors.Join(err, os.RemoveAll(c.dir))
	}
	return err
}

// Err returns ErrClosed once Close has been called, and nil before.
func (c *Cluster) Err() error {
	_, err := c.process(1)
	return err
}
