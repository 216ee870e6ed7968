// Package fakeregistry is a schema registry for tests. It serves the part of Confluent's REST API
// that registers and fetches schemas, and validates no schema, so a test can register a hostile one.
package fakeregistry

import (
	"encoding/binary"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"testing"
)

// Schema is a schema in the form of the REST API.
type Schema struct {
	Type       string      `json:"schemaType,omitempty"` // PROTOBUF, JSON, or empty for Avro
	Text       string      `json:"schema"`
	References []Reference `json:"references,omitempty"`
}

// Reference names a version of a subject. Versions count from 1.
type Reference struct {
	Name    string `json:"name"`
	Subject string `json:"subject"`
	Version int    `json:"version"`
}

// Registry is an http.Handler that starts with the schemas of the samples. It is safe for concurrent
// use.
type Registry struct {
	// URL is its address, if it comes from Start.
	URL string

	mux       *http.ServeMux
	mu        sync.Mutex
	schemas   []Schema // by ID, from 1
	subjects  map[string][]int32
	requests  int
	intercept http.HandlerFunc
}

// New returns a registry without a listener. Use it as an http.RoundTripper.
func New() *Registry {
	r := &Registry{mux: http.NewServeMux(), subjects: make(map[string][]int32)}
	r.mux.HandleFunc("GET /schemas/ids/{id}", r.getByID)
	r.mux.HandleFunc("GET /subjects/{subject}/versions/{version}", r.getVersion)
	r.mux.HandleFunc("POST /subjects/{subject}/versions", r.post)
	r.Register("sample-avro", Schema{Text: avroSchema})
	r.Register("sample-protobuf", Schema{Type: "PROTOBUF", Text: protobufSchema})
	r.Register("sample-json", Schema{Type: "JSON", Text: `{"type":"object"}`})
	return r
}

// Start returns a registry that listens on loopback until the test ends.
func Start(t testing.TB) *Registry {
	r := New()
	server := httptest.NewServer(r)
	t.Cleanup(server.Close)
	r.URL = server.URL
	return r
}

// Register adds the next version of a subject, and returns its new ID.
func (r *Registry) Register(subject string, s Schema) int32 {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.schemas = append(r.schemas, s)
	id := int32(len(r.schemas))
	r.subjects[subject] = append(r.subjects[subject], id)
	return id
}

// Intercept makes h handle all requests, until it is called with nil.
func (r *Registry) Intercept(h http.HandlerFunc) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.intercept = h
}

// Requests returns the number of requests so far.
func (r *Registry) Requests() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.requests
}

// ServeHTTP implements http.Handler.
func (r *Registry) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	r.mu.Lock()
	r.requests++
	handle := r.intercept
	r.mu.Unlock()
	if handle == nil {
		handle = r.mux.ServeHTTP
	}
	handle(w, request)
}

// RoundTrip implements http.RoundTripper without a network, so it works in virtual time.
func (r *Registry) RoundTrip(request *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	r.ServeHTTP(w, request.Clone(request.Context()))
	if err := request.Context().Err(); err != nil {
		return nil, err
	}
	return w.Result(), nil
}

func (r *Registry) getByID(w http.ResponseWriter, request *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if id, _ := strconv.Atoi(request.PathValue("id")); id >= 1 && id <= len(r.schemas) {
		respond(w, http.StatusOK, r.schemas[id-1])
	} else {
		respond(w, http.StatusNotFound, map[string]any{"error_code": 40403, "message": "Schema not found"})
	}
}

func (r *Registry) getVersion(w http.ResponseWriter, request *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	ids := r.subjects[request.PathValue("subject")]
	if version, _ := strconv.Atoi(request.PathValue("version")); version >= 1 && version <= len(ids) {
		respond(w, http.StatusOK, r.schemas[ids[version-1]-1])
	} else {
		respond(w, http.StatusNotFound, map[string]any{"error_code": 40402, "message": "Version not found"})
	}
}

func (r *Registry) post(w http.ResponseWriter, request *http.Request) {
	var s Schema
	if err := json.NewDecoder(request.Body).Decode(&s); err != nil {
		respond(w, http.StatusUnprocessableEntity, map[string]any{"error_code": 42201, "message": err.Error()})
		return
	}
	respond(w, http.StatusOK, map[string]any{"id": r.Register(request.PathValue("subject"), s)})
}

func respond(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/vnd.schemaregistry.v1+json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // the client has gone
}

// Frame returns a payload in the wire format. A Protobuf payload begins with its message indexes.
func Frame(id int32, payload []byte) []byte {
	return slices.Concat(binary.BigEndian.AppendUint32([]byte{0}, uint32(id)), payload)
}
