package schemaregistry

import (
	"encoding/json"
	"io"
	"net/http"
	"path"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

var schemaURL = regexp.MustCompile(`^http://registry\.invalid/base/(schemas/types|schemas/ids/1\?subject=t-value|subjects/[^/?#]+/versions/(latest|-?\d+)\?deleted=true)$`)

// scriptedRegistry is a transport that responds with each body in turn, and then repeats the last.
type scriptedRegistry struct {
	t        *testing.T
	status   int
	bodies   []string
	requests int
}

func (s *scriptedRegistry) RoundTrip(r *http.Request) (*http.Response, error) {
	if escaped := r.URL.EscapedPath(); !schemaURL.MatchString(r.URL.String()) || path.Clean(escaped) != escaped {
		s.t.Errorf("requested %s, which is not a schema of the registry", r.URL)
	}

	body := s.bodies[min(s.requests, len(s.bodies)-1)]
	s.requests++
	return &http.Response{
		StatusCode: s.status,
		Header:     http.Header{"Location": {"http://elsewhere.invalid/"}},
		Body:       io.NopCloser(strings.NewReader(body)),
	}, nil
}

// Whatever a registry responds, a lookup sends a limited number of requests, all to that registry.
// The result is valid JSON or an error, which does not quote the body of a failed request.
func FuzzRegistryResponses(f *testing.F) {
	const references = `"references":[{"name":"a.proto","subject":"a/b","version":1}]`
	f.Add(uint16(200), `{"schema":"\"long\""}`, []byte{2})
	f.Add(uint16(200), `{"schemaType":"JSON","schema":"{}"}`, []byte(`{"a": 1}`))
	f.Add(uint16(200), `{"schema":"\"A\"",`+references+`}`, []byte{0})
	f.Add(uint16(200), `{"schema":"[\"null\",\"A\"]",`+references+"}\n"+
		`{"schema":"{\"type\":\"enum\",\"name\":\"A\",\"symbols\":[\"X\"]}"}`, []byte{2, 0})
	f.Add(uint16(200), `{"schemaType":"PROTOBUF","schema":"syntax='proto3'; import 'a.proto'; message B { A a = 1; }",`+references+"}\n"+
		`{"schema":"syntax='proto3'; message A { int32 n = 1; }"}`, []byte{0, 10, 2, 8, 1})
	for _, status := range []uint16{302, 401, 404, 500, 503} {
		f.Add(status, `{"error_code":40403,"message":"hunter2"}`, []byte{})
	}

	f.Fuzz(func(t *testing.T, status uint16, bodies string, payload []byte) {
		registry := &scriptedRegistry{t: t, status: int(status), bodies: strings.Split(bodies, "\n")}
		d, err := New(Config{URL: "http://u:hunter2@registry.invalid/base", Transport: registry})
		if err != nil {
			t.Fatal(err)
		}
		defer d.Close()

		got, err := d.Decode(t.Context(), valueOf(append([]byte{0, 0, 0, 0, 1}, payload...)))
		switch {
		case registry.requests > 1+referencesMax:
			t.Errorf("one lookup sent %d requests", registry.requests)
		case err == nil:
			if status != http.StatusOK || !json.Valid(got.JSON) || !utf8.Valid(got.JSON) {
				t.Errorf("status %d gave the result %.200q", status, got.JSON)
			}
		case status != http.StatusOK && strings.Contains(err.Error(), "hunter2"):
			t.Errorf("the error has the password: %v", err)
		}
	})
}
