package schemaregistry

import (
	"encoding/binary"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

// withHeaders returns a record that has data as its key and its value, and names and values of headers.
func withHeaders(data string, headers ...string) Record {
	r := NewRecord("t", []byte(data), []byte(data), nil)
	for pair := range slices.Chunk(headers, 2) {
		r.ReadHeader([]byte(pair[0]), []byte(pair[1]))
	}
	return r
}

func framed(id int32, payload string) string { return string(fakeregistry.Frame(id, []byte(payload))) }

func TestWaysToNameASchema(t *testing.T) {
	const header, globalID = "__value_schema_id", "\x00\x00\x00\x00\x00\x00\x00\x01"
	d, registry := newDecoder(t)
	long := fakeregistry.Schema{Text: `"long"`}
	two := fakeregistry.Schema{Type: "PROTOBUF", Text: proto3("") + "message B { int32 b = 1; }"}
	longID := registry.Register("long", long)
	registry.Register(":.eu:two", two)
	registry.Import("zero", 0, long)
	longGUID, twoGUID := string(fakeregistry.GUIDHeader(long)), string(fakeregistry.GUIDHeader(two))

	for name, c := range map[string]struct {
		data Data
		want string
	}{
		"GUID in a header":       {withHeaders(longs(7), header, longGUID).Value, "7"},
		"ID in a header":         {withHeaders(longs(7), header, framed(longID, "")).Value, "7"},
		"header of the key":      {withHeaders(longs(7), "__key_schema_id", longGUID).Key, "7"},
		"last header":            {withHeaders(longs(7), header, twoGUID, header, longGUID).Value, "7"},
		"indexes in a header":    {withHeaders(varint(1, 7), header, twoGUID+longs(1, 1)).Value, `{"b":7}`},
		"empty message":          {withHeaders("", header, twoGUID+first).Value, `{}`},
		"JSON with a header":     {withHeaders(`{"a": 1}`, header, framed(fakeregistry.JSONID, "")).Value, `{"a":1}`},
		"GUID in the prefix":     {withHeaders(longGUID + longs(7)).Value, "7"},
		"ID 0":                   {withHeaders(framed(0, longs(7))).Value, "7"},
		"ID 0 in eight bytes":    {withHeaders(framed(0, longs(70000))).Value, "70000"},
		"header before a prefix": {withHeaders(framed(longID, longs(7)), header, longGUID).Value, "error: bytes follow"},
		"header without indexes": {withHeaders("", header, twoGUID).Value, "error: invalid message indexes"},
		"invalid header":         {withHeaders(longs(7), header, "7").Value, "error: neither an ID nor a GUID"},
		"Apicurio's global ID":   {withHeaders(longs(7), "apicurio.value.globalId", globalID).Value, "error: Apicurio"},
		"Apicurio's content ID":  {withHeaders(longs(7), "apicurio.key.contentId", globalID).Key, "error: Apicurio"},
	} {
		checkData(t, name, d, c.data, c.want)
	}

	if id, guid := withHeaders("", header, longGUID).Value.Schema(); id != 0 || len(guid) != 36 {
		t.Errorf("a GUID header names the ID %d and the GUID %q", id, guid)
	}
	for name, data := range map[string]Data{
		"key beside the value's header": withHeaders("k", header, longGUID).Key,
		"tombstone":                     NewRecord("t", nil, nil, func(yield func(_, _ []byte) bool) { yield([]byte(header), []byte(longGUID)) }).Value,
		"JSON with Apicurio's header":   withHeaders(`{"a":1}`, "apicurio.value.globalId", globalID).Value,
	} {
		if got, err := d.Decode(t.Context(), data); got != nil || err != nil {
			t.Errorf("%s: got %v, %v; want nothing", name, got, err)
		}
	}
}

func TestEightByteIDIsReported(t *testing.T) {
	d, _ := newDecoder(t)
	data := valueOf(slices.Concat(make([]byte, 4), payment.Avro()))
	if _, err := d.Decode(t.Context(), data); err == nil || !strings.Contains(err.Error(), "Apicurio ID of 8 bytes") || !data.LikelyFramed() {
		t.Errorf("got the error %v, want one that names the format", err)
	}
}

func TestDataThatOnlyResemblesAPrefixNeverWaitsForAnOutage(t *testing.T) {
	for _, status := range []int{http.StatusNotFound, http.StatusServiceUnavailable} {
		d, registry := newDecoder(t)
		registry.Intercept(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })

		if got, err := d.Decode(t.Context(), valueOf(binary.BigEndian.AppendUint64(nil, 7))); got != nil || err != nil {
			t.Errorf("a small long with status %d: got %v, %v; want nothing", status, got, err)
		}
		_, err := d.Decode(t.Context(), valueOf([]byte("\x01 is the version of this format")))
		if !errors.Is(err, ErrOtherFormat) || errors.Is(err, ErrUnavailable) {
			t.Errorf("a version byte with status %d: got the error %v, want only ErrOtherFormat", status, err)
		}
	}
}
