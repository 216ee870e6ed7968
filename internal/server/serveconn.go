package server

import (
	"context"
	"fmt"
	"net"
	"net/netip"

	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/server/sasl"
)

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
	id, loggedIn := sasl.UserIdentity(session.Principal, session.Login)
	if loggedIn {
		if err := s.confirmUser(ctx, &id); err != nil {
			return err
		}
		c.session.Revoked, c.sasl.mechanism = id.Revoked, session.Listener.Name
		c.identity.Store(&id)
		g.watchUsers()
	}
	if err := g.start(c, s.Config.MaxConnections); err != nil {
		if err == errMaxConnections {
			s.rejectConnection(c.nc)
		}
		return err
	}
	s.Metrics.ConnsAccepted.Inc()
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
