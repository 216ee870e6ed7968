package httpserver

import (
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/httplimit"
	"github.com/oncemq/oncemq/internal/httpserver/api"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/request"
)

// consoleTimeout limits the time from the start of a console or API request to the end of its
// response. It is above the longest long poll.
const consoleTimeout = 30 * time.Second

const metricsPath = "/metrics"

// Gate applies Access to all routes of the HTTP port. It is safe for concurrent use.
type Gate struct {
	Access
	// Operations serves the probes, /metrics and pprof; see Handler.
	Operations http.Handler
	// NoConsole passes the paths of the console and the API to Operations too.
	NoConsole bool
	Now       func() time.Time

	node atomic.Pointer[Node]
}

// Node is what a started node gives to its Gate.
type Node struct {
	Accounts Accounts
	// Page serves / and /console/, and API serves /v1/. Paths reach them uncleaned, and
	// request.SessionFrom gives the API its caller.
	Page, API http.Handler
}

// Open starts to serve what needs the node. Until then, that gets 503.
func (g *Gate) Open(node Node) { g.node.Store(&node) }

// ServeHTTP gives a path the rules of the handler that serves it, so no spelling of the path can bring
// weaker ones.
func (g *Gate) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var no *refusal
	var asJSON bool

	switch path, node := r.URL.Path, g.node.Load(); {
	case g.NoConsole:
		no = g.serveOperations(w, r, node)
	case path == "/v1" || strings.HasPrefix(path, "/v1/"):
		no, asJSON = g.serveAPI(w, r, node), true
	case path == sessionPath || path == signOnPath:
		no, asJSON = g.serveLoginPage(w, r, node), true
	case path == "/" || strings.HasPrefix(path, "/console/"):
		no = g.servePage(w, r, node)
	default:
		no = g.serveOperations(w, r, node)
	}

	if no != nil {
		no.write(w, r, asJSON)
	}
}

// checkConsole applies the rules for the console and the API that need no credentials.
func (g *Gate) checkConsole(r *http.Request, node *Node) *refusal {
	if no := checkOrigin(r); no != nil {
		return no
	}
	if no := g.checkAnonymousConsole(r); no != nil && g.Login == nil {
		return no
	}
	if node == nil {
		return starting
	}
	return nil
}

// servePage needs no login, because the page has the login form and no data.
func (g *Gate) servePage(w http.ResponseWriter, r *http.Request, node *Node) *refusal {
	if no := g.checkConsole(r, node); no != nil {
		return no
	}

	g.extendDeadline(w)
	node.Page.ServeHTTP(w, r)
	return nil
}

// serveAPI admits every caller. The Kafka server applies the ACLs to what follows from a request.
func (g *Gate) serveAPI(w http.ResponseWriter, r *http.Request, node *Node) *refusal {
	if no := g.checkConsole(r, node); no != nil {
		return no
	}

	g.extendDeadline(w)
	caller, no := g.caller(r, node, g.checkAnonymousConsole(r))
	if no != nil {
		return no
	}
	if !httplimit.Hold(r.Context(), api.OwnerOf(caller).String()) {
		return &refusal{http.StatusServiceUnavailable, "TOO_MANY_REQUESTS", sharedlimit.HTTPRequests.Message()}
	}

	g.extendDeadline(w) // a login may have taken seconds
	node.API.ServeHTTP(w, r.WithContext(request.WithSession(r.Context(), caller)))
	return nil
}

func (g *Gate) extendDeadline(w http.ResponseWriter) {
	_ = http.NewResponseController(w).SetWriteDeadline(g.Now().Add(consoleTimeout)) // else the write fails too
}

func (g *Gate) serveOperations(w http.ResponseWriter, r *http.Request, node *Node) *refusal {
	isScrape := r.URL.Path == metricsPath && httplimit.HasToken(r, g.MetricsToken)
	if !isProbe(r) && !isScrape {
		if no := g.authorizeOperations(r, node); no != nil {
			return no
		}
	}

	g.Operations.ServeHTTP(w, r)
	return nil
}

// authorizeOperations requires DESCRIBE on the cluster for /metrics while ACLs are enforced. Every other
// path then needs a super user, so that a new route is closed by default.
func (g *Gate) authorizeOperations(r *http.Request, node *Node) *refusal {
	caller, no := g.caller(r, node, g.checkAnonymousMetrics(r))
	if no != nil {
		return no
	}

	// Only anonymous callers get here before the node knows its ACLs. Its metrics name no topic yet, and
	// profiles show why a start is slow.
	isMetrics := r.URL.Path == metricsPath
	switch {
	case node == nil && (isMetrics || caller.Address.IsLoopback()):
		return nil
	case node == nil:
		return starting
	}

	action, op, needs := "HTTP /debug/pprof", request.SuperUsersOnly, "paths other than /metrics need a super user"
	if isMetrics {
		action, op, needs = "HTTP /metrics", acl.Describe, "/metrics needs DESCRIBE on the cluster, or the token of --metrics-token-file"
	}

	ctx, cancel := loginContext(r)
	defer cancel()
	switch err := node.Accounts.AuthorizeCluster(ctx, caller, action, op); {
	case err == nil:
		return nil
	case !errors.Is(err, request.ErrDenied):
		return undecided
	case caller.Principal != security.Anonymous:
		return forbidden("not authorized: " + needs)
	case g.Login != nil:
		return unauthenticated("a login is required, because " + needs)
	}
	return forbidden("not authorized: " + needs + "; for logins, start the node with --http-auth")
}

// caller returns who sends a request. anonymous is why it is not admitted without credentials, or nil.
// node is nil while it starts.
func (g *Gate) caller(r *http.Request, node *Node, anonymous *refusal) (*request.Session, *refusal) {
	if g.Login == nil {
		return admitAnonymous(r, anonymous)
	}

	// Wrong credentials never fall back to User:ANONYMOUS, whose rights may differ in any way.
	hasCredentials := r.Header.Get("Authorization") != "" || node != nil && sessionOf(r, node.Accounts) != ""
	switch {
	case !hasCredentials && anonymous == nil:
		return admitAnonymous(r, nil)
	case !isConfidential(r):
		return nil, needsTLS(r)
	case !hasCredentials:
		return nil, needsLogin
	case node == nil:
		return nil, starting
	}
	return g.Login.caller(r, node.Accounts)
}

func admitAnonymous(r *http.Request, no *refusal) (*request.Session, *refusal) {
	if no != nil {
		return nil, no
	}
	return request.NewHTTPSession(security.Anonymous, clientOf(r)), nil
}

// isConfidential reports whether a request has come over TLS or from loopback, so that nobody else has
// seen its credentials.
func isConfidential(r *http.Request) bool { return r.TLS != nil || clientOf(r).IsLoopback() }

func needsTLS(r *http.Request) *refusal {
	const text = "this node requires a login, and takes one from another machine only over TLS: set --http-tls-cert and --http-tls-key"
	if r.URL.Path == metricsPath {
		return unauthenticated(text + ", or send the token of --metrics-token-file")
	}
	return forbidden(text)
}
