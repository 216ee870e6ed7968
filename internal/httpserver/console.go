package httpserver

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/httplimit"
	"github.com/oncemq/oncemq/internal/httpserver/api"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/request"
)

// consoleTimeout limits the time from the start of a console or API request to the end of its
// response. It is above the longest long poll.
const consoleTimeout = 30 * time.Second

// ConsoleNode is what a started node gives to its Console.
type ConsoleNode struct {
	// Page serves / and /console/, and API serves /v1/. Paths reach them uncleaned, and
	// request.SessionFrom gives the caller.
	Page, API http.Handler
	// LoginOnly means that no Kafka listener admits an anonymous client, so that loopback does not
	// either. ACLs would not keep it out: one for User:* includes User:ANONYMOUS.
	LoginOnly bool
}

// Console puts the console's page and the API behind the access rules. It responds with 503 until
// Open is called, and is safe for concurrent use.
type Console struct {
	Access Access
	node   atomic.Pointer[ConsoleNode]
}

// Open starts to serve the admitted requests.
func (c *Console) Open(node ConsoleNode) { c.node.Store(&node) }

// Mount returns a handler that passes all paths but the console's and the API's to others. A path
// gets the rules of the handler that serves it, so no spelling of it can bring the weaker ones.
func (c *Console) Mount(others http.Handler, now func() time.Time) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isAPI := r.URL.Path == "/v1" || strings.HasPrefix(r.URL.Path, "/v1/")
		if !isAPI && r.URL.Path != "/" && !strings.HasPrefix(r.URL.Path, "/console/") {
			others.ServeHTTP(w, r)
			return
		}
		node := c.node.Load()
		caller, no := c.Access.admit(r, node)
		if no == nil && !httplimit.Hold(r.Context(), api.OwnerOf(caller).String()) {
			no = &refusal{http.StatusServiceUnavailable, "TOO_MANY_REQUESTS", sharedlimit.HTTPRequests.Message()}
		}
		if no != nil {
			no.write(w, isAPI)
			return
		}
		_ = http.NewResponseController(w).SetWriteDeadline(now().Add(consoleTimeout)) // else the write fails too
		r = r.WithContext(request.WithSession(r.Context(), caller))
		if isAPI {
			node.API.ServeHTTP(w, r)
		} else {
			node.Page.ServeHTTP(w, r)
		}
	})
}

// write sends the refusal as one of the API's errors, or as plain text.
func (no *refusal) write(w http.ResponseWriter, asJSON bool) {
	switch no.status {
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", `Basic realm="oncemq", charset="UTF-8"`)
	case http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", "1")
	}
	if asJSON {
		api.WriteError(w, no.status, no.code, no.text)
	} else {
		http.Error(w, no.text, no.status)
	}
}

// Access says who may use the console and the API. The zero value admits only loopback clients, as
// User:ANONYMOUS.
type Access struct {
	// Login, if set, admits every user that logs in, from anywhere. The other fields are ignored.
	Login *Login
	// AllowAnonymous admits all clients as User:ANONYMOUS.
	AllowAnonymous bool
	// Hosts are the names, besides localhost and IP addresses, under which AllowAnonymous serves.
	Hosts []string
}

// refusal is the response to a request that is not admitted. Its text has nothing from the request.
type refusal struct {
	status     int
	code, text string
}

func forbidden(text string) *refusal { return &refusal{http.StatusForbidden, "FORBIDDEN", text} }

const useFlags = "start the node with --http-auth, or with --http-allow-anonymous on a trusted network"

// checkClient applies the rules that need neither the node nor a password.
//
// Without a login the Host header matters: a web page can point its own DNS name at this node, and
// the browser then treats the node as part of that page's origin.
func (a *Access) checkClient(r *http.Request) *refusal {
	if a.Login != nil {
		return nil
	}
	host := hostOf(r)
	switch address, _ := netip.ParseAddr(host); {
	case a.AllowAnonymous:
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

// admit returns the caller of a request for the console or the API. node is nil while it starts.
func (a *Access) admit(r *http.Request, node *ConsoleNode) (*request.Session, *refusal) {
	if no := checkOrigin(r); no != nil {
		return nil, no
	}
	switch no := a.checkClient(r); {
	case no != nil:
		return nil, no
	case node == nil:
		return nil, &refusal{http.StatusServiceUnavailable, "BROKER_NOT_AVAILABLE", "this node is starting; see /readyz"}
	case a.Login != nil:
		return a.Login.caller(r)
	case !a.AllowAnonymous && node.LoginOnly:
		return nil, forbidden("all Kafka listeners require a login, so the console and the API do too: " + useFlags)
	}
	return request.NewHTTPSession(security.Anonymous, clientOf(r)), nil
}
