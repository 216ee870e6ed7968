package api_test

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/httpserver/recordio/render"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

// withRegistry returns an API on the shared nodes that has a schema registry of its own.
func withRegistry(t *testing.T) (*cluster, *fakeregistry.Registry) {
	registry := fakeregistry.New()
	schemas, err := schemaregistry.New(schemaregistry.Config{URL: "http://registry.invalid", Transport: registry})
	must(t, err)
	t.Cleanup(schemas.Close)
	return newSearchAPI(t, schemas).cluster, registry
}

func describeDecoded(d *render.Decoded) string {
	switch {
	case d == nil:
		return "absent"
	case d.Error != nil:
		return fmt.Sprint(d.SchemaID, " error")
	}
	return fmt.Sprintf("%d %s %s", d.SchemaID, *d.Format, d.JSON)
}

func TestRecordsAreDecodedInPreviewsDownloadsAndGroups(t *testing.T) {
	t.Parallel()
	c, _ := withRegistry(t)
	s := c.newScript(t, "decoded", [][]int32{{2}})
	payment := fakeregistry.Payment{ID: "p", Customer: 1<<53 + 1, Note: "<b>"}
	c.sendBatches(t, s.topic, []*kgo.Record{
		{Key: payment.JSON(), Value: payment.Avro()}, {Value: payment.Protobuf()}, {Value: []byte("plain")}, {},
		{Value: payment.Avro()[:8]}, {Value: fakeregistry.Frame(fakeregistry.UnknownID, nil)},
	})
	text := payment.Decoded()
	want := []string{"3 json " + text + ", 1 avro " + text, "absent, 2 protobuf " + text, "absent, absent", "absent, absent", "absent, 1 error", "absent, 999999 error"}
	for route, records := range map[string][]render.Preview{"topic": c.readAll(t, s.topic, 100), "group": s.read("decode=true").Records} {
		var got []string
		for _, r := range records {
			got = append(got, describeDecoded(r.DecodedKey)+", "+describeDecoded(r.DecodedValue))
		}
		if !slices.Equal(got, want) || !bytes.Equal(records[0].Value, payment.Avro()) {
			t.Errorf("%s: %q, want %q and the stored bytes", route, got, want)
		}
	}
	if got := s.read("").Records[0]; got.DecodedValue != nil {
		t.Error("a group's record was decoded without the parameter")
	}
	c, _ = withRegistry(t) // a download must wait for its schema
	for offset, status := range []int{200, 200, 422, 204, 422, 422, 404} {
		got := c.do(t, "GET", fmt.Sprintf("/v1/topics/decoded/partitions/0/records/%d/value?decode=true", offset), "")
		if got.want(t, status, nil); status == 200 && string(got.body) != text {
			t.Errorf("offset %d: %s, want %s", offset, got.body, text)
		}
	}
	for api, has := range map[*cluster]bool{c: true, shared(t): false} {
		if got := api.do(t, "GET", "/v1/session", ""); !strings.Contains(string(got.body), fmt.Sprint(`"schema_registry":`, has)) {
			t.Errorf("session %s, want schema_registry %v", got.body, has)
		}
	}
	if got := shared(t).readAll(t, s.topic, 100)[0]; got.DecodedValue != nil {
		t.Errorf("decoded without a registry: %+v", got.DecodedValue)
	}
}

// Each item of the schema takes 4 bytes, and 1 KB as JSON.
func TestDecodedTextCountsTowardAPage(t *testing.T) {
	t.Parallel()
	c, registry := withRegistry(t)
	id := registry.Register("wide", fakeregistry.Schema{
		Text: `{"type":"array","items":{"type":"record","name":"R","fields":[{"name":"` + strings.Repeat("n", 1000) + `","type":{"type":"fixed","name":"F","size":4}}]}}`,
	})
	items := func(n int64) []byte { // and the zero that ends an array
		return fakeregistry.Frame(id, append(binary.AppendVarint(nil, n), make([]byte, 4*n+1)...))
	}
	small, large := items(10), items(1100)
	s := c.newScript(t, "expanded", [][]int32{{1}})
	s.produce(0, append(slices.Repeat([]string{string(small)}, 140), string(large), string(small))...)

	if page := c.readPage(t, s.topic, "limit=1000"); len(page.Records) > 128 || !page.More || !page.Records[0].DecodedValue.Truncated || page.Records[0].Truncated {
		t.Errorf("%d previews of 8 KiB, more = %v, the first: %.200s", len(page.Records), page.More, asJSON(t, page.Records[0]))
	}
	previews := c.readAll(t, s.topic, 1000)
	var consumed []render.Preview
	pages := s.drain("limit=1000&decode=true")
	for _, page := range pages {
		consumed = append(consumed, page.Records...)
	}
	for _, records := range [][]render.Preview{previews, consumed} {
		if len(records) != 142 || records[141].Offset != 141 {
			t.Fatalf("%d records, want each of 142 once", len(records))
		}
	}
	whole := c.do(t, "GET", "/v1/topics/expanded/partitions/0/records/140/value?decode=true", "").body
	if len(pages) != 4 || len(whole) < 1<<20 || !json.Valid(whole) || !bytes.Equal(consumed[140].DecodedValue.JSON, whole) {
		t.Errorf("%d pages, and %d and %d bytes for the large record", len(pages), len(whole), len(consumed[140].DecodedValue.JSON))
	}
}

func TestFailedRegistryStopsOnlyWhatMustBeDecoded(t *testing.T) {
	t.Parallel()
	c, registry := withRegistry(t)
	registry.Intercept(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	s := c.newScript(t, "undecoded", [][]int32{{1}})
	s.produce(0, "plain", string(fakeregistry.Payment{}.Avro()), "plain")
	if got := c.readAll(t, s.topic, 100); len(got) != 3 || describeDecoded(got[1].DecodedValue) != "1 error" {
		t.Errorf("previews %s, want three, and an error for the second", asJSON(t, got))
	}
	s.commit(s.want("decode=true", "plain", "0:null>1"))
	for _, path := range []string{"/v1/groups/undecoded/records?topic=undecoded&", "/v1/topics/undecoded/partitions/0/records/1/value?"} {
		c.do(t, "GET", path+"decode=true", "").wantError(t, 503, "SCHEMA_REGISTRY_UNAVAILABLE")
	}
	if got := s.read(""); len(got.Records) != 2 {
		t.Errorf("%d records without decode, want 2", len(got.Records))
	}
}
