package broker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/admin"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/letterindex"
	"github.com/oncemq/oncemq/internal/consumergroup/sharecalls"
	"github.com/oncemq/oncemq/internal/consumergroup/sharemembers"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/transaction/txncalls"
	"github.com/oncemq/oncemq/internal/transaction/txncoord"
)

// A stopping node has drainTimeout to transfer its leaderships and to finish its HTTP requests, then
// stopTimeout for the Kafka requests in flight, and shutdownTimeout for both. That leaves time to
// close its files before Docker kills it, 10 s after SIGTERM.
const (
	drainTimeout    = 6 * time.Second
	stopTimeout     = 4 * time.Second
	shutdownTimeout = 8 * time.Second
)

// CoreConfig is the static configuration of a Core.
type CoreConfig struct {
	// Node configures the node. OpenCore sets its FindCommits, Settings, Calls, Transactions and
	// ShareGroups.
	Node node.Config
	// Settings are the static broker settings by name. The caller has validated them.
	Settings map[string]string
	// ListenerSettings describe the Kafka listeners in DescribeConfigs, by setting name.
	ListenerSettings map[string]string
	// FirstAdmin, if set, is created before OpenCore returns.
	FirstAdmin FirstAdmin
	// LoginRule and InitialACLMode, which may be empty, decide the ACL mode of a cluster without one.
	LoginRule      LoginRule
	InitialACLMode acl.Mode
	// PasswordsOnly means that no client logs in with a token or a certificate.
	PasswordsOnly bool
	// ConsoleSessions, if set, serves peercall.ConsoleSession.
	ConsoleSessions leadercall.Method
	// Logins says that a listener has TLS or SASL, whose pending connections share ConnectionsMax.
	Logins bool
	// Audit is request.Config.Audit.
	Audit func(audit.Event)
	// ConnectionsMax caps max.connections, for example by the file descriptor limit. 0: no cap.
	ConnectionsMax int

	// initialTransactions is transactions.enable, if resolveSettings has taken it out of Settings.
	initialTransactions *bool
}

// Core is a broker without sockets or an HTTP server: a node, its coordinators and the request
// handlers. Files, clock, randomness and dialing come from node.Env, so a simulation can replace
// them. Core owns its parts, which are exported for metrics and health checks.
type Core struct {
	Node   *node.Node
	Admin  *admin.Admin
	Groups *coordinator.Coordinator
	// Transactions is the transaction coordinator, and Calls connects it to the participants.
	Transactions *txncoord.Coordinator
	Calls        *txncalls.Service
	// Shares connects the partitions' share groups to Groups and to their dead-letter topics.
	Shares *sharecalls.Service
	// Letters knows which of their dead letters are open.
	Letters *letterindex.Service
	Server  *server.Server

	hub *leadercall.Hub
	// drainHTTP waits for the HTTP requests in flight, which are clients of Server, until its context
	// ends. It may be replaced before Serve.
	drainHTTP func(context.Context)

	aborted context.Context // canceled by Abort
	abort   context.CancelFunc

	mover     sync.WaitGroup
	stopMover context.CancelFunc
}

// OpenCore opens the node, waiting as node.Open does, and starts its mover and coordinators.
// Clients are not served before Serve. The caller must call Close.
func OpenCore(ctx context.Context, env node.Env, cfg CoreConfig) (*Core, error) {
	env.Logger = loglimit.Bound(env.Logger)
	if err := cfg.resolveSettings(); err != nil {
		return nil, err
	}
	cfg.Node.FindCommits = offline.CommitsBeyond

	// Under a memory limit, the node and the server share their decompressors. Without one,
	// producers need not wait for other work.
	var decompressors *request.Decompressors
	if cfg.Node.Memory.Limit > 0 {
		decompressors = request.NewDecompressors(cfg.Node.Memory)
		cfg.Node.DecompressLarge = decompressors.DecompressLarge
	}

	// Partitions ask about their transactions while the node opens, but the coordinators need an
	// open node. So the calls between them are created now, and started with the coordinators.
	cfg.Node.Calls = leadercall.NewHub()
	calls := txncalls.New(cfg.Node.Calls)
	shares := sharecalls.New(cfg.Node.Calls)
	letters := letterindex.New(cfg.Node.Calls)
	cfg.Node.Transactions = calls
	cfg.Node.ShareGroups = shares
	members := sharemembers.NewTable(cfg.Node.Calls)
	cfg.Node.Calls.Handle(leadercall.Members, leadercall.ReadRoute, members.Receive)
	if cfg.ConsoleSessions != nil {
		cfg.Node.Calls.HandleMethod(peercall.ConsoleSession, cfg.ConsoleSessions)
	}

	n, err := node.Open(ctx, env, cfg.Node)
	if err != nil {
		return nil, err
	}
	cfg.Node.Calls.MustHandleAll()

	if err := cfg.prepareCluster(ctx, env, n); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	dir, err := filepath.Abs(cfg.Node.Dir)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("resolve the data directory: %w", err), n.Close())
	}

	c := &Core{Node: n, Calls: calls, Shares: shares, Letters: letters, hub: cfg.Node.Calls, drainHTTP: func(context.Context) {}}
	c.aborted, c.abort = context.WithCancel(context.Background())
	c.startAdmin(ctx, env, cfg.Node)
	c.startCoordinators(env, cfg.Node.Settings, cfg.Node.Memory)

	// The server comes last, because its handlers use all other parts.
	serverConfig := cfg.serverConfig(n, env.Random)
	serverConfig.Decompressors = decompressors
	serverConfig.Panics = env.Panics
	serverConfig.ShareMembers = members
	serverConfig.Letters = letters
	members.SetPeers(c.reservingPeers)
	served := serverNode{Node: n, Admin: c.Admin, Service: c.Calls, shares: shares, dir: dir}
	c.Server, err = server.New(serverConfig, served, c.Groups, c.Transactions, env.Logger, env.Clock.Now)
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}

	c.startShares(cfg.Node.Memory)

	// The HTTP APIs of other nodes reach this server through streams on the peer port.
	n.ServeStreams(c.serveStream)
	return c, nil
}

// resolveSettings sets the node's static settings.
func (cfg *CoreConfig) resolveSettings() error {
	// Only the cluster's value of transactions.enable counts, so the node must neither inherit nor
	// describe the static one.
	if _, set := cfg.Settings[settings.TransactionsSetting]; set {
		cfg.initialTransactions = new(settings.Defaults().With(cfg.Settings).TransactionsEnabled)
		cfg.Settings = maps.Clone(cfg.Settings)
		delete(cfg.Settings, settings.TransactionsSetting)
	}

	// The operator's settings override those that follow from the memory limit.
	v := settings.Defaults().With(cfg.Node.Memory.Settings()).With(cfg.Settings)
	if err := v.Check(); err != nil {
		return err
	}
	cfg.Node.Settings = v
	return nil
}

// prepareCluster takes the steps that need the metadata and must precede the first client.
func (cfg *CoreConfig) prepareCluster(ctx context.Context, env node.Env, n *node.Node) error {
	if cfg.initialTransactions != nil {
		if err := applyTransactionsSetting(ctx, *cfg.initialTransactions, n, env.Logger); err != nil {
			return err
		}
	}
	return cfg.prepareAccess(ctx, env, n)
}

// startAdmin creates c.Admin, and runs its mover until Close if the node can have peers.
func (c *Core) startAdmin(ctx context.Context, env node.Env, cfg node.Config) {
	c.Admin = admin.New(c.Node, admin.Config{
		Settings: cfg.Settings,
		Random:   env.Random,
		Logger:   env.Logger,
	})

	ctx, c.stopMover = context.WithCancel(context.WithoutCancel(ctx))
	if cfg.PeerListener != nil {
		c.mover.Go(func() { c.Admin.RunMover(ctx) })
	}
}

// startCoordinators starts the group and transaction coordinators, and the calls between them and
// the partitions.
func (c *Core) startCoordinators(env node.Env, v settings.Values, memory memlimit.Plan) {
	n := coordinatorNode{c.Node}

	groups := groupsConfig(v)
	groups.Transactions = c.Calls
	groups.Offsets.Memory = memory
	c.Groups = coordinator.New(groups, n, env.Random, env.Logger, env.Clock.Now)

	c.Transactions = txncoord.New(txncoord.Config{
		Node:         n,
		WriteMarker:  c.Calls.WriteMarker,
		TimeoutMax:   v.TransactionTimeoutMax,
		IDExpiration: v.TransactionalIDExpiration,
		Memory:       memory,
		Random:       env.Random,
		Log:          env.Logger,
		Clock:        env.Clock.Now,
	})

	// The calls need both coordinators, and a running coordinator makes calls.
	c.Calls.Start(txncalls.Parts{
		Node:         c.Node,
		Coordinator:  c.Transactions,
		Participants: txncalls.Local{Replicas: c.Node, Groups: c.Groups},
	})
	c.Groups.Start()
	c.Transactions.Start()
}

// startShares starts the calls of share groups, which decompress within the server's limits.
func (c *Core) startShares(memory memlimit.Plan) {
	decompress := func(b []byte, h batch.Header, use func(plain []byte) error) error {
		return c.Server.Decompressors.Decompress(nil, b, h, use)
	}

	c.Letters.Start(letterindex.Parts{Node: c.Node, Decompress: decompress, MemoryBytes: memory.Requests(letterindex.MemoryBytes)})
	c.Shares.Start(sharecalls.Parts{
		Node:             c.Node,
		Coordinator:      c.Groups,
		Memory:           memory,
		Replica:          sharecalls.Local(c.Node.Partition),
		AuthorizeLetters: c.Server.AuthorizeDeadLetters,
		WriteLetters:     c.Node.DeadLetters().WriteFailures,
		Decompress:       decompress,
	})
}

// reservingPeers returns the other nodes, which reserve the members of share groups too.
func (c *Core) reservingPeers() (nodes []int32) {
	for _, p := range c.Node.Peers() {
		nodes = append(nodes, int32(p.ID))
	}
	return nodes
}

// Serve serves Kafka clients on listeners, as server.Server does. When ctx ends it calls stopping,
// transfers this node's leaderships while clients are still served and can learn the new leaders,
// and returns once the requests in flight have their responses.
func (c *Core) Serve(ctx context.Context, stopping func(), listeners ...net.Listener) error {
	// The server outlasts ctx by the time of the drain.
	serving, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()

	drained := make(chan struct{})
	cancelDrain := context.AfterFunc(ctx, func() {
		defer close(drained)
		defer end()
		time.AfterFunc(shutdownTimeout, c.Abort)
		stopping()
		c.drain(serving)
	})

	err := c.Server.Serve(serving, listeners...)
	if !cancelDrain() {
		end()
		<-drained // the node is closed next
	}
	return err
}

// drain does the work of a shutdown that needs the Kafka server to be running.
func (c *Core) drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	defer context.AfterFunc(c.aborted, cancel)()

	// The transfers do not wait for HTTP clients, whose requests follow the new leaders.
	var transfers sync.WaitGroup
	if c.aborted.Err() == nil {
		transfers.Go(func() { c.Node.Drain(ctx) })
	}

	// BeginStop comes last, because it would end an HTTP request that waits for a change.
	c.drainHTTP(ctx)
	c.Server.BeginStop()
	transfers.Wait()
}

// Abort makes Serve, once its context has ended, neither transfer leaderships nor wait for
// requests. It may be called at any time, and repeatedly.
func (c *Core) Abort() {
	c.abort()
	c.Server.Abort()
}

// Close closes the coordinators, their calls, the mover and then the node. Serve must have
// returned.
func (c *Core) Close() error {
	c.Letters.Close()
	c.Shares.Close()
	c.Transactions.Close()
	c.Groups.Close()
	c.Calls.Close()

	c.stopMover()
	c.mover.Wait()

	// All other parts use the node.
	return c.Node.Close()
}

// serverNode adapts a node to request.Node.
type serverNode struct {
	*node.Node
	*admin.Admin
	*txncalls.Service
	shares *sharecalls.Service
	dir    string // the data directory, absolute
}

func (n serverNode) Up(id int32) bool { return n.Available(id) }

func (n serverNode) ShareProgress(ctx context.Context, group string, partitions []metadata.PartitionID) []share.LeaderProgress {
	return n.shares.ShareProgress(ctx, group, partitions)
}

func (n serverNode) ShareDefaults(ctx context.Context, groups []string) map[string]settings.ShareDefaults {
	return n.shares.ShareDefaults(ctx, groups)
}

func (n serverNode) ExportShares(ctx context.Context, group string, partitions []metadata.PartitionID, reserve func(int) error) []share.LeaderProgress {
	return n.shares.ExportShares(ctx, group, partitions, reserve)
}

func (n serverNode) ShareHolds(ctx context.Context, p metadata.PartitionID, q share.HoldsQuery) (share.HoldsPage, error) {
	return n.shares.ShareHolds(ctx, p, q)
}

func (n serverNode) ResolveHolds(ctx context.Context, p metadata.PartitionID, r share.Resolution) ([]share.Resolved, error) {
	return n.shares.ResolveHolds(ctx, p, r)
}

func (n serverNode) Disk() request.Disk {
	disk := request.Disk{Dir: n.dir}
	var err error
	if disk.Usable, disk.Total, err = n.Space(); err != nil {
		disk.Usable, disk.Total = -1, -1
	}
	return disk
}

func (n serverNode) Partition(topic [16]byte, index int32) (request.Partition, bool) {
	p, ok := n.Node.Partition(topic, index)
	if !ok {
		return nil, false
	}
	return serverPartition{p}, true
}

// serverPartition adapts a replica to request.Partition.
type serverPartition struct{ *partition.Replica }

func (p serverPartition) Shares() request.Shares { return p.Replica.Shares() }

func (n serverNode) CreateTopic(ctx context.Context, topic request.NewTopic, validateOnly bool) (*metadata.Topic, error) {
	return n.Node.CreateTopic(ctx, node.NewTopic(topic), validateOnly)
}

func (n serverNode) ElectLeader(ctx context.Context, topic *metadata.Topic, partition int32) error {
	err := n.Node.ElectLeader(ctx, topic, partition)
	switch {
	case errors.Is(err, node.ErrNoLeader):
		return errcode.ErrNoLeader
	case errors.Is(err, node.ErrElectionNotNeeded):
		return errcode.ErrElectionNotNeeded
	case errors.Is(err, node.ErrPreferredNotAvailable):
		return errcode.ErrPreferredNotAvailable
	}
	return err
}

// coordinatorNode adapts a node to coordinator.Node and txncoord.Node.
type coordinatorNode struct{ *node.Node }

func (n coordinatorNode) Partition(topic [16]byte, index int32) (coordinator.Partition, bool) {
	p, ok := n.Node.Partition(topic, index)
	if !ok {
		return nil, false
	}
	return p, true
}
