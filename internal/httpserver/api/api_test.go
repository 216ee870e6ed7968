package api_test

import (
	"bytes"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"github.com/oncemq/oncemq/internal/httpserver/api"
)

func TestRoutesAreThoseOfTheDescription(t *testing.T) {
	c, err := loadContract()
	must(t, err)
	served := api.Routes()
	for path, item := range c.doc.Paths.Map() {
		for method, operation := range item.Operations() {
			var described []string
			for _, p := range slices.Concat(item.Parameters, operation.Parameters) {
				if p.Value.In == openapi3.ParameterInQuery {
					described = append(described, p.Value.Name)
				}
			}
			name := method + " " + path
			params, ok := served[name]
			slices.Sort(params)
			if slices.Sort(described); !ok {
				t.Errorf("%s is described, but not served", name)
			} else if !slices.Equal(params, described) {
				t.Errorf("%s accepts the parameters %v, but its description has %v", name, params, described)
			}
			delete(served, name)
		}
	}
	for name := range served {
		t.Errorf("%s is served, but not described", name)
	}
}

func TestDescriptionIsServed(t *testing.T) {
	want, err := os.ReadFile("openapi.yaml")
	must(t, err)
	if r := shared(t).do(t, "GET", "/v1/openapi.yaml", ""); r.status != 200 || !bytes.Equal(r.body, want) {
		t.Errorf("status %d with %d bytes, want the file's %d", r.status, len(r.body), len(want))
	}
}

func TestInvalidRequestsAreRejected(t *testing.T) {
	c := shared(t)
	for _, path := range []string{"/v1/nothing", "/v1/groups/a/b", "/v1/groups/../session", "/v1//session", "/v1/groups/"} {
		c.do(t, "GET", path, "").wantError(t, 404, "NOT_FOUND")
	}
	r := c.do(t, "GET", "/v1/groups/g/reset", "")
	if r.wantError(t, 405, "METHOD_NOT_ALLOWED"); r.header.Get("Allow") != "POST" {
		t.Errorf("Allow = %q, want POST", r.header.Get("Allow"))
	}
	for path, want := range map[string]string{
		"/v1/session?limit=1":           `unknown parameter "limit"`,
		"/v1/groups?limit=1&limit=2":    "more than once",
		"/v1/groups?limit=0":            "from 1 to 20000",
		"/v1/cluster?limit=1001":        "from 1 to 1000",
		"/v1/groups?limit=":             "from 1 to 20000",
		"/v1/cluster?offset=-1":         "for offset",
		"/v1/groups?offset=1e3":         "for offset",
		"/v1/groups?search=%zz":         "invalid query",
		"/v1/groups/g?member_offset=-1": "for member_offset",
		"/v1/groups/g?group=h":          "needs -",
	} {
		if got := c.do(t, "GET", path, "").wantError(t, 400, "INVALID_REQUEST"); !strings.Contains(got, want) {
			t.Errorf("%s: message %q, want %q in it", path, got, want)
		}
	}
	const reset = "/v1/groups/g/reset"
	for body, want := range map[string]string{
		`null`:                        "must be a JSON object",
		`{"topic":`:                   "invalid body",
		`{"topic":"t"} {}`:            "data after",
		`{"topic":"t","dry_run":1}`:   `unknown field "dry_run"`,
		`{"topic":"t","execute":"1"}`: "execute cannot be a JSON string",
	} {
		if got := c.do(t, "POST", reset, body).wantError(t, 400, "INVALID_REQUEST"); !strings.Contains(got, want) {
			t.Errorf("%s: message %q, want %q in it", body, got, want)
		}
	}
	if got := c.do(t, "POST", reset, `{"`+strings.Repeat("x", 100_000)+`":1}`).wantError(t, 400, "INVALID_REQUEST"); len(got) > 10_000 {
		t.Errorf("the message has %d bytes", len(got))
	}
	c.do(t, "POST", reset, "{}", "Content-Type", "text/plain").wantError(t, 415, "UNSUPPORTED_MEDIA_TYPE")
	c.do(t, "POST", reset, strings.Repeat(" ", 4<<20+1)).wantError(t, 413, "MESSAGE_TOO_LARGE")
}
