package clientsecurity

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/textfile"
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

const (
	// examineTimeout limits all connections of one examination.
	examineTimeout = 3 * time.Second
	// examineBytesMax limits the response to ApiVersions or SaslHandshake.
	examineBytesMax = 64 << 10
)

// examine finds out what the port at address expects, and returns how c differs from that. It
// returns nil without proof of a difference.
func (c *Config) examine(ctx context.Context, address string) *Error {
	ctx, cancel := context.WithTimeout(ctx, examineTimeout)
	defer cancel()
	own := c.layers()
	offered, err := c.askMechanisms(ctx, address)
	switch {
	case err == nil && own.SASL == nil && len(offered) > 0:
		return &Error{
			Problem: "the port requires a login with " + strings.Join(offered, " or "),
			Advice:  "set " + protocolSetting(own.TLS != nil, true) + ", sasl.mechanism and the credentials, such as sasl.username and sasl.password",
		}
	case err == nil && own.SASL != nil && len(offered) == 0:
		return c.unexpectedLogin()
	case err == nil && own.SASL != nil && !slices.Contains(offered, own.SASL.Name()):
		return &Error{Problem: "the port does not offer the mechanism " + own.SASL.Name(), Advice: "set sasl.mechanism to " + strings.Join(offered, " or ")}
	case err == nil:
		return nil
	case c.classifyTLS(err) != nil:
		return c.classifyTLS(err)
	case own.TLS != nil:
		if offered, err := (*Config)(nil).askMechanisms(ctx, address); err == nil {
			return &Error{Problem: "the port does not use TLS", Advice: "use the broker's TLS port, or set " + protocolSetting(false, len(offered) > 0)}
		}
	case speaksTLS(ctx, address):
		return &Error{
			Problem: "the port requires TLS",
			Advice:  "set security.protocol=SASL_SSL (SSL if the port takes no login), and ssl.ca.location for a private CA",
		}
	}
	return nil
}

// speaksTLS reports whether the port answers a TLS handshake, whether or not that succeeds.
func speaksTLS(ctx context.Context, address string) bool {
	conn, err := (&Config{Layers: Layers{TLS: new(tls.Config)}}).Dialer(examineTimeout)(ctx, "tcp", address)
	if err == nil {
		_ = conn.Close()
	}
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return err == nil || untrusted || remoteAlert(err) != ""
}

// askMechanisms returns the SASL mechanisms of a port, which are none if it takes no login.
func (c *Config) askMechanisms(ctx context.Context, address string) ([]string, error) {
	conn, err := c.Dialer(examineTimeout)(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	var versions kmsg.ApiVersionsResponse
	if err := exchange(conn, &kmsg.ApiVersionsRequest{}, &versions); err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(versions.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == kmsg.SASLHandshake.Int16() }) {
		return nil, kerr.ErrorForCode(versions.ErrorCode)
	}
	handshake := kmsg.SASLHandshakeResponse{Version: 1}
	if err := exchange(conn, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: SCRAMSHA512}, &handshake); err != nil {
		return nil, err
	}
	if handshake.ErrorCode == kerr.IllegalSaslState.Code {
		return nil, nil
	}
	return handshake.SupportedMechanisms, nil
}

// exchange sends a request whose response has no tagged fields in its header.
func exchange(conn net.Conn, request kmsg.Request, response kmsg.Response) error {
	const correlationID = 1
	// A broker that has rejected the client certificate may fail the write. The read gets its alert.
	_, _ = conn.Write(kmsg.NewRequestFormatter(kmsg.FormatterClientID("oncemq")).AppendRequest(nil, request, correlationID))
	var head [8]byte
	if _, err := io.ReadFull(conn, head[:]); err != nil {
		return err
	}
	size := binary.BigEndian.Uint32(head[:])
	if size < 4 || size > examineBytesMax || binary.BigEndian.Uint32(head[4:]) != correlationID {
		return fmt.Errorf("not a Kafka response: % x", head)
	}
	body := make([]byte, size-4)
	if _, err := io.ReadFull(conn, body); err != nil {
		return err
	}
	return response.ReadFrom(body)
}

// Denied reports whether err is a broker's rejection for lack of an ACL.
func Denied(err error) bool {
	return errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.GroupAuthorizationFailed) ||
		errors.Is(err, kerr.ClusterAuthorizationFailed)
}

// GrantAdvice names the `oncemq acl allow` command, with the given arguments, for the client's
// principal. Only the broker knows the principal of a token or a certificate.
func (c *Config) GrantAdvice(arguments ...string) string {
	principal := "User:NAME"
	switch own := c.layers(); {
	case own.User != "":
		principal = "User:" + own.User
	case own.SASL == nil && !own.HasCertificate():
		principal = "User:ANONYMOUS"
	}
	words := []string{textfile.ShellWord(principal)}
	for _, argument := range arguments {
		words = append(words, textfile.ShellWord(argument))
	}
	return "an administrator can grant access with `oncemq acl allow " + strings.Join(words, " ") + "`"
}

// HasCertificate reports whether connections offer a client certificate.
func (l Layers) HasCertificate() bool {
	return l.TLS != nil && (len(l.TLS.Certificates) > 0 || l.TLS.GetClientCertificate != nil)
}
