package api_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
)

// contract is openapi.yaml, with objects that reject undocumented fields. The file itself allows
// them, because later releases add fields.
type contract struct {
	doc   *openapi3.T
	paths *http.ServeMux // only matches
}

var loadContract = sync.OnceValues(func() (*contract, error) {
	doc, err := openapi3.NewLoader().LoadFromFile("openapi.yaml")
	if err != nil {
		return nil, err
	}
	if err := doc.Validate(context.Background()); err != nil {
		return nil, err
	}
	for _, schema := range doc.Components.Schemas {
		forbidOtherFields(schema)
	}
	c := &contract{doc, http.NewServeMux()}
	for path := range doc.Paths.Map() {
		c.paths.Handle(path, http.NotFoundHandler())
	}
	return c, nil
})

func forbidOtherFields(ref *openapi3.SchemaRef) {
	if ref == nil {
		return
	}
	s := ref.Value
	for _, property := range s.Properties {
		s.AdditionalProperties.Has = new(false)
		forbidOtherFields(property)
	}
	for _, alternative := range s.OneOf {
		forbidOtherFields(alternative)
	}
	forbidOtherFields(s.Items)
}

// checkResponse returns an error unless openapi.yaml allows the response.
func checkResponse(req *http.Request, r response) error {
	c, err := loadContract()
	if err != nil {
		return fmt.Errorf("load openapi.yaml: %w", err)
	}
	if r.header.Get("X-Content-Type-Options") != "nosniff" || r.header.Get("Cache-Control") != "no-store" {
		return fmt.Errorf("headers %v, want nosniff and no-store", r.header)
	}
	if (r.status == http.StatusTooManyRequests || r.status == http.StatusServiceUnavailable) && r.header.Get("Retry-After") == "" {
		return errors.New("no Retry-After")
	}
	var described *openapi3.ResponseRef
	_, path := c.paths.Handler(req)
	if item := c.doc.Paths.Value(path); item != nil && item.GetOperation(req.Method) != nil {
		described = item.GetOperation(req.Method).Responses.Status(r.status)
	}
	if r.status >= http.StatusBadRequest {
		described = cmp.Or(described, c.doc.Components.Responses["Error"])
	}
	if described == nil {
		return errors.New("undocumented status")
	}
	if len(described.Value.Content) == 0 && len(r.body) == 0 {
		return nil
	}
	kind := r.header.Get("Content-Type")
	content := described.Value.Content[kind]
	if content == nil {
		return fmt.Errorf("undocumented content type %q", kind)
	}
	if kind != "application/json" {
		return nil
	}
	var value any
	if err := json.Unmarshal(r.body, &value); err != nil {
		return err
	}
	return content.Schema.Value.VisitJSON(value, openapi3.VisitAsResponse())
}

func TestContractRejectsWhatIsNotDocumented(t *testing.T) {
	const fields = `"principal":"User:a","version":"1","cluster_id":"c"`
	header := http.Header{"X-Content-Type-Options": {"nosniff"}, "Cache-Control": {"no-store"}, "Content-Type": {"application/json"}}
	req, err := http.NewRequest(http.MethodGet, "/v1/session", nil)
	must(t, err)
	must(t, checkResponse(req, response{200, header, []byte(`{"node":1,` + fields + `}`)}))
	for name, r := range map[string]response{
		"extra field":        {200, header, []byte(`{"node":1,"extra":1,` + fields + `}`)},
		"missing field":      {200, header, []byte(`{` + fields + `}`)},
		"null":               {200, header, []byte(`{"node":null,` + fields + `}`)},
		"other status":       {201, header, []byte(`{"node":1,` + fields + `}`)},
		"nested extra field": {400, header, []byte(`{"error":{"code":"A","message":"b","extra":1}}`)},
	} {
		if checkResponse(req, r) == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

// Generators for Java and C# take an integer without a format for one of 32 bits, which cannot hold
// an offset or a timestamp.
func TestEveryIntegerHasAFormat(t *testing.T) {
	text, err := os.ReadFile("openapi.yaml")
	must(t, err)
	for line := range strings.Lines(string(text)) {
		if strings.Count(line, "type: integer") != strings.Count(line, "format: int") {
			t.Errorf("want the format int32 or int64 in: %s", strings.TrimSpace(line))
		}
	}
}
