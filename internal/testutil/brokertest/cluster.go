// Package brokertest wraps package localcluster for the tests that need a broker's configuration or
// its internals. Tests that need faults, or only an address, use package oncemqtest.
//
// Nodes have localcluster's default settings, a disk in memory and loopback ports. Nothing stands
// between a broker and its files or sockets, so it takes the same paths as in production, such as
// sendfile. With OnNetwork, a cluster also runs in the virtual time of testing/synctest.
package brokertest

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/tools/localcluster"
)

// waitTimeout ends a wait that would otherwise hang the test.
const waitTimeout = time.Minute

// Option changes a node's configuration before its first start.
type Option func(node int, cfg *broker.Config)

// Settings sets static broker settings, each given as NAME=VALUE.
func Settings(assignments ...string) Option {
	return func(_ int, cfg *broker.Config) {
		for _, assignment := range assignments {
			name, value, _ := strings.Cut(assignment, "=")
			cfg.Settings[name] = value
		}
	}
}

// HTTP is an Option that gives each node an HTTP server on a free port.
func HTTP(_ int, cfg *broker.Config) { cfg.HTTP = "127.0.0.1:0" }

// OnDisk is an Option that keeps the nodes' data in temporary directories of the operating system.
func OnDisk(_ int, cfg *broker.Config) { cfg.FS = vfs.OS() }

// InDir runs a single node on a directory of the operating system, which may already hold its data.
func InDir(dir string) Option {
	return func(_ int, cfg *broker.Config) {
		cfg.FS = vfs.OS()
		cfg.Dir = dir
	}
}

// OnNetwork connects the nodes through network instead of sockets.
func OnNetwork(network *memnet.Network) Option {
	return func(_ int, cfg *broker.Config) {
		cfg.Dial = network.Dialer(cfg.PeerListen)
		cfg.Bind = func(address netip.AddrPort) (net.Listener, error) {
			return network.Listen(address.String()), nil
		}
	}
}

// Cluster is a running cluster, whose nodes are numbered from 1. Its methods fail the test on errors.
type Cluster struct {
	t       testing.TB
	local   *localcluster.Cluster
	configs []*broker.Config // by node ID - 1
}

// Start returns when all nodes serve clients. They are stopped gracefully when the test ends.
func Start(t testing.TB, nodes int, options ...Option) *Cluster {
	t.Helper()
	c := &Cluster{t: t, configs: make([]*broker.Config, nodes)}
	configure := func(node int, cfg *broker.Config) {
		if c.Config(node) == nil {
			c.configs[node-1] = firstConfig(node, *cfg, options)
		}
		*cfg = *c.Config(node)
	}

	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	local, err := localcluster.Start(ctx, localcluster.Config{Nodes: nodes, Configure: configure})
	if err != nil {
		t.Fatal(err)
	}
	c.local = local

	t.Cleanup(func() {
		c.StopAll()
		if err := local.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// firstConfig takes what localcluster has chosen for a node, without its fault injection and its
// limit on open files, and applies the options.
func firstConfig(node int, chosen broker.Config, options []Option) *broker.Config {
	cfg := &broker.Config{
		Dir:          chosen.Dir,
		FS:           memfs.New(),
		Listen:       chosen.Listen,
		Founders:     chosen.Founders,
		PeerListen:   chosen.PeerListen,
		NewAddresses: chosen.NewAddresses,
		Settings:     chosen.Settings,
		Logger:       chosen.Logger,
	}
	for _, option := range options {
		option(node, cfg)
	}
	return cfg
}

// Config returns a node's configuration. Changes to it apply from the node's next start.
func (c *Cluster) Config(node int) *broker.Config { return c.configs[node-1] }

// Addr returns a node's Kafka address.
func (c *Cluster) Addr(node int) string { return c.Config(node).Listen }

// Broker returns a node's broker, and waits while the node starts. Only Stop may close it.
func (c *Cluster) Broker(node int) *broker.Broker {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()

	b, err := c.local.Broker(ctx, node)
	if err != nil {
		c.t.Fatal(err)
	}
	return b
}

// Brokers returns the brokers of all nodes, which must be running.
func (c *Cluster) Brokers() []*broker.Broker {
	c.t.Helper()
	brokers := make([]*broker.Broker, len(c.configs))
	for i := range brokers {
		brokers[i] = c.Broker(i + 1)
	}
	return brokers
}

// Stop shuts a node down as SIGTERM does, unless it is down. Any goroutine may call it.
func (c *Cluster) Stop(node int) {
	c.t.Helper()
	if err := c.local.Stop(node); err != nil {
		c.t.Error(err)
	}
}

// StopAll stops all nodes at once.
func (c *Cluster) StopAll() {
	var stopping sync.WaitGroup
	for i := range c.configs {
		stopping.Go(func() { c.Stop(i + 1) })
	}
	stopping.Wait()
}

// Restart starts a node again, after a Stop if it is running. It returns when the node serves
// clients, or at once if the running nodes are no majority. Any goroutine may call it.
func (c *Cluster) Restart(node int) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()

	if err := c.local.Restart(ctx, node); err != nil {
		c.t.Error(err)
	}
}
