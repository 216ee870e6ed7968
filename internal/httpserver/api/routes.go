package api

import (
	_ "embed"
	"maps"
	"net/http"
	"slices"
	"strings"
)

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
		clusterRoutes(),
		groupRoutes(),
		topicRoutes(),
		recordRoutes(),
	)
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
