package request

import (
	"crypto/tls"
	"net"
	"net/netip"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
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
	// PrincipalPrefix is put before the subjects of tokens and certificates, so that they cannot
	// pose as local users.
	PrincipalPrefix string
}

// Session is the identity of one connection. Its fields, except Revoked and Expiry, do not change
// once a request other than those of the login is served.
type Session struct {
	Listener *Listener
	// Principal is empty until a client of a SASL listener has authenticated.
	Principal security.Principal
	// Address is the client's IP address, without an IPv4 mapping. It is invalid if the connection
	// is not TCP.
	Address netip.Addr
	// Login is the ID of the user that has logged in on the HTTP port, and zero for other sessions.
	Login metadata.ID
	// Revoked reports whether the user of the latest login is deleted. It is nil without a login,
	// and only handlers may read it.
	Revoked func(*metadata.Users) bool
	// Expiry is when the client must have re-authenticated, or zero. Only handlers may read it.
	Expiry time.Time
}

// NewSession returns the session of a new connection from remote.
func NewSession(l *Listener, remote net.Addr) *Session {
	s := &Session{Listener: l}
	if len(l.SASL) == 0 {
		s.Principal = security.Anonymous
	}
	if tcp, ok := remote.(*net.TCPAddr); ok {
		s.Address = tcp.AddrPort().Addr().Unmap()
	}
	return s
}

// Audit records an event of a session, whose listener and address it fills in, and its principal
// unless the event names one. It does not block, and omits failures beyond AuditFailuresMax.
func (e *Env) Audit(s *Session, event audit.Event) {
	if e.Config.Audit == nil {
		return
	}
	if event.Principal == "" {
		event.Principal = s.Principal
	}
	event.Listener, event.Address = s.Listener.Name, s.Address
	if e.auditLimit.admit(e.Now(), &event) {
		e.Config.Audit(event)
	}
}
