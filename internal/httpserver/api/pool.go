package api

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/produce"
	"github.com/oncemq/oncemq/internal/httpserver/turns"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// clientsMax limits the Kafka clients of a pool.
	clientsMax = 32
	// clientIdleTimeout is how long an unused client is kept. It outlasts the console's polling.
	clientIdleTimeout = 30 * time.Second
	// dialTimeout leaves time to report an unreachable node within partialTimeout.
	dialTimeout = time.Second
)

func identityOf(s *request.Session) produce.Identity {
	return produce.Identity{Principal: string(s.Principal), Groups: string(s.Groups), Address: s.Address, Login: s.Login}
}

// Owner identifies the callers that have one allowance of each limit.
type Owner struct {
	principal security.Principal
	network   netip.Prefix
}

// OwnerOf returns the Owner of a caller. Only their addresses tell anonymous clients apart.
func OwnerOf(s *request.Session) Owner {
	if s.Principal == security.Anonymous {
		return Owner{network: security.Network(s.Address)}
	}
	return Owner{principal: s.Principal}
}

// String returns the principal, or the network of anonymous callers.
func (o Owner) String() string {
	if o.principal == "" {
		return o.network.String()
	}
	return string(o.principal)
}

// pool lends each request a Kafka client of its caller.
//
// A broker responds in order on each connection, and franz-go closes a connection when a request on
// it is canceled. On a shared client, a long poll would delay the caller's other requests, and a
// hang-up would fail them. So a caller has as many clients as requests in flight.
type pool struct {
	cfg   Config
	turns *turns.Queue[Owner]

	mu      sync.Mutex
	clients []*pooledClient // least recently released first
	closed  bool
}

type pooledClient struct {
	*kgo.Client
	caller produce.Identity
	idle   *time.Timer // nil while a request has the client
}

func newPool(cfg Config) *pool {
	return &pool{cfg: cfg, turns: turns.New[Owner](clientsMax).Reporting(cfg.LogLimit)}
}

// acquire waits for a client that nobody else uses until release is called.
func (p *pool) acquire(ctx context.Context, caller *request.Session) (client *kgo.Client, release func(), err error) {
	endTurn, err := awaitTurn(ctx, p.turns, caller, 1)
	if err != nil {
		return nil, nil, err
	}
	c, evicted, err := p.take(caller)
	if evicted != nil {
		evicted.Close()
	}
	if err != nil {
		endTurn()
		return nil, nil, err
	}
	return c.Client, sync.OnceFunc(func() {
		p.release(c)
		endTurn()
	}), nil
}

// awaitTurn is Queue.Take with the error to respond with.
func awaitTurn(ctx context.Context, q *turns.Queue[Owner], caller *request.Session, amount int64) (release func(), err error) {
	if release, err = q.Take(ctx, OwnerOf(caller), amount); err != nil {
		return nil, newError(http.StatusServiceUnavailable, "TOO_MANY_REQUESTS",
			"the node is busy, and the request did not get its turn in time: %s", sharedlimit.HTTPRequests.Remedy)
	}
	return release, nil
}

// take is acquire under the lock. evicted is an idle client that has made room, and must be closed.
func (p *pool) take(caller *request.Session) (c, evicted *pooledClient, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, nil, errShuttingDown
	}
	key := identityOf(caller)
	for _, c := range slices.Backward(p.clients) { // the latest, so that those of a burst expire
		if c.caller == key && c.idle != nil {
			c.stopIdling()
			return c, nil, nil
		}
	}
	if len(p.clients) == clientsMax {
		evicted = p.clients[slices.IndexFunc(p.clients, func(c *pooledClient) bool { return c.idle != nil })]
		evicted.stopIdling()
		p.remove(evicted)
	}
	client, err := newClient(p.cfg, caller)
	if err != nil {
		return nil, evicted, err
	}
	c = &pooledClient{Client: client, caller: key}
	p.clients = append(p.clients, c)
	return c, evicted, nil
}

func (p *pool) release(c *pooledClient) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return
	}
	p.remove(c)
	p.clients = append(p.clients, c)
	var timer *time.Timer
	timer = time.AfterFunc(clientIdleTimeout, func() {
		p.mu.Lock()
		expired := c.idle == timer // the client may have been taken since the timer fired
		if expired {
			p.remove(c)
		}
		p.mu.Unlock()
		if expired {
			c.Close()
		}
	})
	c.idle = timer
}

// remove requires p.mu.
func (p *pool) remove(c *pooledClient) {
	p.clients = slices.DeleteFunc(p.clients, func(other *pooledClient) bool { return other == c })
}

// stopIdling requires the pool's lock.
func (c *pooledClient) stopIdling() {
	if c.idle != nil {
		c.idle.Stop()
		c.idle = nil
	}
}

// close closes all clients, including those in use.
func (p *pool) close() {
	p.mu.Lock()
	clients := p.clients
	p.clients, p.closed = nil, true
	for _, c := range clients {
		c.stopIdling()
	}
	p.mu.Unlock()
	for _, c := range clients {
		c.Close()
	}
}

// producePools has a pool for each argument of produce.Caller.Borrow, so that records wait neither
// for other requests nor for a frozen node that does not lead their partition.
type producePools struct {
	cfg Config

	mu     sync.Mutex
	byNode map[int32]*pool // nil once closed
}

// borrow is produce.Caller.Borrow.
func (ps *producePools) borrow(ctx context.Context, caller *request.Session, node int32) (kmsg.Requestor, func(), error) {
	p := ps.of(node)
	if p == nil {
		return nil, nil, errShuttingDown
	}
	client, release, err := p.acquire(ctx, caller)
	if err != nil {
		return nil, nil, err
	}
	return client.SeedBrokers()[0], release, nil
}

func (ps *producePools) of(node int32) *pool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.byNode != nil && ps.byNode[node] == nil {
		cfg := ps.cfg
		if node != produce.ForMetadata {
			cfg.Seed = request.NodeAddress(node)
		}
		ps.byNode[node] = newPool(cfg)
	}
	return ps.byNode[node]
}

func (ps *producePools) close() {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, p := range ps.byNode {
		p.close()
	}
	ps.byNode = nil
}

// newClient returns a client with the caller's rights, which connects at its first request. It never
// creates a topic by asking for it.
func newClient(cfg Config, caller *request.Session) (*kgo.Client, error) {
	return kgo.NewClient(append(adminclient.Options(),
		kgo.SeedBrokers(cfg.Seed), kgo.ClientID("oncemq-http"), kgo.DisableClientMetrics(),
		kgo.Dialer(func(ctx context.Context, _, address string) (net.Conn, error) {
			return dial(ctx, cfg, caller, address)
		}),
		// The least that franz-go allows: a request must not see the metadata of an earlier one.
		kgo.MetadataMinAge(10*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return adminclient.RetryInterval }), kgo.RetryTimeout(partialTimeout),
	)...)
}

// dial connects to a node within dialTimeout. Its error marks the node as unreachable.
func dial(ctx context.Context, cfg Config, caller *request.Session, address string) (net.Conn, error) {
	limited, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := cfg.Dial(limited, caller, address)
	if err == nil {
		return clientsecurity.EarlyCloseAsDialError(conn), nil
	}
	// franz-go takes a context's error for the end of the request, and would not try another node.
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		err = fmt.Errorf("%s: %w", address, os.ErrDeadlineExceeded)
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
}
