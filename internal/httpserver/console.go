package httpserver

import (
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/httpserver/api"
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
		if no != nil {
			no.write(w, isAPI)
			return
		}
		countAsConsole(r.Context())
		_ = http.NewResponseController(w).SetWriteDeadline(now().Add(consoleTimeout)) // else the write fails too
		if r = r.WithContext(request.WithSession(r.Context(), caller)); isAPI {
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
