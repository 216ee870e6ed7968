// Package api serves the HTTP API under /v1, which openapi.yaml describes.
//
// The API is a Kafka client. Its connections carry the caller's session, so ACLs, quotas and the
// audit log apply as on a Kafka listener. Package httpserver decides who may call at all, and limits
// the requests that wait.
//
// Invariants:
//
//  1. Without requests, there is no goroutine, timer or client once clientIdleTimeout has passed.
//  2. Running requests, their memory and their duration are limited. Further ones wait their turn.
//  3. A Kafka client serves one caller, and one request or batch at a time.
//  4. An unknown parameter or field is an error.
//  5. A produce request gets a status that HTTP clients retry only if that stores no record twice.
//  6. The audit log gets each read of records before the caller gets the records.
//
// To add a route, list it in routes and describe it in openapi.yaml.
package api

import (
	"cmp"
	"context"
	_ "embed"
	"maps"
	"net"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/produce"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/search"
	"github.com/oncemq/oncemq/internal/httpserver/turns"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/server/request"
)

// requestTimeout limits a request. It leaves time to write the response within the HTTP server's
// own timeout.
const requestTimeout = 25 * time.Second

// MemoryBytesDefault is the default of Config.MemoryBytes.
const MemoryBytesDefault = 256 << 20

// Node lets the API avoid work that the Kafka server would reject, and record what its
// callers read. It gives no access to any data.
type Node interface {
	// Authorize returns request.ErrDenied or request.ErrUnconfirmed unless the ACLs allow op. action
	// names the request in the audit log.
	Authorize(ctx context.Context, caller *request.Session, action string, op acl.Operation, r acl.Resource) error
	// Audit adds an event of a caller to the audit log, if there is one. It does not block.
	Audit(caller *request.Session, event audit.Event)
	produce.Node
}

// Config configures an API.
type Config struct {
	Node Node
	// Dial opens a Kafka connection with the caller's session. The address is Seed, or one from a
	// Metadata or FindCoordinator response.
	Dial func(ctx context.Context, caller *request.Session, address string) (net.Conn, error)
	// Seed is the address of this node.
	Seed string
	// Caller returns the session of an HTTP request from its context. A request without one is
	// rejected.
	Caller func(context.Context) *request.Session
	// Listeners returns this node's Kafka listeners, in a slice that the API may change.
	Listeners func() []Listener

	NodeID             int32
	ClusterID, Version string

	// MemoryBytes limits the request bodies and fetched batches of all requests together, or is 0 for
	// the default. A body or batch that exceeds its part of the limit is handled alone.
	MemoryBytes int64
	// Decompressors, if set, makes reads of large batches take turns with the rest of the broker.
	Decompressors *request.Decompressors
	// Schemas decodes keys and values, or is nil if the broker has no schema registry.
	Schemas *schemaregistry.Decoder

	Now func() time.Time
	// LogLimit, if set, logs that a request has waited in vain for its turn.
	LogLimit func(sharedlimit.Event)
}

// API is the handler of all paths under /v1/. It is safe for concurrent use.
type API struct {
	cfg       Config
	mux       func() *http.ServeMux
	clients   *pool
	source    *scan.Source
	searches  *search.Runner
	writer    *produce.Writer
	produce   *producePools
	downloads *turns.Queue[Owner]
	// retries admits one retry or skip of dead letters at a time.
	retries *turns.Queue[Owner]
	// checks admits one check of the cluster at a time.
	checks *turns.Queue[Owner]
	// largeRecords counts the bytes of consumed records that exceed a page.
	largeRecords *turns.Queue[Owner]
	// These count bytes. A call takes its turns in this order, so no two calls wait for each other.
	smallBodies, largeBodies, batches, decoding *turns.Queue[Owner]

	drainer *drainer
}

// New returns an API. It starts nothing. The caller must call Close.
func New(cfg Config) *API {
	// Fetched batches get eight sixteenths of the memory, large matches of searches one, and the five
	// queues of bytes the other seven.
	part := cmp.Or(cfg.MemoryBytes, MemoryBytesDefault) / 16
	source := scan.NewSource(cfg.NodeID, 8*part, cfg.Decompressors, cfg.Now)

	a := &API{
		cfg:          cfg,
		clients:      newPool(cfg),
		produce:      &producePools{cfg: cfg, byNode: make(map[int32]*pool)},
		source:       source,
		searches:     search.NewRunner(source, part, cfg.LogLimit),
		writer:       produce.NewWriter(cfg.Node, cfg.Now),
		downloads:    turns.New[Owner](downloadsMax).Reporting(cfg.LogLimit),
		retries:      turns.New[Owner](1).Reporting(cfg.LogLimit),
		checks:       turns.New[Owner](1).Reporting(cfg.LogLimit),
		largeRecords: turns.New[Owner](part).Reporting(cfg.LogLimit),
		smallBodies:  turns.New[Owner](part).Reporting(cfg.LogLimit),
		largeBodies:  turns.New[Owner](2 * part).Reporting(cfg.LogLimit),
		batches:      turns.New[Owner](2 * part).Reporting(cfg.LogLimit),
		decoding:     turns.New[Owner](part).Reporting(cfg.LogLimit),
	}
	a.mux = sync.OnceValue(a.newMux)
	a.drainer = newDrainer()
	return a
}

// ServeHTTP implements http.Handler.
func (a *API) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	protect(w.Header())
	if p := r.URL.EscapedPath(); p != path.Clean(p) { // the router would redirect to another resource
		notFound(w, r)
		return
	}
	a.mux().ServeHTTP(w, r)
}

// Close cancels the requests in flight and closes all Kafka clients. Later requests get 503.
func (a *API) Close() {
	a.drainer.stop()
	a.clients.close()
	a.produce.close()
}

// serve runs one request of a route.
func (a *API) serve(rt route, w http.ResponseWriter, r *http.Request) error {
	caller := a.cfg.Caller(r.Context())
	if caller == nil {
		return newError(http.StatusUnauthorized, "SASL_AUTHENTICATION_FAILED", "the request has no principal")
	}
	query, err := parseQuery(r.URL.RawQuery, rt.params)
	if err != nil {
		return err
	}

	limit, leave, err := a.drainer.enter(r.Method)
	if err != nil {
		w.Header().Set("Connection", "close") // so that a retry can reach another node
		return err
	}
	defer leave()

	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()
	defer context.AfterFunc(limit, cancel)()
	c := &call{api: a, ctx: ctx, w: w, r: r, caller: caller, query: query, status: http.StatusOK, leave: leave}
	defer c.release() // after the response, so that the limits also cover its memory

	result, err := rt.handle(c)
	leave()
	if err != nil || result == nil {
		return err
	}
	return writeJSON(w, c.status, result)
}

//go:embed openapi.yaml
var description []byte

// route is one operation of openapi.yaml.
type route struct {
	method, path string
	params       []string // the query parameters that it accepts
	// handle returns the value to send as JSON, or nil if it has written the response itself.
	handle func(*call) (any, error)
}

func routes() []route {
	return slices.Concat(
		[]route{{http.MethodGet, "/v1/openapi.yaml", nil, getDescription}},
		[]route{{http.MethodGet, "/v1/listeners", nil, listListeners}},
		withClient(clusterRoutes()),
		checklistRoutes(),
		withClient(settingsRoutes()),
		withClient(accessRoutes()),
		withClient(groupRoutes()),
		consumeRoutes(),
		withClient(transactionRoutes()),
		withClient(topicRoutes()),
		withClient(conflictRoutes()),
		recordRoutes(),
		searchRoutes(),
	)
}

// withClient makes each route wait for a Kafka client before its handler runs.
func withClient(routes []route) []route {
	for i, rt := range routes {
		routes[i].handle = func(c *call) (any, error) {
			if err := c.awaitClient(); err != nil {
				return nil, err
			}
			return rt.handle(c)
		}
	}
	return routes
}

func getDescription(c *call) (any, error) {
	c.w.Header().Set("Content-Type", "application/yaml")
	_, _ = c.w.Write(description) // the client has gone
	return nil, nil
}

// newMux returns the router. It matches methods itself, because the errors of http.ServeMux are not
// JSON.
func (a *API) newMux() *http.ServeMux {
	byPath := make(map[string]map[string]route)
	for _, rt := range routes() {
		if byPath[rt.path] == nil {
			byPath[rt.path] = make(map[string]route)
		}
		byPath[rt.path][rt.method] = rt
	}
	mux := http.NewServeMux()
	for path, byMethod := range byPath {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			rt, ok := byMethod[r.Method]
			if !ok {
				allowed := strings.Join(slices.Sorted(maps.Keys(byMethod)), ", ")
				w.Header().Set("Allow", allowed)
				WriteError(w, http.StatusMethodNotAllowed, "METHOD_NOT_ALLOWED", "the method must be one of "+allowed)
			} else if err := a.serve(rt, w, r); err != nil {
				discardBody(r)
				e := classify(err)
				WriteError(w, e.status, e.code, e.message)
			}
		})
	}
	mux.HandleFunc("/", notFound)
	return mux
}

func notFound(w http.ResponseWriter, _ *http.Request) {
	WriteError(w, http.StatusNotFound, "NOT_FOUND", "no such route; see /v1/openapi.yaml")
}
