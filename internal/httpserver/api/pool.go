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

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// clientsMax limits the Kafka clients, and so the requests in flight.
	clientsMax = 32
	// callerRequestsMax limits the requests in flight of one caller.
	callerRequestsMax = 16
	// The last reservedRequests are for principals with fewer than reservedPerPrincipal in flight, so
	// that a few busy or slow users do not shut out the others.
	reservedRequests, reservedPerPrincipal = 8, 2
	// clientIdleTimeout is how long an unused client is kept. It outlasts the console's polling.
	clientIdleTimeout = 30 * time.Second
	// dialTimeout leaves time to report an unreachable node within partialTimeout.
	dialTimeout = time.Second
)

// callerKey identifies the callers that may use the same Kafka connections.
type callerKey struct {
	principal security.Principal
	address   netip.Addr
	login     metadata.ID // differs for a user that was deleted and created again
}

func keyOf(s *request.Session) callerKey { return callerKey{s.Principal, s.Address, s.Login} }

// pool lends each request a Kafka client of its caller.
//
// A broker responds in order on each connection, and franz-go closes a connection when a request on
// it is canceled. On a shared client, a long poll would delay the caller's other requests, and a
// hang-up would fail them. So a caller has as many clients as requests in flight.
type pool struct {
	cfg Config

	mu      sync.Mutex
	clients []*pooledClient // least recently released first
	closed  bool
}

type pooledClient struct {
	*kgo.Client
	caller callerKey
	idle   *time.Timer // nil while a request has the client
}

func newPool(cfg Config) *pool { return &pool{cfg: cfg} }

// acquire returns a client that nobody else uses until release is called. It never waits: at a limit
// it returns the error to respond with.
func (p *pool) acquire(caller *request.Session) (client *kgo.Client, release func(), err error) {
	c, evicted, err := p.take(caller)
	if evicted != nil {
		evicted.Close()
	}
	if err != nil {
		return nil, nil, err
	}
	return c.Client, func() { p.release(c) }, nil
}

// take is acquire under the lock. evicted is an idle client that has made room, and must be closed.
func (p *pool) take(caller *request.Session) (c, evicted *pooledClient, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, nil, newError(http.StatusServiceUnavailable, kerr.BrokerNotAvailable.Message, "the node is shutting down")
	}
	key := keyOf(caller)
	if err := p.checkLimits(key); err != nil {
		return nil, nil, err
	}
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

// checkLimits returns an error if a caller may not start another request. It requires p.mu.
func (p *pool) checkLimits(key callerKey) error {
	var ofNode, ofPrincipal, ofCaller int // requests in flight
	for _, c := range p.clients {
		if c.idle != nil {
			continue
		}
		ofNode++
		if c.caller == key {
			ofCaller++
		}
		// Only their addresses tell anonymous clients apart.
		if c.caller == key || c.caller.principal == key.principal && key.principal != security.Anonymous {
			ofPrincipal++
		}
	}
	switch {
	case ofCaller == callerRequestsMax:
		return newError(http.StatusTooManyRequests, "TOO_MANY_REQUESTS", "the caller has %d requests in flight, which is the limit", ofCaller)
	case ofNode == clientsMax:
		return newError(http.StatusServiceUnavailable, "TOO_MANY_REQUESTS", "the node has %d requests in flight, which is the limit", ofNode)
	case ofNode >= clientsMax-reservedRequests && ofPrincipal >= reservedPerPrincipal:
		return newError(http.StatusTooManyRequests, "TOO_MANY_REQUESTS", "the node is busy, and the caller has %d requests in flight", ofPrincipal)
	}
	return nil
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
		return conn, nil
	}
	// franz-go takes a context's error for the end of the request, and would not try another node.
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		err = fmt.Errorf("%s: %w", address, os.ErrDeadlineExceeded)
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
}
