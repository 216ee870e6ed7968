package clientsecurity

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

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
