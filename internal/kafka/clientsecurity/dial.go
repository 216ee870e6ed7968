package clientsecurity

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// DialTimeout is the limit for a connection and its TLS handshake in Options.
const DialTimeout = 10 * time.Second

// DialFunc opens a connection, like net.Dialer.DialContext.
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// Options returns what a franz-go client needs to connect securely. A later kgo.Dialer replaces the
// TLS layer, so it must build on Dialer or Secure.
func (c *Config) Options() []kgo.Opt {
	options := []kgo.Opt{kgo.Dialer(c.Dialer(DialTimeout))}
	if mechanism := c.layers().SASL; mechanism != nil {
		options = append(options, kgo.SASL(mechanism))
	}
	return options
}

// Dialer returns a function that connects and completes the TLS handshake within timeout. It does
// not log in.
func (c *Config) Dialer(timeout time.Duration) DialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		if c != nil {
			address = cmp.Or(c.redirects[address], address)
		}
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return c.Secure(ctx, conn, address)
	}
}

// Redirect returns a copy of c whose Dialer connects to the address to in place of from.
func (c *Config) Redirect(from, to string) *Config {
	redirected := *cmp.Or(c, new(Config))
	redirected.redirects = map[string]string{from: to}
	return &redirected
}

// Secure adds the TLS layer, if there is one, to a connection to the broker at address, and
// applies EarlyCloseAsDialError. After an error, which is a *net.OpError, conn is closed.
func (c *Config) Secure(ctx context.Context, conn net.Conn, address string) (net.Conn, error) {
	config := c.layers().TLS
	if config == nil {
		return EarlyCloseAsDialError(conn), nil
	}
	if config = config.Clone(); config.ServerName == "" {
		config.ServerName, _, _ = net.SplitHostPort(address)
	}
	secured := tls.Client(conn, config)
	if err := secured.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		// After a dial error franz-go tries another broker, and keeps the buffered records.
		return nil, &net.OpError{Op: "dial", Net: "tls", Addr: conn.RemoteAddr(), Err: err}
	}
	return EarlyCloseAsDialError(secured), nil
}
