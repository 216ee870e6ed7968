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
		"Avro field":        {Spec{Fields: customer7}, "k", avro, true, nil, 1},
		"Protobuf field":    {Spec{Fields: customer7}, "k", string(paid.Protobuf()), true, nil, 1},
		"JSON Schema field": {Spec{Fields: customer7}, "k", string(paid.JSON()), true, nil, 1},
		"field after ID 0":  {Spec{Fields: customer7}, "k", frame(0, "abc"), false, schemaregistry.ErrOtherFormat, 1},
		"another field":     {Spec{Fields: []string{"customer.id=8"}}, "k", avro, false, nil, 1},
		"decoded text":      {Spec{Text: `"amount":-29`}, "k", avro, true, nil, 1},
		"escaped text":      {Spec{Text: "say \"hi\"\n"}, "k", avro, true, nil, 1},
		"encoded text":      {Spec{Text: "9\x02"}, "k", avro, false, nil, 1},
		"string key":        {Spec{Key: new(`a"b`)}, frame(stringID, "\x06a\"b"), "", true, nil, 1},
		"number key":        {Spec{Key: new("7")}, frame(longID, "\x0e"), "", true, nil, 1},
		"object key":        {Spec{Key: new(paid.Decoded())}, avro, "", true, nil, 1},
		"text in the key":   {Spec{Text: "7"}, frame(longID, "\x0e"), avro, true, nil, 1},

		"excluded by a header":      {Spec{Headers: []string{"a"}, Fields: customer7}, avro, avro, false, nil, 0},
		"excluded by the key":       {Spec{Key: new("other"), Fields: customer7}, "k", avro, false, nil, 0},
		"excluded by the value":     {Spec{Key: new("k"), Fields: customer7}, avro, "{}", false, nil, 0},
		"excluded by a decoded key": {Spec{Key: new("8"), Fields: customer7}, frame(longID, "\x0e"), avro, false, nil, 1},
		"text in a plain key":       {Spec{Text: "k"}, "k", avro, true, nil, 0},
		"no condition on the key":   {Spec{Fields: customer7}, binary, avro, true, nil, 1},
		"small integer key":         {Spec{Text: "x"}, "\x00\x00\x00\x00\x00\x00\x00\x07", "", false, nil, 1},

		"binary key as stored":      {Spec{Key: &binary}, binary, "", true, nil, 0},
		"binary with the text":      {Spec{Text: "abc"}, "k", binary, true, nil, 1},
		"binary without the text":   {Spec{Text: "x"}, "k", binary, false, unknownSchema, 1},
		"binary and a field":        {Spec{Text: "abc", Fields: customer7}, "k", binary, false, unknownSchema, 1},
		"binary key, text in value": {Spec{Text: "p-1"}, binary, avro, true, nil, 2},
		"binary key, text nowhere":  {Spec{Text: "x"}, binary, avro, false, unknownSchema, 2},
		"binary key, wrong field":   {Spec{Key: new("k"), Fields: []string{"id=x"}}, binary, avro, false, nil, 2},
		"unavailable for the key":   {Spec{Text: "x"}, failing, binary, false, unavailable, 1},
		"unavailable for the value": {Spec{Text: "x"}, binary, failing, false, unavailable, 2},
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
		"field":                   {Spec{Fields: field}, "k", avro, false, ErrNoDecoder},
		"text":                    {Spec{Text: "customer"}, "k", avro, false, ErrNoDecoder},
		"key":                     {Spec{Key: new("k")}, avro, "", false, ErrNoDecoder},
		"text as stored":          {Spec{Text: "p-1"}, "k", avro, true, nil},
		"excluded by the key":     {Spec{Key: new("other"), Fields: field}, "k", avro, false, nil},
		"no condition on the key": {Spec{Fields: field}, avro, "{}", false, nil},
		"big-endian long":         {Spec{Text: "x"}, "k", "\x00\x00\x00\x00\x01\x02\x03\x04", false, nil},
		"other binary data":       {Spec{Text: "x"}, "k", "\x00\x41\x42\x43\x44\x45", false, nil},
		"field after a GUID":      {Spec{Fields: field}, "k", "\x010123456789abcdef\x02", false, ErrNoDecoder},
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
