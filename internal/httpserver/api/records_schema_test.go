package api_test

import (
	"bytes"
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
