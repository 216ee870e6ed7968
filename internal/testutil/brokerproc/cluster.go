package brokerproc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
)

// ClusterConfig describes a cluster to run.
type ClusterConfig struct {
	Binary string
	Dir    string // holds each node's data directory (node-1, ...) and log (node-1.log, ...)
	Nodes  int    // 1 runs a single broker without --founders
	// Links puts a proxy in front of each peer listener, so that links between nodes can be cut or
	// slowed. The nodes advertise the proxies' addresses. Linux only.
	Links bool
	// DiskFaults gives each node a disk in Cluster.Disks. Binary must be from BuildWithDiskFaults.
	DiskFaults bool
	Racks      bool     // puts node i into the rack Rack(i)
	Set        []string // broker settings for all nodes, NAME=VALUE
	Args       []string // further arguments of serve, for all nodes
	// Wrapper, if not nil, returns the Config.Wrapper of a node.
	Wrapper func(node int) []string
	OnExit  func(*Broker) // see Config.OnExit
}

// Rack returns the rack of a node under ClusterConfig.Racks.
func Rack(node int) string { return fmt.Sprint("rack-", node+1) }

// Cluster is a set of nodes on loopback ports. A restarted node keeps its data directory and
// addresses. Nodes are numbered from 0. All methods are safe for concurrent use.
type Cluster struct {
	// Links is nil unless ClusterConfig.Links was set.
	Links *Links
	// Disks has the disk of each node. It is nil unless ClusterConfig.DiskFaults was set.
	Disks   []*faultdisk.Remote
	configs []Config
	logs    []*os.File

	mu    sync.Mutex
	nodes []*Broker // the latest process of each node
}

// StartCluster starts all nodes without waiting for readiness. The caller must call Close.
func StartCluster(cfg ClusterConfig) (*Cluster, error) {
	c, err := NewCluster(cfg)
	if err != nil {
		return nil, err
	}
	for i := range c.configs {
		if err := c.Start(i); err != nil {
			return nil, errors.Join(err, c.Close())
		}
	}
	return c, nil
}

// NewCluster returns a cluster whose nodes have not started, so that faults can be set first. The
// caller must call Close.
func NewCluster(cfg ClusterConfig) (*Cluster, error) {
	c := &Cluster{nodes: make([]*Broker, cfg.Nodes)}
	var peers []string
	for i := range cfg.Nodes {
		node := Config{Binary: cfg.Binary, Data: filepath.Join(cfg.Dir, fmt.Sprintf("node-%d", i+1)), Set: cfg.Set, Args: cfg.Args, OnExit: cfg.OnExit}
		if cfg.Racks {
			node.Args = append(slices.Clip(node.Args), "--rack", Rack(i))
		}
		if cfg.Wrapper != nil {
			node.Wrapper = cfg.Wrapper(i)
		}
		addrs := []*string{&node.Kafka, &node.HTTP, &node.Peer}
		if cfg.Nodes == 1 {
			addrs = addrs[:2] // a single broker has no peer listener
		}
		for _, addr := range addrs {
			var err error
			if *addr, err = FreeAddr(); err != nil {
				return nil, errors.Join(err, c.Close())
			}
		}
		peers = append(peers, node.Peer)
		if cfg.DiskFaults {
			control, err := FreeAddr()
			if err != nil {
				return nil, errors.Join(err, c.Close())
			}
			c.Disks = append(c.Disks, faultdisk.NewRemote(node.Data, control))
		}
		log, err := logFile(node.Data + ".log")
		if err != nil {
			return nil, errors.Join(err, c.Close())
		}
		node.Output, c.logs = log, append(c.logs, log)
		c.configs = append(c.configs, node)
	}
	founders := peers
	if cfg.Links {
		var err error
		if c.Links, err = newLinks(peers, c.origin); err != nil {
			return nil, errors.Join(err, c.Close())
		}
		founders = nil
		for i := range c.configs {
			c.configs[i].PeerAdvertise = c.Links.Addr(i)
			founders = append(founders, c.Links.Addr(i))
		}
	}
	for i := range c.configs {
		if c.configs[i].Peer != "" {
			c.configs[i].Founders = founders
		}
	}
	return c, nil
}

// logFile creates the file that receives a node's output.
func logFile(path string) (*os.File, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, fmt.Errorf("create cluster directory: %w", err)
	}
	log, err := os.Create(path)
	if err != nil {
		return nil, fmt.Errorf("create node log: %w", err)
	}
	return log, nil
}

// origin returns the node that opened conn.
func (c *Cluster) origin(conn net.Conn) (int, error) {
	var processes []int
	c.mu.Lock()
	for _, b := range c.nodes {
		pid := -1 // not started yet
		if b != nil {
			pid = b.PID()
		}
		processes = append(processes, pid)
	}
	c.mu.Unlock()
	return owner(conn, processes)
}

// Nodes returns the number of nodes.
func (c *Cluster) Nodes() int { return len(c.configs) }

// Node returns the latest process of node i.
func (c *Cluster) Node(i int) *Broker {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[i]
}

// Config returns the configuration of node i. The node owns its data directory.
func (c *Cluster) Config(i int) Config { return c.configs[i] }

// Addr returns the Kafka HOST:PORT of node i.
func (c *Cluster) Addr(i int) string { return c.configs[i].Kafka }

// Addrs returns the Kafka HOST:PORT of every node.
func (c *Cluster) Addrs() []string {
	var addrs []string
	for i := range c.configs {
		addrs = append(addrs, c.Addr(i))
	}
	return addrs
}

// Start starts a node that is not running, without waiting for readiness.
func (c *Cluster) Start(i int) error { return c.StartWithWrapper(i, c.configs[i].Wrapper) }

// StartWithWrapper is Start with a different Config.Wrapper, for this run only.
func (c *Cluster) StartWithWrapper(i int, wrapper []string) error {
	return c.StartWith(i, func(cfg *Config) { cfg.Wrapper = wrapper })
}

// StartWith is Start with a changed configuration, for this run only.
func (c *Cluster) StartWith(i int, change func(*Config)) error {
	cfg := c.configs[i]
	change(&cfg)
	if c.Disks == nil {
		_, err := c.start(i, cfg)
		return err
	}
	return c.Disks[i].Setup(func(value string) (<-chan struct{}, error) {
		cfg.Env = append(slices.Clip(cfg.Env), faultdisk.Variable+"="+value)
		return c.start(i, cfg)
	})
}

func (c *Cluster) start(i int, cfg Config) (exited <-chan struct{}, err error) {
	b, err := Start(cfg)
	if err != nil {
		return nil, fmt.Errorf("node %d: %w", i+1, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes[i] = b
	return b.Done(), nil
}

// AwaitReady waits until all nodes are ready and returns the longest startup time.
func (c *Cluster) AwaitReady(ctx context.Context) (time.Duration, error) {
	var longest time.Duration
	for i := range c.configs {
		took, err := c.Node(i).AwaitReady(ctx)
		if err != nil {
			return 0, fmt.Errorf("node %d: %w", i+1, err)
		}
		longest = max(longest, took)
	}
	return longest, nil
}

// Terminate sends SIGTERM to all nodes at once and waits for them to exit. A nonzero exit code is
// an error.
func (c *Cluster) Terminate(ctx context.Context) error {
	errs := make([]error, len(c.configs))
	var ends sync.WaitGroup
	for i := range c.configs {
		ends.Go(func() {
			if err := c.Node(i).Stop(ctx); err != nil {
				errs[i] = fmt.Errorf("node %d: %w", i+1, err)
			}
		})
	}
	ends.Wait()
	return errors.Join(errs...)
}

// Close kills the nodes that are still running and closes the links. A cluster without links may be
// closed again.
func (c *Cluster) Close() error {
	var errs []error
	for i := range c.configs {
		if b := c.Node(i); b != nil {
			errs = append(errs, b.Kill())
		}
	}
	if c.Links != nil {
		errs = append(errs, c.Links.Close())
	}
	for _, log := range c.logs {
		errs = append(errs, log.Close())
	}
	c.logs = nil
	return errors.Join(errs...)
}
