package request

import (
	"context"
	"net"
	"net/netip"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/security"
)

// HTTPListener is the listener name of the sessions of HTTP clients. No Kafka listener may have it.
const HTTPListener = "http"

// HTTP sessions reach other nodes through the peer port, so they get addresses that only carry a
// node ID. Names in the domain "invalid" never resolve (RFC 6761).
const (
	nodeHostPrefix = "node-"
	nodeHostSuffix = ".invalid"
	nodePort       = 9092
)

// NewHTTPSession returns the session of an HTTP client. If the client has logged in, the caller
// sets Login.
func NewHTTPSession(p security.Principal, address netip.Addr) *Session {
	return &Session{Listener: &Listener{Name: HTTPListener}, Principal: p, Address: address.Unmap()}
}

type sessionKey struct{}

// WithSession returns a context that carries the caller of an HTTP request.
func WithSession(ctx context.Context, s *Session) context.Context {
	return context.WithValue(ctx, sessionKey{}, s)
}

// SessionFrom returns the session that WithSession has stored, or nil.
func SessionFrom(ctx context.Context) *Session {
	s, _ := ctx.Value(sessionKey{}).(*Session)
	return s
}

func nodeHost(id int32) string { return nodeHostPrefix + strconv.Itoa(int(id)) + nodeHostSuffix }

// NodeAddress returns the synthetic HOST:PORT under which HTTP sessions see a node.
func NodeAddress(id int32) string { return net.JoinHostPort(nodeHost(id), strconv.Itoa(nodePort)) }

// ParseNodeAddress is the inverse of NodeAddress.
func ParseNodeAddress(address string) (id int32, ok bool) {
	digits, _, _ := strings.Cut(strings.TrimPrefix(address, nodeHostPrefix), nodeHostSuffix)
	n, err := strconv.ParseInt(digits, 10, 32)
	return int32(n), err == nil && n > 0 && address == NodeAddress(int32(n))
}
