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
	"github.com/oncemq/oncemq/internal/cluster/metadata"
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

// rejectConnection counts and logs a connection that exceeds a limit.
func (s *Server) rejectConnection(c *connection, reason error) {
	s.Metrics.ConnsRejected.Inc()
	if suppressed, ok := s.connLimitLog.AllowKey(s.Now(), reason); ok {
		s.Log.Warn("connections rejected: "+reason.Error(), "max_connections", s.connectionLimits(netip.Addr{}).total,
			"remote", c.nc.RemoteAddr().String(), "suppressed", suppressed)
	}
}

// runAfter runs a new connection after its delay for connection_creation_rate.
func (c *connection) runAfter(delay time.Duration) {
	if delay > 0 {
		wait(c.aborted, c.stopping, delay)
	}
	if c.exceeds != nil {
		defer time.AfterFunc(reserveLifetime, func() { c.abort(quiet(c.exceeds)) }).Stop()
	}
	c.run()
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
