// Package broker assembles a Kafka broker from a node, its group coordinator and the request
// handlers. The binary and the whole-node simulation both use it, so they run the same wiring.
//
// It reads no flags and never exits the process: files, clock, randomness, logger and the handler
// of fatal errors come in through node.Env.
package broker

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/server"
)

// A node of a cluster stops within 10 s: drainTimeout to transfer its leaderships, then
// stopTimeout for the requests in flight.
const (
	drainTimeout = 6 * time.Second
	stopTimeout  = 4 * time.Second
)

// Config is the static configuration of a broker.
type CoreConfig struct {
	// Node configures the node. Open derives Node.Settings from Settings.
	Node node.Config
	// Settings are the static broker settings by name. The caller has validated them.
	Settings map[string]string
	// Listen is the HOST:PORT that DescribeConfigs reports as the listener.
	Listen string
	// ConnectionsMax caps max.connections, for example by the file descriptor limit. 0: no cap.
	ConnectionsMax int
}

// Broker is an open broker. It owns its parts, which are exported for metrics and health checks.
type Core struct {
	Node   *node.Node
	Groups *coordinator.Coordinator
	Server *server.Server
}

// Open opens the node, waiting as node.Open does, and starts its group coordinator. Clients are
// not served before Serve. The caller must call Close.
func OpenCore(ctx context.Context, env node.Env, cfg CoreConfig) (*Core, error) {
	cfg.Node.Settings = settings.Defaults().With(cfg.Settings)
	n, err := node.Open(ctx, env, cfg.Node)
	if err != nil {
		return nil, err
	}
	dir, err := filepath.Abs(cfg.Node.Dir)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("resolve the data directory: %w", err), n.Close())
	}
	b := &Core{Node: n}
	b.Groups = coordinator.New(groupsConfig(cfg.Node.Settings), groupsNode{n}, env.Random, env.Logger, env.Clock.Now)
	b.Groups.Start()
	b.Server, err = server.New(cfg.serverConfig(n.NodeID()), serverNode{n, dir}, b.Groups, env.Logger, env.Clock.Now)
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return b, nil
}

// Serve serves Kafka clients on l, which it closes. When ctx ends it calls stopping, transfers
// this node's leaderships while clients are still served and told the new leaders, and returns
// once the requests in flight have their responses.
func (b *Core) Serve(ctx context.Context, l net.Listener, stopping func()) error {
	serving, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	drained := make(chan struct{})
	cancelDrain := context.AfterFunc(ctx, func() {
		defer close(drained)
		defer end()
		stopping()
		b.Server.BeginStop()
		draining, cancel := context.WithTimeout(serving, drainTimeout)
		defer cancel()
		b.Node.Drain(draining)
	})
	err := b.Server.Serve(serving, l)
	if !cancelDrain() {
		end()
		<-drained // the node is closed next
	}
	return err
}

// Close closes the group coordinator and then the node. Serve must have returned.
func (b *Core) Close() error {
	b.Groups.Close()
	return b.Node.Close()
}
