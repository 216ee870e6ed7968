package request

import (
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/security/oauth"
)

// DefaultListener is the name of the listener that --listen configures.
const DefaultListener = metadata.DefaultListener

// Listener says how the clients of one Kafka listener connect. It is immutable.
type Listener struct {
	Name string
	// TLS is nil for plaintext.
	TLS *tls.Config
	// SASL lists the enabled mechanisms. With any, a client must authenticate.
	SASL []string
	// Tokens is set if SASL has OAUTHBEARER.
	Tokens *oauth.Validator
	// PrincipalPrefix is put before the subjects of tokens and certificates.
	PrincipalPrefix string
	// LocalUsers are the local users whose names a token or certificate may have.
	LocalUsers []string
	// PrincipalRules map the subjects of certificates.
	PrincipalRules security.MappingRules
}

// Session is the identity of one connection. Its fields, except the last four, do not change once
// a request other than those of the login is served.
type Session struct {
	Listener *Listener
	// Principal is empty until a client of a SASL listener has authenticated.
	Principal security.Principal
	// Groups are those of the client's token.
	Groups security.Groups
	// Address is the client's IP address, without an IPv4 mapping. It is invalid if the connection
	// is not TCP.
	Address netip.Addr
	// Login is the ID of the user that has logged in on the HTTP port, and zero for other sessions.
	Login metadata.ID
	// Revoked is sasl.Identity.Revoked of the latest login. It is nil without a login, and only
	// handlers may read it.
	Revoked func(*metadata.Users) bool
	// Expiry is when the client must have re-authenticated, or zero. Only handlers may read it.
	Expiry time.Time
	// MissedTransactions means that the latest ApiVersions response lacked the transaction APIs.
	// Only handlers may use it.
	MissedTransactions bool
	// Lookup is the latest one that the transaction coordinator may rely on. Only handlers may use it.
	Lookup txn.Lookup
	// Muting is the time for which quotas have paused the connection.
	Muting *Muting
}

// NewSession returns the session of a new connection from remote.
func NewSession(l *Listener, remote net.Addr) *Session {
	s := &Session{Listener: l, Muting: new(Muting)}
	if len(l.SASL) == 0 {
		s.Principal = security.Anonymous
	}
	if tcp, ok := remote.(*net.TCPAddr); ok {
		s.Address = tcp.AddrPort().Addr().Unmap()
	}
	return s
}

// Client returns the session as ACLs see it.
func (s *Session) Client() acl.Client {
	return acl.Client{Principal: s.Principal, Address: s.Address, Groups: s.Groups}
}

// Audit records an event of a session, whose listener and address it fills in, and its principal
// unless the event names one. It does not block, and omits failures beyond AuditFailuresMax. A
// failed login also joins the recent denials.
func (e *Env) Audit(s *Session, event audit.Event) {
	if event.Principal == "" {
		event.Principal = s.Principal
	}
	if event.Kind == audit.Login && event.Result != audit.OK {
		e.RememberFailedLogin(s, event.Principal, event.Action, event.Result)
	}
	if e.Config.Audit == nil {
		return
	}
	event.Listener, event.Address = s.Listener.Name, s.Address
	if e.auditLimit.admit(e.Now(), &event) {
		e.Config.Audit(event)
	}
}

// Brokers returns the nodes that have the client's listener, each with that listener's address.
func (c *Call) Brokers() []metadata.Broker {
	all := c.Env.Node.Brokers()
	brokers := make([]metadata.Broker, 0, len(all))
	for _, b := range all {
		if b, ok := c.Session.Listener.locate(b); ok {
			brokers = append(brokers, b)
		}
	}
	return brokers
}

// LacksListener reports whether a node has registered without a listener, so that the clients of
// that listener must not be sent to it.
func (e *Env) LacksListener(node int32, l *Listener) bool {
	b, registered := e.Node.Topics().Broker(node)
	_, ok := l.locate(b)
	return registered && !ok
}

// locate returns a node with the address that the listener's clients are given, and false if the
// node has no such listener.
func (l *Listener) locate(b metadata.Broker) (metadata.Broker, bool) {
	if l.Name != HTTPListener {
		return b.At(l.Name)
	}
	b.Host, b.Port = nodeHost(b.ID), nodePort
	return b, true
}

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
