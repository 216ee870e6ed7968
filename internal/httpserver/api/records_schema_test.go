package api_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/httpserver/recordio/render"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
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

func TestRawKeysAreNeverDecoded(t *testing.T) {
	t.Parallel()
	c, registry := withRegistry(t)
	s := c.newScript(t, "raw-keys", [][]int32{{2}}, "dedup.by=key", "dedup.conflict=dead-letter")
	text := int64(registry.Register("text", fakeregistry.Schema{Text: `"string"`}))
	payment := fakeregistry.Payment{ID: "p"}

	// These longs name a schema that they do not fit, one that they fit, and one that does not exist.
	var records []*kgo.Record
	for _, key := range []int64{1<<24 + 1, text<<24 | 0x046162, 1 << 40} {
		records = append(records, &kgo.Record{Key: binary.BigEndian.AppendUint64(nil, uint64(key)), Value: payment.Avro()})
	}
	c.sendBatches(t, s.topic, append(records, &kgo.Record{Key: records[0].Key, Value: payment.Protobuf()}))

	const path = "/v1/topics/raw-keys/"
	var conflicts adminapi.ConflictPage
	c.do(t, "GET", path+"conflicts", "").want(t, 200, &conflicts)
	conflict := fmt.Sprint(path, "conflicts/", conflicts.Conflicts[0].Position)
	for _, route := range []string{
		path + "records?", path + "search?field=id=p&", path + "search/download?field=id=p&",
		conflict + "?", "/v1/groups/raw-keys/records?topic=raw-keys&decode=true&",
	} {
		for query, decodes := range map[string]bool{"raw_keys=false": true, "raw_keys=true": false} {
			got := c.do(t, "GET", route+query, "")
			if bytes.Contains(got.body, []byte("decoded_key")) != decodes || !bytes.Contains(got.body, []byte("decoded_value")) {
				t.Errorf("%s%s: status %d with %.500s", route, query, got.status, got.body)
			}
		}
		c.do(t, "GET", route+"raw_keys=maybe", "").wantError(t, 400, "INVALID_REQUEST")
	}

	for _, condition := range []string{"text=absent", "key=absent"} {
		c.wantMatches(t, s.topic, condition, "", "", "raw_keys=true", "raw_keys=true")
		c.wantMatches(t, s.topic, condition+"&raw_keys=true", "", "")
	}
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

// Each record is a payment of 400. None may be missed in silence, and none may block a read.
func TestEveryReaderDecodesOrReportsEachRecord(t *testing.T) {
	t.Parallel()
	const topic = "framings"
	backend := fakeregistry.New()
	refund := fakeregistry.Schema{Text: `{"type":"record","name":"Refund","fields":[{"name":"amount","type":"int"}]}`}
	backend.Import(":.eu:"+topic+"-value", fakeregistry.AvroID, refund)
	backend.Import("imported", 0, refund)
	c, registry := withRegistry(t)
	registry.Intercept(func(w http.ResponseWriter, r *http.Request) {
		if status, _ := strconv.Atoi(strings.TrimPrefix(r.URL.Path, "/schemas/ids/")); status > 400 {
			w.WriteHeader(status)
			return
		}
		backend.ServeHTTP(w, r)
	})

	payload := binary.AppendVarint(nil, 400)
	globalID := []kgo.RecordHeader{{Key: "apicurio.value.globalId", Value: binary.BigEndian.AppendUint64(nil, 1)}}
	s := c.newScript(t, topic, [][]int32{{1}})
	c.sendBatches(t, topic, []*kgo.Record{
		{Value: fakeregistry.Frame(403, payload)},
		{Value: fakeregistry.Frame(404, payload)},
		{Value: fakeregistry.Frame(500, payload)},
		{Value: slices.Concat(make([]byte, 4), fakeregistry.Frame(1, payload))},
		{Value: payload, Headers: globalID},
		{Value: fakeregistry.Frame(fakeregistry.AvroID, payload)},
		{Value: fakeregistry.Frame(0, payload)},
		{Value: payload, Headers: []kgo.RecordHeader{{Key: "__value_schema_id", Value: fakeregistry.GUIDHeader(refund)}}},
	})
	const failing, decoded = 5, `{"amount":400}`

	found := c.searchUntil(t, topic, "field=amount>=400", "", untilEnd)
	if len(found.Records) != 3 || found.Unexamined != failing {
		t.Errorf("search: %s, want 3 matches and %d unexamined", asJSON(t, found), failing)
	}
	lines := string(c.do(t, "GET", "/v1/topics/"+topic+"/search/download?field=amount>=400", "").body)
	if strings.Count(lines, `"json":`+decoded) != 3 || !strings.Contains(lines, `"schema_guid":"`) || !strings.Contains(lines, `{"unexamined":5,`) {
		t.Errorf("download = %s", lines)
	}
	if found := shared(t).searchUntil(t, topic, "field=amount=400", "", untilEnd); found.Unexamined != 8 {
		t.Errorf("without a registry: %s, want all unexamined", asJSON(t, found))
	}

	for route, records := range map[string][]render.Preview{"topic": c.readAll(t, topic, 100), "group": s.read("decode=true").Records} {
		if len(records) != 8 || records[7].DecodedValue == nil || records[7].DecodedValue.SchemaGUID == "" {
			t.Fatalf("%s: %s, want all records, and a GUID in the last", route, asJSON(t, records))
		}
		for i, r := range records {
			if got := describeDecoded(r.DecodedValue); strings.HasSuffix(got, " error") != (i < failing) || i >= failing && !strings.HasSuffix(got, decoded) {
				t.Errorf("%s, offset %d: %s", route, i, got)
			}
		}
	}

	for offset := range 8 {
		got := c.do(t, "GET", fmt.Sprintf("/v1/topics/%s/partitions/0/records/%d/value?decode=true", topic, offset), "")
		if offset < failing {
			got.wantError(t, http.StatusUnprocessableEntity, "NOT_DECODABLE")
		} else if string(got.body) != decoded {
			t.Errorf("the value of offset %d is %s", offset, got.body)
		}
	}
}
