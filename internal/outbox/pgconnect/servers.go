package pgconnect

import (
	"context"
	"crypto/tls"
	"math/rand/v2" //nolint:depguard // only spreads connections over servers, at the user's request
	"net/netip"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// server is one place to connect to.
type server struct {
	host string // a name, an address or the directory of a socket
	port uint16
	name string // the host as the user has named it, which host may have replaced with an address
	// transports are tried in order, and nil means no TLS. They keep the name that the certificate
	// must have when host becomes an address.
	transports []*tls.Config
}

func (s server) String() string {
	_, address := pgconn.NetworkAddress(s.host, s.port)
	return address
}

func (s server) isSocket() bool { return strings.HasPrefix(s.host, "/") }

// isLocal reports whether connections to s stay on this machine. It trusts no name but localhost,
// because whoever can answer a lookup could otherwise turn off verification.
func (s server) isLocal() bool {
	address, _ := netip.ParseAddr(s.host)
	return s.isSocket() || address.IsLoopback() || strings.EqualFold(strings.TrimSuffix(s.host, "."), "localhost")
}

// listServers returns the hosts of config, each replaced by its entry in the list hostaddr.
func listServers(config *pgconn.Config, hostaddr string) ([]server, error) {
	// With sslmode=allow or prefer, pgx lists a host twice: with TLS and without.
	servers := []server{{host: config.Host, port: config.Port, name: config.Host, transports: []*tls.Config{config.TLSConfig}}}
	for _, next := range config.Fallbacks {
		last := &servers[len(servers)-1]
		isOtherTransport := len(last.transports) == 1 && (last.transports[0] == nil) != (next.TLSConfig == nil)
		if isOtherTransport && last.host == next.Host {
			last.transports = append(last.transports, next.TLSConfig)
			continue
		}
		servers = append(servers, server{host: next.Host, port: next.Port, name: next.Host, transports: []*tls.Config{next.TLSConfig}})
	}
	if hostaddr == "" {
		return servers, nil
	}

	addresses := strings.Split(hostaddr, ",")
	if len(addresses) != len(servers) {
		return nil, parameterError("hostaddr", "must have one entry for each host")
	}
	for i, address := range addresses {
		if address == "" {
			continue
		}
		if _, err := netip.ParseAddr(address); err != nil {
			return nil, parameterError("hostaddr", "must consist of IP addresses")
		}
		if servers[i].isSocket() { // pgx has dropped the settings for TLS
			return nil, parameterError("hostaddr", "does not go with a host that is empty or a directory")
		}
		servers[i].host = address
	}
	return servers, nil
}

// resolve replaces each name that has several addresses with those. The other names stay, so that
// pgx's errors show them.
func resolve(ctx context.Context, lookup pgconn.LookupFunc, servers []server) (resolved []server) {
	for _, s := range servers {
		hosts := []string{s.host}
		if !s.isSocket() {
			if addresses, _ := lookup(ctx, s.host); len(addresses) > 1 {
				hosts = addresses
			}
		}
		for _, host := range hosts {
			resolved = append(resolved, server{host: host, port: s.port, name: s.name, transports: s.transports})
		}
	}
	return resolved
}

func shuffle(servers []server) {
	rand.Shuffle(len(servers), func(i, j int) { servers[i], servers[j] = servers[j], servers[i] })
}

// direct makes config try only these servers.
func direct(config *pgconn.Config, servers ...server) {
	var attempts []*pgconn.FallbackConfig
	for _, s := range servers {
		for _, transport := range s.transports {
			attempts = append(attempts, &pgconn.FallbackConfig{Host: s.host, Port: s.port, TLSConfig: transport})
		}
	}

	config.Host = attempts[0].Host
	config.Port = attempts[0].Port
	config.TLSConfig = attempts[0].TLSConfig
	config.Fallbacks = attempts[1:]
}
