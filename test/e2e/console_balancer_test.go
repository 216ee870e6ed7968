//go:build integration

package e2e

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"sync"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// balancer is a load balancer with TLS on both sides and without stickiness. Each HTTP method takes
// its own turns, so consecutive POST requests reach different nodes whatever the page loads between
// them.
type balancer struct {
	*httptest.Server

	mu        sync.Mutex
	nodes     []string // HOST:PORT
	turns     map[string]int
	exchanges []exchange
}

// exchange is a request that a node has answered.
type exchange struct {
	node, method, path, origin string
	hasCookie                  bool
	status                     int
}

// startBalancer starts a balancer, which gets its nodes from use.
func startBalancer(t *testing.T, ca *testcert.CA) *balancer {
	b := &balancer{turns: map[string]int{}}
	transport := &http.Transport{TLSClientConfig: ca.ClientConfig(), MaxIdleConnsPerHost: 8}
	t.Cleanup(transport.CloseIdleConnections)
	b.Server = startTLSServer(t, ca, &httputil.ReverseProxy{
		Transport: transport,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "https", Host: b.next(r.In.Method)})
			r.SetXForwarded()
			r.Out.Host = r.In.Host
		},
		ModifyResponse: b.record,
		ErrorHandler:   func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	})
	return b
}

func startTLSServer(t *testing.T, ca *testcert.CA, handler http.Handler) *httptest.Server {
	server := httptest.NewUnstartedServer(handler)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{ca.Server().Certificate()}}
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)
	return server
}

func (b *balancer) use(nodes []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.nodes = nodes
}

func (b *balancer) next(method string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.turns[method]++
	return b.nodes[b.turns[method]%len(b.nodes)]
}

func (b *balancer) record(response *http.Response) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := response.Request
	b.exchanges = append(b.exchanges, exchange{
		node: r.URL.Host, method: r.Method, path: r.URL.Path, origin: r.Header.Get("Origin"),
		hasCookie: len(r.Cookies()) > 0, status: response.StatusCode,
	})
	return nil
}

// take returns the matching exchanges since the previous call.
func (b *balancer) take(matches func(exchange) bool) []exchange {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := b.exchanges
	b.exchanges = nil
	return slices.DeleteFunc(all, func(e exchange) bool { return !matches(e) })
}
