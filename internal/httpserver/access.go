package httpserver

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/secret"
)

// Reach says from where clients are admitted. A greater one includes the lesser.
type Reach int

// The reaches.
const (
	Nowhere  Reach = iota
	Loopback       // from the node's own machine, but not through a proxy
	Anywhere
)

// Access says who may use a node's HTTP port. The zero value admits clients only to the probes.
type Access struct {
	// Console is from where the console and the API admit clients without a login, as User:ANONYMOUS.
	// Metrics is the same for /metrics and pprof.
	Console, Metrics Reach
	// Login, if set, admits the clients that log in.
	Login *Login
	// MetricsToken, if set, admits its bearers to /metrics, and no client without it or a login.
	MetricsToken secret.Value

	// Hosts are the node's names, besides localhost and IP addresses.
	Hosts []string
	// LoopbackPort means that the port has only loopback addresses, which also have the names in Aliases.
	LoopbackPort bool
	Aliases      []string
}

const useFlags = "start the node with --http-auth, or with --http-allow-anonymous on a trusted network"

// checkAnonymousConsole returns nil if the console and the API admit a request without a login.
//
// Without a login the Host header matters: a web page can point its own DNS name at this node, and
// the browser then treats the node as part of that page's origin.
func (a *Access) checkAnonymousConsole(r *http.Request) *refusal {
	host := hostOf(r)
	switch address, _ := netip.ParseAddr(host); {
	case a.Console == Nowhere:
		return needsLogin
	case a.Console == Anywhere:
		if !isKnownHost(host, a.Hosts) {
			return forbidden(unknownHost)
		}
	case !clientOf(r).IsLoopback():
		return forbidden("the console and the API serve only clients on the node's own machine: " + useFlags)
	case isForwarded(r):
		return forbidden("the console and the API serve no requests through a proxy: " + useFlags)
	case host != "localhost" && !address.IsLoopback():
		return forbidden("the console and the API serve only the host name localhost and loopback addresses: " + useFlags)
	}
	return nil
}

// checkAnonymousMetrics is checkAnonymousConsole for /metrics and pprof. Scrapers know a node by many
// names, so the Host header is checked only on a port that nothing but loopback protects.
func (a *Access) checkAnonymousMetrics(r *http.Request) *refusal {
	switch host := strings.TrimSuffix(hostOf(r), "."); {
	case r.URL.Path == metricsPath && !a.MetricsToken.IsEmpty():
		return unauthenticated("/metrics needs the token of --metrics-token-file, as Authorization: Bearer")
	case a.Metrics == Nowhere, a.Metrics == Loopback && (!clientOf(r).IsLoopback() || isForwarded(r)):
		return needsLogin
	case !a.LoopbackPort && a.Metrics == Anywhere:
	case !isKnownHost(host, slices.Concat(a.Hosts, a.Aliases)) && !isPrivateName(host) && !isScraper(r):
		return forbidden(unknownHost)
	}
	return nil
}

const unknownHost = "unknown host name: use the node's IP address, or add the name to --http-hosts"

// isKnownHost reports whether host is an IP address, localhost or one of names.
func isKnownHost(host string, names []string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil || host == "localhost" || slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, host) })
}

// hostOf returns the Host header in lower case, without its port and brackets.
func hostOf(r *http.Request) string {
	host, _, err := net.SplitHostPort(r.Host)
	if err != nil {
		host = strings.TrimSuffix(strings.TrimPrefix(r.Host, "["), "]")
	}
	return strings.ToLower(host)
}

// clientOf returns the address of the TCP client. Headers never change it.
func clientOf(r *http.Request) netip.Addr {
	remote, _ := netip.ParseAddrPort(r.RemoteAddr)
	return remote.Addr().Unmap()
}

// isForwarded reports whether a proxy has announced itself. Its own client may be anywhere.
func isForwarded(r *http.Request) bool {
	for name := range r.Header {
		if name == "Forwarded" || name == "Via" || name == "X-Real-Ip" || strings.HasPrefix(name, "X-Forwarded-") {
			return true
		}
	}
	return false
}

// checkOrigin rejects what another site's page asks of a browser, except following a link. That
// page could not read a response, but could tell from its status or timing whether a topic exists.
func checkOrigin(r *http.Request) *refusal {
	if r.Method == http.MethodGet && r.Header.Get("Sec-Fetch-Dest") == "document" {
		return nil
	}
	asWrite := *r
	asWrite.Method = http.MethodPost
	if new(http.CrossOriginProtection).Check(&asWrite) != nil {
		return forbidden("cross-origin requests are not allowed")
	}
	return nil
}

// isPrivateName reports whether no public web site can have a host name, such as
// host.docker.internal or the name of a container or a Kubernetes service.
func isPrivateName(host string) bool {
	return !strings.Contains(host, ".") || slices.ContainsFunc(
		[]string{".internal", ".localhost", ".localdomain", ".local", ".lan", ".home.arpa", ".test", ".svc"},
		func(suffix string) bool { return strings.HasSuffix(host, suffix) })
}

// LoopbackAliases returns the names that the text of a hosts file gives to loopback addresses.
func LoopbackAliases(hostsFile string) (names []string) {
	for line := range strings.Lines(hostsFile) {
		line, _, _ = strings.Cut(line, "#")
		if fields := strings.Fields(line); len(fields) > 1 && net.ParseIP(fields[0]).IsLoopback() {
			names = append(names, fields[1:]...)
		}
	}
	return names
}

// isScraper reports whether a request comes from Prometheus or its like, which may know the node by
// an alias or through a tunnel. A page can imitate their headers, but cannot change its browser's
// Accept-Encoding, which offers deflate unless the request has a Range.
func isScraper(r *http.Request) bool {
	h, accept := r.Header, r.Header.Get("Accept")
	claims := h.Get("X-Prometheus-Scrape-Timeout-Seconds") != "" || strings.Contains(accept, "openmetrics") || strings.Contains(accept, "version=0.0.4")
	return claims && h["Range"] == nil && !strings.Contains(h.Get("Accept-Encoding"), "deflate")
}
