package httpserver

import (
	"errors"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Anonymous takes the place of Login on a port without one. It is safe for concurrent use.
type Anonymous struct {
	// Loopback means that the port has only loopback addresses.
	Loopback bool
	// Hosts is as in Access.
	Hosts    []string
	accounts atomic.Pointer[Accounts]
}

// Open starts to apply the ACLs of accounts.
func (a *Anonymous) Open(accounts Accounts) { a.accounts.Store(&accounts) }

// Protect returns next behind two rules. On loopback, a web page cannot reach /metrics or pprof by
// pointing its own DNS name at the node. While ACLs are enforced, pprof needs User:ANONYMOUS to be a
// super user. /metrics needs no right, because its scrapers have no way to log in.
func (a *Anonymous) Protect(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if no := a.admit(r); no != nil {
			no.write(w, false)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (a *Anonymous) admit(r *http.Request) *refusal {
	accounts := a.accounts.Load()
	switch host := strings.TrimSuffix(hostOf(r), "."); {
	case isProbe(r):
		return nil
	case a.Loopback && !isKnownHost(host, a.Hosts) && !isPrivateName(host) && !isScraper(r):
		return forbidden(unknownHost)
	case !strings.HasPrefix(r.URL.Path, "/debug/"):
		return nil
	case accounts == nil && clientOf(r).IsLoopback(): // profiles show why a start is slow
		return nil
	case accounts == nil:
		return loginRefusal(request.ErrUnconfirmed)
	}
	switch err := (*accounts).AuthorizeSuperUser(r.Context(), request.NewHTTPSession(security.Anonymous, clientOf(r)), "HTTP /debug/pprof"); {
	case errors.Is(err, request.ErrDenied):
		return forbidden("not authorized: while ACLs are enforced, pprof needs a super user; start the node with --http-auth")
	case err != nil:
		return loginRefusal(err)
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
