package recordfilter

import (
	"context"
	"errors"
	"net/http"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

func TestWireFormatIsMatchedAsDecoded(t *testing.T) {
	const stringID, longID, failingID = 4, 5, 6
	frame := func(id int32, payload string) string { return string(fakeregistry.Frame(id, []byte(payload))) }
	// In Avro, the amount is the byte "9".
	paid := fakeregistry.Payment{ID: "p-1", Customer: 7, Amount: -29, Note: "say \"hi\"\n"}
	avro, binary, failing := string(paid.Avro()), frame(fakeregistry.UnknownID, "abc"), frame(failingID, "abc")
	unknownSchema, unavailable := schemaregistry.ErrUnknownSchema, schemaregistry.ErrUnavailable
	customer7 := []string{"customer.id=7"}
	for name, c := range map[string]struct {
		spec       Spec
		key, value string
		want       bool
		err        error
		lookups    int
	}{
		"Avro field":        {spec: Spec{Fields: customer7}, key: "k", value: avro, want: true, lookups: 1},
		"Protobuf field":    {spec: Spec{Fields: customer7}, key: "k", value: string(paid.Protobuf()), want: true, lookups: 1},
		"JSON Schema field": {spec: Spec{Fields: customer7}, key: "k", value: string(paid.JSON()), want: true, lookups: 1},
		"field after ID 0":  {spec: Spec{Fields: customer7}, key: "k", value: frame(0, "abc"), want: false, err: schemaregistry.ErrOtherFormat, lookups: 1},
		"another field":     {spec: Spec{Fields: []string{"customer.id=8"}}, key: "k", value: avro, want: false, lookups: 1},
		"decoded text":      {spec: Spec{Text: `"amount":-29`}, key: "k", value: avro, want: true, lookups: 1},
		"escaped text":      {spec: Spec{Text: "say \"hi\"\n"}, key: "k", value: avro, want: true, lookups: 1},
		"encoded text":      {spec: Spec{Text: "9\x02"}, key: "k", value: avro, want: false, lookups: 1},
		"string key":        {spec: Spec{Key: new(`a"b`)}, key: frame(stringID, "\x06a\"b"), value: "", want: true, lookups: 1},
		"number key":        {spec: Spec{Key: new("7")}, key: frame(longID, "\x0e"), value: "", want: true, lookups: 1},
		"object key":        {spec: Spec{Key: new(paid.Decoded())}, key: avro, value: "", want: true, lookups: 1},
		"text in the key":   {spec: Spec{Text: "7"}, key: frame(longID, "\x0e"), value: avro, want: true, lookups: 1},

		"excluded by a header":      {spec: Spec{Headers: []string{"a"}, Fields: customer7}, key: avro, value: avro, want: false, lookups: 0},
		"excluded by the key":       {spec: Spec{Key: new("other"), Fields: customer7}, key: "k", value: avro, want: false, lookups: 0},
		"excluded by the value":     {spec: Spec{Key: new("k"), Fields: customer7}, key: avro, value: "{}", want: false, lookups: 0},
		"excluded by a decoded key": {spec: Spec{Key: new("8"), Fields: customer7}, key: frame(longID, "\x0e"), value: avro, want: false, lookups: 1},
		"text in a plain key":       {spec: Spec{Text: "k"}, key: "k", value: avro, want: true, lookups: 0},
		"no condition on the key":   {spec: Spec{Fields: customer7}, key: binary, value: avro, want: true, lookups: 1},
		"small integer key":         {spec: Spec{Text: "x"}, key: "\x00\x00\x00\x00\x00\x00\x00\x07", value: "", want: false, lookups: 1},

		"binary key as stored":      {spec: Spec{Key: &binary}, key: binary, value: "", want: true, lookups: 0},
		"binary with the text":      {spec: Spec{Text: "abc"}, key: "k", value: binary, want: true, lookups: 1},
		"binary without the text":   {spec: Spec{Text: "x"}, key: "k", value: binary, want: false, err: unknownSchema, lookups: 1},
		"binary and a field":        {spec: Spec{Text: "abc", Fields: customer7}, key: "k", value: binary, want: false, err: unknownSchema, lookups: 1},
		"binary key, text in value": {spec: Spec{Text: "p-1"}, key: binary, value: avro, want: true, lookups: 2},
		"binary key, text nowhere":  {spec: Spec{Text: "x"}, key: binary, value: avro, want: false, err: unknownSchema, lookups: 2},
		"binary key, wrong field":   {spec: Spec{Key: new("k"), Fields: []string{"id=x"}}, key: binary, value: avro, want: false, lookups: 2},
		"unavailable for the key":   {spec: Spec{Text: "x"}, key: failing, value: binary, want: false, err: unavailable, lookups: 1},
		"unavailable for the value": {spec: Spec{Text: "x"}, key: binary, value: failing, want: false, err: unavailable, lookups: 2},
	} {
		t.Run(name, func(t *testing.T) {
			registry, front := fakeregistry.New(), fakeregistry.New()
			registry.Register("string", fakeregistry.Schema{Text: `"string"`})
			registry.Register("long", fakeregistry.Schema{Text: `"long"`})
			front.Intercept(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/schemas/ids/6" {
					w.WriteHeader(http.StatusServiceUnavailable)
				} else {
					registry.ServeHTTP(w, r)
				}
			})
			decoder, err := schemaregistry.New(schemaregistry.Config{URL: "http://registry.invalid", Transport: front})
			if err != nil {
				t.Fatal(err)
			}
			defer decoder.Close()
			f, err := New(c.spec, decoder)
			if err != nil {
				t.Fatal(err)
			}
			got, err := f.Match(t.Context(), Record{Key: []byte(c.key), Value: []byte(c.value)})
			if got != c.want || !errors.Is(err, c.err) || front.Requests() != c.lookups {
				t.Errorf("Match = %v, %v after %d lookups; want %v, %v after %d", got, err, front.Requests(), c.want, c.err, c.lookups)
			}
		})
	}
}

// The key may yet match, so a search must come back to this record although its value is corrupt.
// Nor may the stored bytes of the key decide, which contain the text.
func TestLateSchemaOfTheKeyTakesPrecedence(t *testing.T) {
	registry := fakeregistry.New()
	decoder, _ := schemaregistry.New(schemaregistry.Config{URL: "http://registry.invalid", Transport: registry})
	defer decoder.Close()
	corrupt := fakeregistry.Frame(fakeregistry.AvroID, nil)
	decoder.Decode(t.Context(), schemaregistry.NewRecord("", nil, corrupt, nil).Value) // caches the schema
	registry.Intercept(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	f, _ := New(Spec{Text: "x"}, decoder)
	if _, err := f.Match(ctx, Record{Key: fakeregistry.Payment{ID: "x"}.Protobuf(), Value: corrupt}); !errors.Is(err, context.Canceled) {
		t.Errorf("got the error %v, want that of the context", err)
	}
}

func TestWireFormatWithoutADecoderIsNoMismatch(t *testing.T) {
	avro, field := string(fakeregistry.Payment{ID: "p-1", Customer: 7}.Avro()), []string{"customer.id=7"}
	for name, c := range map[string]struct {
		spec       Spec
		key, value string
		want       bool
		err        error
	}{
		"field":                   {spec: Spec{Fields: field}, key: "k", value: avro, want: false, err: ErrNoDecoder},
		"text":                    {spec: Spec{Text: "customer"}, key: "k", value: avro, want: false, err: ErrNoDecoder},
		"key":                     {spec: Spec{Key: new("k")}, key: avro, value: "", want: false, err: ErrNoDecoder},
		"text as stored":          {spec: Spec{Text: "p-1"}, key: "k", value: avro, want: true},
		"excluded by the key":     {spec: Spec{Key: new("other"), Fields: field}, key: "k", value: avro, want: false},
		"no condition on the key": {spec: Spec{Fields: field}, key: avro, value: "{}", want: false},
		"big-endian long":         {spec: Spec{Text: "x"}, key: "k", value: "\x00\x00\x00\x00\x01\x02\x03\x04", want: false},
		"other binary data":       {spec: Spec{Text: "x"}, key: "k", value: "\x00\x41\x42\x43\x44\x45", want: false},
		"field after a GUID":      {spec: Spec{Fields: field}, key: "k", value: "\x010123456789abcdef\x02", want: false, err: ErrNoDecoder},
	} {
		if got, err := mustNew(t, c.spec).Match(t.Context(), Record{Key: []byte(c.key), Value: []byte(c.value)}); got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: Match = %v, %v; want %v, %v", name, got, err, c.want, c.err)
		}
	}
}

func TestRawKeyNeedsNoDecoder(t *testing.T) {
	f, err := New(Spec{Key: new("k")}, (*schemaregistry.Decoder)(nil).WithRawKeys())
	if err != nil {
		t.Fatal(err)
	}
	if got, err := f.Match(t.Context(), Record{Key: fakeregistry.Payment{}.Avro()}); got || err != nil {
		t.Errorf("Match = %v, %v; want a mismatch", got, err)
	}
}
