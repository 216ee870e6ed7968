package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server/admin"
	"github.com/oncemq/oncemq/internal/server/fetch"
	"github.com/oncemq/oncemq/internal/server/groups"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/server/sasl"
	"github.com/oncemq/oncemq/internal/server/sharefetch"
	"github.com/oncemq/oncemq/internal/server/txns"
)

// Server serves the Kafka protocol for one node. It is also the prometheus.Collector of its
// metrics.
type Server struct {
	*request.Env

	// DropProduceResponse, if set before Serve, is called for each produce response that
	// acknowledges a batch. If it returns true, the connection is closed in place of the response.
	// It is called concurrently and must not block.
	DropProduceResponse func() bool

	// Logins authenticates clients, also those of the HTTP port.
	Logins       *sasl.Authenticator
	loginMetrics loginMetrics

	// Fetch is exported because the tests of package fetch inspect its sessions.
	Fetch  *fetch.Handler
	shares *sharefetch.Handler
	groups *groups.Handler
	txns   *txns.Handler
	admin  *admin.Handler
	apis   []api

	throttling  throttling
	disclosures disclosures

	produceCalls sync.Pool                   // of *produceCall
	serving      atomic.Pointer[connections] // of the latest Serve; nil before the first
	started      chan struct{}               // closed when serving is first set
	aborted      chan struct{}               // closed by Abort
	abortOnce    sync.Once

	// Log rate limiters for connections rejected at a limit, connections closed because
	// of the client's behavior, and Accept errors.
	connLimitLog, closeLog, acceptErrorLog loglimit.Limiter
	// handshakeLog rate-limits log lines about failed TLS handshakes, by listener.
	handshakeLog loglimit.Limiter
	// loginLog rate-limits log lines about failed logins and refusals, by kind.
	loginLog loglimit.Limiter
	// rejectionLog rate-limits log lines about rejected batches, by rejectionCause.
	rejectionLog loglimit.Limiter
	// noProducerIDLog rate-limits log lines about idempotent producers without a producer ID.
	noProducerIDLog loglimit.Limiter
	// Log rate limiters for batches whose allowance was full, and for requests that were ended
	// early.
	allowanceLog, preemptedLog loglimit.Limiter
	// storedLate is every partition.Submission.StoredLate.
	storedLate func(batch.Header)
}

// Config holds the broker settings that the server and its handlers use.
type Config = request.Config

// New returns a server for node and its coordinators, with now as its clock. transactions may be
// nil if the cluster never has any. New fails if a setting is out of range. The server accepts no
// connection until Serve.
func New(
	config Config,
	node request.Node,
	coord *coordinator.Coordinator,
	transactions txns.Coordinator,
	log *slog.Logger,
	now func() time.Time,
) (*Server, error) {
	env, err := request.NewEnv(config, node, log, now)
	if err != nil {
		return nil, err
	}

	s := &Server{
		Env:    env,
		Fetch:  fetch.New(env),
		shares: sharefetch.New(env),
		groups: groups.New(env, coord),
		txns:   txns.New(env, transactions),
		admin:  admin.New(env),
	}
	s.started = make(chan struct{})
	s.aborted = make(chan struct{})
	s.throttling.limiter = quota.NewLimiter(func() *quota.Set { return node.Topics().Quotas() }, now)
	s.Logins = sasl.New(node, env.Config.Random)
	s.loginMetrics = newLoginMetrics()
	s.closeLog.Lines = 100
	s.acceptErrorLog.Lines = 10

	s.apis = append(s.dispatchTable(), readRoute(s.admin.Admin, rule{Custom: true}).keepingBytes())
	if err := checkRules(s.apis); err != nil {
		return nil, err
	}

	keys := make([]wire.Key, len(s.apis))
	for i, a := range s.apis {
		keys[i] = a.key
	}
	env.Metrics = request.NewMetrics(keys)
	s.storedLate = env.Metrics.CountStored
	return s, nil
}

// api returns the dispatch table row for key, and whether the API is served at present.
func (s *Server) api(key wire.Key) (api, bool) {
	for _, a := range s.apis {
		if a.key == key {
			return a, !a.transactional || s.Node.Topics().HasTransactions()
		}
	}
	return api{}, false
}

// Range of the exponential backoff after an Accept error, such as running out of file descriptors.
const (
	acceptPauseMin = 5 * time.Millisecond
	acceptPauseMax = time.Second
)

// Serve accepts connections from listeners until ctx ends. They share all limits, and one that is
// not an Endpoint is the default listener in plaintext. Serve then closes them, lets in-flight
// requests finish, and closes each connection once its responses are written, or after
// Config.StopTimeout.
//
// Produce requests are in flight until their partitions respond, so stop the partitions only after
// Serve returns. Serve returns an error only if a listener fails permanently; aborted connections
// are logged.
func (s *Server) Serve(ctx context.Context, listeners ...net.Listener) error {
	ctx, end := context.WithCancel(ctx)
	defer end()

	// Handlers keep running after ctx ends, until StopTimeout.
	handlerCtx, abortHandlers := context.WithCancel(context.WithoutCancel(ctx))
	defer abortHandlers()

	group := newConnections()
	group.handlerCtx = handlerCtx
	group.stopping = ctx.Done()
	if s.serving.Swap(group) == nil {
		close(s.started)
	}

	var watching sync.WaitGroup
	watching.Go(func() { (&connReaper{server: s, connections: group}).run(ctx) })
	err := s.acceptAll(ctx, listeners, func(nc net.Conn, l *request.Listener) {
		if group.start(newConnection(s, group, nc, l, handlerCtx, ctx.Done())) != nil {
			nc.Close()
		}
	})

	// If a listener has failed, ctx has not ended yet.
	end()
	watching.Wait()
	if aborted, waiting := group.stop(s.Config.StopTimeout, s.aborted, abortHandlers); aborted > 0 {
		s.Log.Warn("closed connections with unfinished requests or unread responses at shutdown",
			"connections", aborted, "after", s.Config.StopTimeout, "waiting_for_partition", waiting)
	}
	return err
}

// Abort makes Serve, once its context has ended, close the connections without waiting for their
// requests. It may be called at any time, and repeatedly.
func (s *Server) Abort() { s.abortOnce.Do(func() { close(s.aborted) }) }

// accept passes connections to serve until ctx ends or the listener fails permanently.
func (s *Server) accept(ctx context.Context, l net.Listener, serve func(net.Conn)) error {
	var pause time.Duration
	for {
		nc, err := l.Accept()
		switch {
		case err == nil && ctx.Err() == nil:
			pause = 0
			serve(nc)
		case ctx.Err() != nil:
			if err == nil {
				nc.Close()
			}
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("accept connection: %w", err)
		default:
			pause = delay.NextBackoff(pause, acceptPauseMin, acceptPauseMax)
			if suppressed, ok := s.acceptErrorLog.Allow(s.Now()); ok {
				s.Log.Error("failed to accept connection", "error", err, "pause", pause, "suppressed", suppressed)
			}
			delay.Sleep(ctx, pause)
		}
	}
}

// Endpoint is a bound Kafka listener. The connections that it accepts are not yet encrypted.
type Endpoint struct {
	net.Listener
	Config *request.Listener
}

// plaintext is the default listener without TLS or SASL.
var plaintext = &request.Listener{Name: request.DefaultListener}

// configOf returns the Config of an Endpoint, and plaintext for any other listener.
func configOf(l net.Listener) *request.Listener {
	if e, ok := l.(Endpoint); ok {
		return e.Config
	}
	return plaintext
}

// acceptAll passes the connections of all listeners to serve, concurrently, until ctx ends or one
// listener fails permanently. It begins the server's stop before it closes the listeners.
func (s *Server) acceptAll(
	ctx context.Context, listeners []net.Listener, serve func(net.Conn, *request.Listener),
) error {
	ctx, end := context.WithCancel(ctx)
	defer end()
	errs := make([]error, len(listeners))
	var accepting sync.WaitGroup
	for i, l := range listeners {
		accepting.Go(func() {
			defer end()
			errs[i] = s.accept(ctx, l, func(nc net.Conn) { serve(nc, configOf(l)) })
		})
	}
	<-ctx.Done()
	s.BeginStop()
	for _, l := range listeners {
		l.Close()
	}
	accepting.Wait()
	return errors.Join(errs...)
}

// ServeConn serves nc in the background for a client that has been authenticated elsewhere, such as
// on the HTTP port. The session's listener must have neither TLS nor SASL. The connection is subject
// to the same limits as those that Serve accepts, and ends if the user of session.Login is deleted.
//
// ServeConn takes ownership of nc if it returns nil. ctx limits its waits: for Serve to begin, and
// for the metadata if this node does not know the user yet.
func (s *Server) ServeConn(ctx context.Context, nc net.Conn, session *request.Session) error {
	select {
	case <-s.started:
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	g := s.serving.Load()
	remote := net.TCPAddrFromAddrPort(netip.AddrPortFrom(session.Address, 0))
	c := newConnection(s, g, givenConn{nc, remote}, session.Listener, g.handlerCtx, g.stopping)
	*c.session = *session
	c.session.Muting = new(request.Muting)

	id, loggedIn := sasl.UserIdentity(session.Principal, session.Login)
	if loggedIn {
		if err := s.confirmUser(ctx, &id); err != nil {
			return err
		}
		c.session.Revoked = id.Revoked
		c.sasl.mechanism = session.Listener.Name
		c.identity.Store(&id)
		g.watchUsers()
	}

	if err := g.start(c); err != nil {
		return err
	}

	// closeRevoked may have seen a deletion before the connection was listed.
	if id.Revoked(s.Node.Topics().Users()) {
		c.abort(quiet(errUserDeleted))
	}
	return nil
}

// confirmUser returns nil if the user of id exists. The login may have taken place on a node whose
// metadata is ahead.
func (s *Server) confirmUser(ctx context.Context, id *sasl.Identity) error {
	if !id.Revoked(s.Node.Topics().Users()) {
		return nil
	}
	if err := s.Node.Refresh(ctx); err != nil {
		return fmt.Errorf("look up the user: %w", err)
	}
	if id.Revoked(s.Node.Topics().Users()) {
		return errUserDeleted
	}
	return nil
}

// givenConn is a connection of ServeConn. It has the client's address for logs, instead of the
// address of the pipe or peer.
type givenConn struct {
	net.Conn
	remote net.Addr
}

// RemoteAddr implements net.Conn.
func (c givenConn) RemoteAddr() net.Addr { return c.remote }

// NetConn returns the connection for hungUp.
func (c givenConn) NetConn() net.Conn { return c.Conn }
