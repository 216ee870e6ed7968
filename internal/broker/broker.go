package broker

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/httpserver"
	"github.com/oncemq/oncemq/internal/httpserver/api"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Broker is a running broker. Its methods are safe for concurrent use.
type Broker struct {
	cfg         Config
	kafka       []*kafkaListener // the default one first
	metrics     *httpserver.Metrics
	http        *http.Server // nil if Config.HTTP is empty
	httpSockets *listenerSet
	httpAddr    string
	gate        *httpserver.Gate // nil without an HTTP server
	api         *api.API         // nil until the console is open
	core        *Core            // set before started

	cleanups []func() // stop what follows or writes files, after the core is closed

	waiting  atomic.Pointer[string] // see node.Config.OnWaiting
	started  atomic.Bool            // Start has finished
	stopping atomic.Bool            // shutdown has begun
	checking sync.WaitGroup         // the check of the advertised address

	stopServing context.CancelFunc
	done        chan struct{} // closed when Core.Serve has returned
	serveErr    error         // set before done is closed
	close       func() error  // runs shutdown once
}

// Start starts a broker and returns once it serves clients. A node of a cluster waits for a
// majority, and at cluster bootstrap for all founding voters. The caller must call Close.
// Partitions with several replicas may still lack a leader; see node.Open.
//
// ctx limits only the startup: if it ends first, the error wraps the context's error. Other errors
// are a *ListenError or come from node.Open, such as datadir.ErrInUse. A failed Start leaves nothing
// running.
func Start(ctx context.Context, cfg Config) (*Broker, error) {
	start := time.Now()
	cfg, err := cfg.resolve()
	if err != nil {
		return nil, err
	}

	b := &Broker{cfg: cfg, done: make(chan struct{})}
	b.waiting.Store(new(""))
	if err := b.open(ctx); err != nil {
		b.closeListeners()
		return nil, err
	}

	b.logReady(start)
	b.started.Store(true)
	cfg.OnReady(true)

	// From here on only Close stops the broker, and not the caller's context.
	ctx, b.stopServing = context.WithCancel(context.WithoutCancel(ctx))
	b.close = sync.OnceValue(b.shutdown)
	go func() {
		defer close(b.done)
		b.serveErr = b.core.Serve(ctx, func() {
			b.stopping.Store(true)
			cfg.OnReady(false)
			cfg.Logger.Info("stopping")
		}, b.endpoints()...)
	}()

	for _, l := range b.kafka {
		b.checking.Go(func() { b.checkAdvertised(ctx, l) })
	}
	return b, nil
}

func (b *Broker) logReady(start time.Time) {
	cfg := &b.cfg
	n := b.core.Node
	cfg.Logger.Info("checked the file system", "data", cfg.Dir, "sync_shortcuts", vfs.SyncShortcuts(cfg.FS, cfg.Dir))
	b.logListeners()
	b.logConsole()
	cfg.Logger.Info("ready", "kafka", b.Addr(), "advertised", b.kafka[0].advertisedAddress(), "http", b.httpAddr,
		"data", cfg.Dir, "node", n.NodeID(), "cluster", n.ClusterID(),
		"after", time.Since(start).Round(time.Millisecond), "listening", b.kafka[0].sockets.String())
}

// open binds the listeners, starts the HTTP server and opens the core.
func (b *Broker) open(ctx context.Context) error {
	cfg := &b.cfg
	boot, err := BootID()
	if err != nil {
		return err
	}

	b.metrics = httpserver.NewMetrics(cfg.Version, cfg.Revision)
	b.metrics.AddGuard(cfg.Panics)

	// The node registers the advertised addresses, which may depend on the bound ports. So the
	// Kafka listeners come first, although they serve nobody until the core is open.
	for _, l := range cfg.Listeners {
		if err := b.listenForClients(ctx, l); err != nil {
			return err
		}
	}

	record, err := b.openAuditLog()
	if err != nil {
		return err
	}
	peerTLS, err := b.openPeerTLS()
	if err != nil {
		return err
	}

	// The node may wait for its peers for a long time. Meanwhile /livez must respond, and /readyz
	// says what it waits for.
	if err := b.serveHTTP(ctx); err != nil {
		return err
	}

	// The node closes the peer listener and closeListeners does not, so it is bound last.
	peers, err := b.listenForPeers(ctx)
	if err != nil {
		return err
	}

	// Clients can already connect, and queue until the core serves. If the node keeps waiting for
	// its peers, they are disconnected so that they try another broker.
	stopTurningAway := b.turnAwayWhileWaiting()
	defer stopTurningAway()
	b.core, err = OpenCore(ctx, b.nodeEnv(boot), CoreConfig{
		Node:             b.nodeConfig(peers, peerTLS),
		Settings:         cfg.Settings,
		ListenerSettings: b.describeListeners(),
		ConnectionsMax:   cfg.Files.Connections,
		Audit:            record,
		FirstAdmin:       cfg.FirstAdmin,
		LoginRule:        cfg.LoginRule(),
		PasswordsOnly:    cfg.passwordsOnly(),
		InitialACLMode:   cfg.InitialACLMode,
		ConsoleSessions:  b.consoleSessions(),
		Logins:           slices.ContainsFunc(cfg.Listeners, ListenerConfig.hasLogin),
	})
	if err != nil {
		return err
	}

	if cfg.OnCluster != nil {
		if err := cfg.OnCluster(b.core.Node.ClusterID()); err != nil {
			return errors.Join(err, b.core.Close())
		}
	}

	b.core.Server.DropProduceResponse = cfg.DropProduceResponse
	b.connectCore()
	return nil
}

func (b *Broker) nodeEnv(boot [16]byte) node.Env {
	cfg := &b.cfg
	return node.Env{
		FS:     vfs.Timed(cfg.FS, time.Now, b.metrics.ObserveFsync),
		Clock:  wallClock{},
		Random: rand.Reader,
		Logger: cfg.Logger,
		Boot:   boot,
		Fatal:  cfg.OnFatal,
		Dial:   cfg.Dial,
		Panics: cfg.Panics,
	}
}

func (b *Broker) nodeConfig(peers net.Listener, peerTLS *transport.TLS) node.Config {
	cfg := &b.cfg
	main := b.kafka[0].advertised
	return node.Config{
		Dir:           cfg.Dir,
		ClusterID:     cfg.ClusterID,
		Host:          main.Host,
		Port:          main.Port,
		Rack:          cfg.Rack,
		Listeners:     b.namedListeners(),
		Founders:      cfg.Founders,
		Join:          cfg.Join,
		NodeID:        cfg.NodeID,
		OldestVersion: cfg.OldestVersion,
		NewAddresses:  cfg.NewAddresses,
		PeerAddress:   cfg.PeerAdvertise,
		PeerListener:  peers,
		PeerTLS:       peerTLS,
		OpenFiles:     cfg.Files.Data,
		Memory:        cfg.Memory,
		OnWaiting:     func(reason string) { b.waiting.Store(&reason) },
	}
}

// connectCore gives the open core to the HTTP server, which has run without one so far.
func (b *Broker) connectCore() {
	// A starting node serves its metrics without asking the ACLs, so they must apply before it has any
	// that name a topic.
	b.openGate()

	b.metrics.AddNode(b.core.Node)
	b.metrics.AddMoves(b.core.Admin.MovesWithoutSpace, b.core.Node.CopiesWithoutSpace)
	b.metrics.AddGroups(b.core.Groups, b.core.Node)
	b.metrics.AddShares(b.core.Shares.Stats)
	b.metrics.AddLetters(b.core.Letters.Stats)
	b.metrics.AddTransactions(b.core.Transactions, b.core.Calls)
	b.metrics.Add(b.core.Server)
}

// listenForPeers binds the peer listener, which the node closes. It returns nil without
// Config.PeerListen.
func (b *Broker) listenForPeers(ctx context.Context) (net.Listener, error) {
	if b.cfg.PeerListen == "" {
		return nil, nil
	}
	if len(b.cfg.Founders) == 2 {
		b.cfg.Logger.Warn("a two-node cluster is unavailable if either node is down; use three nodes",
			"founders", b.cfg.Founders)
	}

	l, err := b.listen(ctx, PeerListener, b.cfg.PeerListen)
	if err != nil {
		return nil, err
	}
	return l, nil
}

// Ready returns nil, or the reason why /readyz is 503. The node must hold its metadata lease and be
// connected to a majority. Neither an election nor the restart of a minority changes that. A node
// with a replaced disk must also vote again wherever its previous disk did.
func (b *Broker) Ready() error {
	switch {
	case b.stopping.Load():
		return errors.New("shutting down")
	case !b.started.Load():
		return errors.New(cmp.Or(*b.waiting.Load(), "starting"))
	}
	if reason := b.core.Node.MissingMajority(); reason != "" {
		return errors.New(reason)
	}
	if !b.core.Node.Metadata().LeaseValid() {
		return errors.New("no metadata lease")
	}
	if reason := b.core.Node.MissingRedundancy(); reason != "" {
		return errors.New(reason)
	}
	return nil
}

// Addr returns the address that the default Kafka listener, or else the first, is bound to. Of
// several, it is the one for the last entry of the list, and IPv4 if possible.
func (b *Broker) Addr() string { return b.kafka[0].sockets.Addr().String() }

// Node returns the broker's node, which the broker closes.
func (b *Broker) Node() *node.Node { return b.core.Node }

// HTTPAddr is Addr for the HTTP server. It returns "" if there is none.
func (b *Broker) HTTPAddr() string { return b.httpAddr }

// Done returns a channel that is closed when the broker no longer serves clients: during Close, or
// earlier if a Kafka listener fails. Close must still be called, and returns that failure.
func (b *Broker) Done() <-chan struct{} { return b.done }

// Close shuts the broker down gracefully. It transfers the node's leaderships, waits for the HTTP
// and Kafka requests in flight (up to 8 s in all), and closes the data directory. Later calls return
// the first result.
func (b *Broker) Close() error { return b.close() }

// Abort makes a running or later Close skip the leadership transfers and the wait for requests. It
// does not block.
func (b *Broker) Abort() { b.core.Abort() }

func (b *Broker) shutdown() error {
	b.stopServing()
	b.checking.Wait()
	<-b.done
	defer b.closeListeners()

	if b.api != nil {
		b.api.Close()
	}
	err := errors.Join(b.serveErr, b.core.Close())

	// The responses come last, because only their clients decide how long they take.
	if b.http != nil {
		responding, cancel := context.WithTimeout(b.core.aborted, shutdownTimeout)
		defer cancel()
		_ = b.http.Shutdown(responding) // closeListeners cuts off the rest
	}
	return err
}

func (b *Broker) closeListeners() {
	if b.http != nil {
		_ = b.http.Close()
	}
	for _, l := range b.kafka {
		_ = l.sockets.Close() // already closed if Core.Serve ran
	}
	for _, stop := range b.cleanups {
		stop()
	}
}

// wallClock is the system clock.
type wallClock struct{}

func (wallClock) Now() time.Time { return time.Now() }
