package api_test

import (
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

func TestProduceEncodesJSONWithASubject(t *testing.T) {
	t.Parallel()
	c, registry := withRegistry(t)
	c.recordTopic(t, "encoded", [][]int32{{2}})
	register := func(subject, schemaType, text string) int32 {
		return registry.Register(subject, fakeregistry.Schema{Type: schemaType, Text: text})
	}
	keyID := register("encoded-key", "", `"string"`)
	oldID := register("encoded-value", "", `{"type":"record","name":"P","fields":[{"name":"cents","type":"long"}]}`)
	newID := register("encoded-value", "PROTOBUF", `syntax = "proto3"; message Other {} message P { int64 cents = 1; }`)
	register("padded", "", `{"type":"record","name":"P","fields":[{"name":"a","type":"string","default":"`+strings.Repeat("x", 40<<10)+`"}]}`)
	register("double", "", `"double"`)
	register("amount", "", `["null",{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}]`)
	registry.Register("card", fakeregistry.Schema{Text: `"string"`, RuleSet: []byte(`{"domainRules":[{"name":"encrypt","mode":"WRITEREAD"}]}`)})
	const one, batch = "/v1/topics/encoded/records?", "/v1/topics/encoded/records/batch?"

	got := c.do(t, "POST", one+"key_subject=encoded-key&value_subject=encoded-value&value_version=1", `{"key":"c-7","value":{"cents":9007199254740993}}`)
	if want := fmt.Sprintf(`"value_schema":{"subject":"encoded-value","version":1,"schema_id":%d,"format":"avro"}`, oldID); !bytes.Contains(got.body, []byte(want)) {
		t.Errorf("response %d %s, want %s", got.status, got.body, want)
	}
	got = c.do(t, "POST", batch+"value_subject=encoded-value&value_message=P", `{"records":[{"value":"{\"cents\":1}"},{"value":null}]}`)
	if want := `"value_schema":{"subject":"encoded-value","version":2,`; got.status != http.StatusOK || !bytes.Contains(got.body, []byte(want)) {
		t.Errorf("response %d %s, want %s", got.status, got.body, want)
	}

	// None of these stores a record.
	const valid = `{"records":[{"value":{}},{"value":{}}]}`
	for _, x := range []struct{ path, body, want string }{
		{one + "value_subject=encoded-value&value_version=1", `{"value":{"cents":1.5}}`, `value: cannot encode with avro schema`},
		{batch + "value_subject=encoded-value", `{"records":[{"value":{}},{"value":{"cents":1}}]}`, `index 1: value: cannot encode`},
		{one + "value_subject=double", `{"value":9007199254740993}`, "would be rounded"},
		{batch + "value_subject=amount", `{"records":[{"value":{"bytes":"2"}}]}`, "is 0.50 in Avro's own JSON"},
		{one + "key_subject=card", `{"key":"4111","value":null}`, `its rule "encrypt"`},
		{batch + "value_subject=absent", valid, "not found"},
		{batch + "value_subject=", valid, "missing or empty"},
		{batch + "key_version=1", valid, "key_subject is missing"},
		{batch + "value_subject=padded", valid, "defaults make the records too large"},
	} {
		if message := c.do(t, "POST", x.path, x.body).wantError(t, http.StatusBadRequest, "INVALID_REQUEST"); !strings.Contains(message, x.want) {
			t.Errorf("%s: message %q, want %q", x.path, message, x.want)
		}
	}
	shared(t).do(t, "POST", batch+"value_subject=encoded-value", valid).wantError(t, http.StatusConflict, "NO_SCHEMA_REGISTRY")

	var decoded []string
	for _, r := range c.readAll(t, "encoded", 100) {
		decoded = append(decoded, describeDecoded(r.DecodedKey)+", "+describeDecoded(r.DecodedValue))
	}
	want := []string{
		fmt.Sprintf(`%d avro "c-7", %d avro {"cents":9007199254740993}`, keyID, oldID),
		fmt.Sprintf(`absent, %d protobuf {"cents":1}`, newID),
		"absent, absent",
	}
	if !slices.Equal(decoded, want) {
		t.Errorf("stored %q, want %q", decoded, want)
	}

	registry.Intercept(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	c.do(t, "POST", batch+"value_subject=encoded-value", valid).wantError(t, http.StatusServiceUnavailable, "SCHEMA_REGISTRY_UNAVAILABLE")
}
