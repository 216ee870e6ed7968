// Package fakeregistry is a schema registry for tests. It serves the part of Confluent's REST API
// that registers and fetches schemas, and validates no schema, so a test can register a hostile one.
//
// As in that registry, a subject such as ":.eu:payments-value" is in a context, each context counts
// its own IDs, and a lookup of a subject without a context also searches the other contexts.
package fakeregistry

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// Schema is a schema in the form of the REST API.
type Schema struct {
	Type       string      `json:"schemaType,omitempty"` // PROTOBUF, JSON, or empty for Avro
	Text       string      `json:"schema"`
	References []Reference `json:"references,omitempty"`
	// RuleSet has the rules of a data contract.
	RuleSet json.RawMessage `json:"ruleSet,omitempty"`
}

// Reference names a version of a subject. Versions count from 1.
type Reference struct {
	Name    string `json:"name"`
	Subject string `json:"subject"`
	Version int    `json:"version"`
}

// version is a version of a subject, in the form of the REST API.
type version struct {
	Subject string `json:"subject,omitempty"`
	Version int    `json:"version,omitempty"`
	ID      *int32 `json:"id,omitempty"`
	GUID    string `json:"guid"`
	Schema
}

// Registry is an http.Handler that starts with the schemas of the samples. It is safe for concurrent
// use.
type Registry struct {
	// URL is its address, if it comes from Start.
	URL string

	mux       *http.ServeMux
	mu        sync.Mutex
	versions  []version // in the order of their registration
	requests  int
	intercept http.HandlerFunc
}

// New returns a registry without a listener. Use it as an http.RoundTripper.
func New() *Registry {
	r := &Registry{mux: http.NewServeMux()}
	r.mux.HandleFunc("GET /schemas/ids/{id}", r.getByID)
	r.mux.HandleFunc("GET /schemas/guids/{guid}", r.getByGUID)
	r.mux.HandleFunc("GET /schemas/types", func(w http.ResponseWriter, _ *http.Request) {
		respond(w, http.StatusOK, []string{"JSON", "PROTOBUF", "AVRO"})
	})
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
	var highest int32
	for _, v := range r.versions {
		if contextOf(v.Subject) == contextOf(subject) {
			highest = max(highest, *v.ID)
		}
	}
	r.add(subject, highest+1, s)
	return highest + 1
}

// Import is Register with a given ID, as in the registry's mode IMPORT.
func (r *Registry) Import(subject string, id int32, s Schema) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.add(subject, id, s)
}

func (r *Registry) add(subject string, id int32, s Schema) {
	g := GUID(s)
	added := version{Subject: subject, Version: 1, ID: &id, Schema: s}
	added.GUID = fmt.Sprintf("%x-%x-%x-%x-%x", g[:4], g[4:6], g[6:8], g[8:10], g[10:])
	for _, v := range r.versions {
		if v.Subject == subject {
			added.Version++
		}
	}
	r.versions = append(r.versions, added)
}

// contextOf returns the start of a subject that names its context, which is empty for the default.
func contextOf(subject string) string {
	if !strings.HasPrefix(subject, ":.") {
		return ""
	}
	return subject[:strings.Index(subject[1:], ":")+2]
}

// find returns the newest version that fits and belongs to the subject. Unless the subject has a
// context, it then tries the subject of that name in every context.
func (r *Registry) find(subject string, fits func(version) bool) (version, bool) {
	for _, inAnyContext := range []bool{false, true} {
		for _, v := range slices.Backward(r.versions) {
			if fits(v) && (v.Subject == subject || inAnyContext && v.Subject == contextOf(v.Subject)+subject) {
				return v, true
			}
		}
	}
	return version{}, false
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

// getByID prefers the context in which the parameter subject has the ID, and otherwise takes the ID
// from any subject in the context of that parameter.
func (r *Registry) getByID(w http.ResponseWriter, request *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	subject := request.URL.Query().Get("subject")
	hasID := func(v version) bool { return strconv.Itoa(int(*v.ID)) == request.PathValue("id") }

	found, ok := r.find(subject, hasID)
	if !ok {
		found, ok = r.first(func(v version) bool { return hasID(v) && contextOf(v.Subject) == contextOf(subject) })
	}
	if subject == "" {
		found.Subject, found.Version = "", 0
	}
	respondWithSchema(w, found, ok)
}

func (r *Registry) getByGUID(w http.ResponseWriter, request *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	found, ok := r.first(func(v version) bool { return v.GUID == request.PathValue("guid") })
	respondWithSchema(w, found, ok)
}

func (r *Registry) first(fits func(version) bool) (version, bool) {
	if at := slices.IndexFunc(r.versions, fits); at >= 0 {
		return r.versions[at], true
	}
	return version{}, false
}

func respondWithSchema(w http.ResponseWriter, v version, found bool) {
	if !found {
		respond(w, http.StatusNotFound, map[string]any{"error_code": 40403, "message": "Schema not found"})
		return
	}
	v.ID = nil
	respond(w, http.StatusOK, v)
}

func (r *Registry) getVersion(w http.ResponseWriter, request *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	subject, wanted := request.PathValue("subject"), request.PathValue("version")

	found, ok := r.find(subject, func(v version) bool {
		return wanted == "latest" || wanted == "-1" || wanted == strconv.Itoa(v.Version)
	})
	switch _, exists := r.find(subject, func(version) bool { return true }); {
	case ok:
		respond(w, http.StatusOK, found)
	case exists:
		respond(w, http.StatusNotFound, map[string]any{"error_code": 40402, "message": "Version not found"})
	default:
		respond(w, http.StatusNotFound, map[string]any{"error_code": 40401, "message": "Subject not found"})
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

// GUID returns the GUID of a schema, which depends only on its content.
func GUID(s Schema) [16]byte {
	sum := sha256.Sum256(fmt.Append(nil, s))
	return [16]byte(sum[:])
}

// GUIDHeader returns the value of the header __key_schema_id or __value_schema_id for a schema. For
// Protobuf, the message indexes must follow.
func GUIDHeader(s Schema) []byte {
	guid := GUID(s)
	return append([]byte{1}, guid[:]...)
}

// Frame returns a payload in the wire format. A Protobuf payload begins with its message indexes.
func Frame(id int32, payload []byte) []byte {
	return slices.Concat(binary.BigEndian.AppendUint32([]byte{0}, uint32(id)), payload)
}
