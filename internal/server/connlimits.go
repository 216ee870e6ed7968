package server

import (
	"bytes"
	"cmp"
	"errors"
	"math"
	"net/netip"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/request"
)

// A limit in the metadata survives a restart, and only a request can remove it. If every connection
// above it were closed on accept, max.connections=0 would lock the operator out for good. So such a
// connection enters the reserve, in which an admin tool can only read and change configs and quotas,
// with the usual login and ACLs. Any other request closes it. A full reserve evicts a connection of
// its busiest address.
const (
	reserveMax      = 32
	reserveLifetime = 10 * time.Second
)

var (
	errMaxConnections   = errors.New("max.connections reached")
	errConnectionsPerIP = errors.New("max.connections.per.ip reached")
	errConnectionRate   = errors.New("connection_creation_rate exceeded")
)

// connectionLimits are the current limits for the connections of one address.
type connectionLimits struct {
	total, perIP int
	dynamic      bool // the metadata has some of them
}

// connectionLimits returns the limits for an address, which is invalid if only the total applies.
func (s *Server) connectionLimits(address netip.Addr) connectionLimits {
	var limits connectionLimits
	v := settings.Values{ConnectionsPerIP: math.MaxInt32}.With(s.Config.StaticConfig)
	v.Connections = s.Config.MaxConnections
	view := s.Node.Topics()
	for _, node := range [...]int32{metadata.AllNodes, s.Node.NodeID()} {
		v = v.With(view.Settings(node))
		for name := range view.Settings(node) {
			limits.dynamic = limits.dynamic || settings.IsConnectionLimit(name)
		}
	}
	limits.total, limits.perIP = min(v.Connections, cmp.Or(s.Config.ConnectionsCap, math.MaxInt)), v.ConnectionsPerIP
	overrides, _ := settings.ParseConnectionOverrides(v.ConnectionOverrides) // With has validated them
	if limit, ok := overrides[address]; ok {
		limits.perIP = limit
	}
	return limits
}

// limitedAddress returns the address to whose limits the connection counts. It is invalid for an HTTP
// session, whose connections the broker opens itself.
func (c *connection) limitedAddress() netip.Addr {
	if c.session.Listener.Name == request.HTTPListener {
		return netip.Addr{}
	}
	return c.session.Address.WithZone("")
}

// admission is what a connection's arrival or login leaves to do once connections.mu is released.
type admission struct {
	err     error // the reason to close the connection
	exceeds error // the limit that rejects it or sends it to the reserve
	// reached and busiest are set at max.connections. busiest is the address with the most connections.
	reached sharedlimit.Event
	busiest string

	evicted   *pendingLogin // from the pending logins or the reserve
	displaced *connection   // of the largest holder
}

// hasPlace reports whether a principal may have another connection under limit.
//
// At the limit, the largest holder gives way to a small one that has logged in. Above it nobody
// does, because an operator who has lowered the limit wants no new connections.
func (g *connections) hasPlace(claimant security.Principal, limit int) bool {
	if total := g.admitted.Total(); total != int64(limit) {
		return total < int64(limit)
	}
	_, must := g.admitted.MustGiveWay(claimant, int64(limit))
	return must && claimant != security.Anonymous
}

// takePlace counts c for a principal that hasPlace. At the limit it displaces the largest holder's
// newest connection, which is the least likely to be in use.
func (g *connections) takePlace(a *admission, c *connection, claimant security.Principal, limit int) {
	if g.admitted.Total() >= int64(limit) {
		holder, _ := g.admitted.Largest()
		a.reached = g.admitted.Eviction(sharedlimit.Connections, claimant, holder)
		a.busiest, _ = g.byAddress.Largest()
		for other := range g.open {
			if other.holder == holder && (a.displaced == nil || other.number > a.displaced.number) {
				a.displaced = other
			}
		}
		g.leavePlace(a.displaced)
	}

	c.holder = claimant
	g.admitted.Add(claimant, 1)
}

// leavePlace undoes takePlace. It is idempotent.
func (g *connections) leavePlace(c *connection) {
	if c.holder != "" {
		g.admitted.Add(c.holder, -1)
		c.holder = ""
	}
}

// reject notes that a principal has no place.
func (g *connections) reject(a *admission, claimant security.Principal) {
	a.exceeds = errMaxConnections
	a.reached = g.admitted.Rejection(sharedlimit.Connections, claimant)
	a.busiest, _ = g.byAddress.Largest()
}

// finish closes the connections that make room for c, logs a limit that c has reached, and returns
// a.err.
func (a admission) finish(c *connection) error {
	// Closing at once frees the file descriptor before the next Accept.
	if a.evicted != nil {
		a.evicted.cancel(errEvicted)
		a.evicted.conn.abort(quiet(errEvicted))
	}
	if a.displaced != nil {
		a.displaced.abort(quiet(errMaxConnections))
	}

	s := c.server
	if a.exceeds != nil {
		s.Metrics.ConnsRejected.Inc()
	}
	if a.reached != (sharedlimit.Event{}) {
		s.LogLimit(a.reached, "busiest_address", a.busiest, "remote", c.nc.RemoteAddr().String())
	} else if a.exceeds != nil {
		s.logAddressLimit(c, a.exceeds)
	}
	return a.err
}

// logAddressLimit logs a connection that exceeds a limit of its own address.
func (s *Server) logAddressLimit(c *connection, reason error) {
	if suppressed, ok := s.connLimitLog.AllowKey(s.Now(), reason); ok {
		s.Log.Warn("connections rejected: "+reason.Error(), "remote", c.nc.RemoteAddr().String(), "suppressed", suppressed)
	}
}

// runAfter runs a new connection after its delay for connection_creation_rate.
func (c *connection) runAfter(delay time.Duration) {
	if delay > 0 {
		wait(c.aborted, c.stopping, delay)
	}

	c.limitTimeInReserve()
	c.run()
	if c.reserveEnd != nil {
		c.reserveEnd.Stop()
	}
}

// limitTimeInReserve closes the connection after reserveLifetime if it has just entered the reserve.
func (c *connection) limitTimeInReserve() {
	if reason := c.exceeds; reason != nil {
		c.reserveEnd = time.AfterFunc(reserveLifetime, func() { c.abort(quiet(reason)) })
	}
}

// checkReserve returns the reason to close a connection in the reserve at the request whose head was
// just read. The client ID is no secret. It only keeps the retries of producers and consumers from
// filling the reserve.
func (c *connection) checkReserve(size int) error {
	start, err := c.in.Peek(min(size, peekBytes))
	if id, _ := c.prefix.Peek(start); err != nil || !reserveServes(kmsg.Key(c.prefix.Key), id) {
		return quiet(c.exceeds)
	}
	c.pending.spoke.Store(true)
	return nil
}

func reserveServes(key kmsg.Key, clientID []byte) bool {
	adminTool := string(clientID) == "oncemq" || bytes.HasPrefix(clientID, []byte("adminclient-"))
	switch key {
	case kmsg.ApiVersions, kmsg.SASLHandshake, kmsg.SASLAuthenticate:
		return adminTool || len(clientID) == 0 // Java's admin client logs in without its generated ID
	case kmsg.Metadata, kmsg.DescribeCluster, kmsg.DescribeConfigs, kmsg.AlterConfigs, kmsg.IncrementalAlterConfigs,
		kmsg.ListConfigResources, kmsg.DescribeClientQuotas, kmsg.AlterClientQuotas:
		return adminTool
	}
	return false
}
