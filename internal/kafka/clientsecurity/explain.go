package clientsecurity

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/twmb/franz-go/pkg/kerr"
)

// Error is a failure to connect that lasts until the client's or the broker's configuration changes.
type Error struct {
	Problem string
	Advice  string // in terms of properties
	cause   error  // may be nil
}

// Error states the problem and the advice.
func (e *Error) Error() string { return e.Problem + "; " + e.Advice }

// Unwrap returns the broker's Kafka error, if any.
func (e *Error) Unwrap() error { return e.cause }

// Explain returns why a request to the broker at address failed with err, or nil unless the cause is
// certainly the security configuration. A broker closes a connection that lacks TLS or a login
// without a word, so Explain may examine the port, for at most examineTimeout.
func (c *Config) Explain(ctx context.Context, address string, err error) *Error {
	if NeedsExamination(err) {
		if e := c.examine(ctx, address); e != nil {
			return e.withCause(err)
		}
	}
	return c.Classify(err)
}

// NeedsExamination reports whether err is what a client sees if it disagrees with a port about TLS
// or SASL. Most such errors can also come from a broker that restarts.
func NeedsExamination(err error) bool {
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	return notTLS || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) ||
		errors.Is(err, syscall.EPIPE) || errors.Is(err, kerr.UnsupportedSaslMechanism) || errors.Is(err, kerr.IllegalSaslState) ||
		err != nil && strings.Contains(err.Error(), "tls alert") // franz-go has no error type for this
}

// Classify is Explain for the errors that need no examination of the port.
func (c *Config) Classify(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok || err == nil {
		return e
	}
	e := c.classifyTLS(err)
	if e == nil && c.layers().SASL != nil {
		e = c.classifyLogin(err)
	}
	return e.withCause(err)
}

// withCause keeps the Kafka error of err. A network error would make franz-go retry.
func (e *Error) withCause(err error) *Error {
	if kafkaErr, ok := errors.AsType[*kerr.Error](err); ok && e != nil {
		e.cause = kafkaErr
	}
	return e
}

func (c *Config) classifyLogin(err error) *Error {
	mechanism := c.SASL.Name()
	switch {
	case errors.Is(err, kerr.UnsupportedSaslMechanism):
		return &Error{Problem: "the port does not offer the mechanism " + mechanism, Advice: "change sasl.mechanism"}
	case errors.Is(err, kerr.IllegalSaslState):
		return c.unexpectedLogin()
	case !errors.Is(err, kerr.SaslAuthenticationFailed) && !strings.Contains(err.Error(), "OAUTHBEARER authentication failed"):
		return nil
	case mechanism == OAuthBearer:
		return &Error{Problem: "the broker rejected the OAuth token", Advice: "check the token's expiry, issuer and audience; the broker's log has the reason"}
	}
	advice := "check the user name and the password, and that the user has a credential for this mechanism"
	if c.quotedPassword {
		advice = "sasl.password is in quotes, which are sent as part of the password"
	}
	return &Error{Problem: fmt.Sprintf("login as %q with %s failed", c.User, mechanism), Advice: advice}
}

func (c *Config) unexpectedLogin() *Error {
	return &Error{Problem: "the port takes no login", Advice: "use the broker's SASL port, or set " + protocolSetting(c.layers().TLS != nil, false)}
}

func (c *Config) classifyTLS(err error) *Error {
	if wrongHost, ok := errors.AsType[x509.HostnameError](err); ok {
		return explainWrongHost(wrongHost)
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return &Error{Problem: "the broker's certificate is signed by an unknown CA", Advice: "set ssl.ca.location to the certificate of the cluster's CA"}
	}
	if untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return &Error{
			Problem: "the broker's certificate is invalid: " + strings.TrimPrefix(untrusted.Err.Error(), "x509: "),
			Advice:  "check ssl.ca.location and this machine's clock, or renew the certificate",
		}
	}
	switch alert := remoteAlert(err); {
	case alert == "" || alert == "internal error" || c.layers().TLS == nil:
		return nil
	case alert == "protocol version not supported":
		return &Error{Problem: "the broker supports none of the client's TLS versions", Advice: "check ssl.enabled.protocols"}
	case !c.HasCertificate():
		return &Error{Problem: "the broker requires a client certificate (" + alert + ")", Advice: "set ssl.certificate.location and ssl.key.location"}
	default:
		return &Error{Problem: "the broker rejected the client certificate (" + alert + ")", Advice: "check that it is valid and signed by a CA that the broker trusts"}
	}
}

func explainWrongHost(err x509.HostnameError) *Error {
	names := slices.Clone(err.Certificate.DNSNames)
	for _, ip := range err.Certificate.IPAddresses {
		names = append(names, ip.String())
	}
	reissue := fmt.Sprintf("issue a certificate with %s in its subjectAltName", err.Host)
	if len(names) == 0 { // as in the certificates that nodes derive from the cluster secret
		return &Error{Problem: "the port's certificate names no host", Advice: "use the Kafka port if this is the peer port, or else " + reissue}
	}
	return &Error{
		Problem: fmt.Sprintf("the broker's certificate is valid for %.200s, not %s", strings.Join(names, ", "), err.Host),
		Advice:  "connect by one of its names, or " + reissue,
	}
}

// remoteAlert returns the text of the TLS alert that the peer sent, or "". Package tls does not
// export its type.
func remoteAlert(err error) string {
	for {
		op, ok := errors.AsType[*net.OpError](err)
		if !ok {
			return ""
		}
		if err = op.Err; op.Op == "remote error" {
			return strings.TrimPrefix(err.Error(), "tls: ")
		}
	}
}

func protocolSetting(useTLS, useSASL bool) string {
	return protocolKey + "=" + string(ProtocolWith(useTLS, useSASL))
}
