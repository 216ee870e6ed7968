package schemaregistry

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

var payment = fakeregistry.Payment{ID: "p-1", Customer: 9007199254740993, Note: "<b>\"é\"\n\x1b"}

// newDecoder returns a decoder that reaches a new fake registry without a network.
func newDecoder(t testing.TB) (*Decoder, *fakeregistry.Registry) {
	registry := fakeregistry.New()
	d, err := New(Config{URL: "http://registry.invalid", Transport: registry})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.Close)
	return d, registry
}

// valueOf returns data as the value of a record without headers in the topic t.
func valueOf(data []byte) Data { return NewRecord("t", nil, data, nil).Value }

func TestDecodesEachFormat(t *testing.T) {
	d, _ := newDecoder(t)
	for format, data := range map[string][]byte{FormatAvro: payment.Avro(), FormatProtobuf: payment.Protobuf(), FormatJSON: payment.JSON()} {
		got, err := d.Decode(t.Context(), valueOf(data))
		if err != nil {
			t.Fatalf("%s: %v", format, err)
		}
		if id, _ := valueOf(data).Schema(); got.Format != format || id != int32(data[4]) || string(got.JSON) != payment.Decoded() {
			t.Errorf("%s: got %s %d %s, want %s", format, got.Format, id, got.JSON, payment.Decoded())
		}
	}
}

func TestOtherDataIsNotDecoded(t *testing.T) {
	d, registry := newDecoder(t)
	for _, data := range []string{"", `{"id":7}`, "\x00\x00\x00\x01", "\x01\x00\x00\x00\x01\x00", "\x00\x80\x00\x00\x01"} {
		if got, err := d.Decode(t.Context(), valueOf([]byte(data))); got != nil || err != nil || registry.Requests() > 0 {
			t.Errorf("%q: got %v, %v after %d requests, want nothing", data, got, err, registry.Requests())
		}
	}
	if got, err := (*Decoder)(nil).Decode(t.Context(), valueOf(payment.Avro())); got != nil || err != nil {
		t.Errorf("a nil decoder returned %v, %v", got, err)
	}
}

// example is a schema, a payload, and its JSON or "error: " and a part of the error.
type example struct{ name, schema, payload, want string }

func checkExamples(t *testing.T, schemaType string, examples []example) {
	t.Helper()
	for _, e := range examples {
		d, registry := newDecoder(t)
		id := registry.Register("s", fakeregistry.Schema{Type: schemaType, Text: e.schema})
		checkDecode(t, e.name, d, fakeregistry.Frame(id, []byte(e.payload)), e.want)
	}
}

func checkDecode(t *testing.T, name string, d *Decoder, data []byte, want string) {
	t.Helper()
	checkData(t, name, d, valueOf(data), want)
}

func checkData(t *testing.T, name string, d *Decoder, data Data, want string) {
	t.Helper()
	got, err := d.Decode(t.Context(), data)
	if part, ok := strings.CutPrefix(want, "error: "); ok {
		if err == nil || !strings.Contains(err.Error(), part) || errors.Is(err, ErrUnavailable) || errors.Is(err, ErrUnknownSchema) {
			t.Errorf("%s: got the error %v, want a lasting one with %q", name, err, part)
		}
	} else if got == nil {
		t.Errorf("%s: not decoded: %v", name, err)
	} else if string(got.JSON) != want {
		t.Errorf("%s:\n got %.2000s\nwant %.2000s", name, got.JSON, want)
	}
}

func TestJSON(t *testing.T) {
	brackets := strings.Repeat("[", 2*depthMax)
	checkExamples(t, "JSON", []example{
		{"compact", "{}", ` { "a" : [1e400, 12.50, "<b>"] } `, `{"a":[1e400,12.50,"<b>"]}`},
		{"brackets in a string", "{}", `"\"` + brackets + `"`, `"\"` + brackets + `"`},
		{"remote schema", `{"$ref":"file:///etc/passwd"}`, `1`, `1`},
		{"empty", "{}", "", "error: unexpected end"},
		{"trailing bytes", "{}", "{} {}", "error: after top-level value"},
		{"not UTF-8", "{}", "\"\xff\"", "error: UTF-8"},
		{"deep", "{}", brackets, "error: nested more than"},
	})
	checkExamples(t, "XML", []example{{"unknown type", "<a/>", "", `error: unsupported schema type "XML"`}})
}

func TestHostileReferences(t *testing.T) {
	refer := func(subjects ...string) fakeregistry.Schema {
		s := fakeregistry.Schema{Text: `"null"`}
		for _, subject := range subjects {
			s.References = append(s.References, fakeregistry.Reference{Name: subject, Subject: subject, Version: 1})
		}
		return s
	}
	d, registry := newDecoder(t)
	registry.Register("a", refer("b"))
	registry.Register("b", refer("a"))
	registry.Register("../../config?x=#/%", refer())
	for _, subject := range []string{"half", "other half"} {
		registry.Register(subject, fakeregistry.Schema{Text: `"null"` + strings.Repeat(" ", schemaBytesMax/2)})
	}
	for i := range 2 * referencesMax {
		registry.Register(fmt.Sprint("chain", i), refer(fmt.Sprint("chain", i+1)))
	}
	registry.Register("padded", refer("missing", strings.Repeat("x", schemaBytesMax/3)))
	var all []string // each refers to all before it, which gives 2^40 paths
	for i := range 40 {
		registry.Register(fmt.Sprint("diamond", i), refer(all...))
		all = append(all, fmt.Sprint("diamond", i))
	}
	for _, c := range []struct {
		schema fakeregistry.Schema
		want   string
	}{
		{refer("a"), "error: refers to itself"},
		{refer("missing"), `error: subject "missing": not found`},
		{refer(".."), "error: invalid subject"},
		{refer("../../config?x=#/%"), "null"},
		{refer("half", "other half"), "error: above the limit"},
		{refer("padded", strings.Repeat("x", schemaBytesMax/3)), "error: above the limit"},
		{refer("chain0"), "error: more than 100 references"},
		{refer(make([]string, 5000)...), "error: more than 100 references"},
		{refer(all...), "null"},
	} {
		d.cache.budget = failureBudget{} // a loaded machine must not exhaust it
		before := registry.Requests()
		name := c.schema.References[0].Subject
		checkDecode(t, name, d, fakeregistry.Frame(registry.Register("s", c.schema), nil), c.want)
		if n := registry.Requests() - before; n > 1+referencesMax {
			t.Errorf("%s: %d requests", name, n)
		}
	}
}

// Each record decodes without a memory limit, and would take too much of 256 MiB.
func TestLimitsFollowTheMemoryLimit(t *testing.T) {
	registry := fakeregistry.New()
	var fields strings.Builder
	for i := range protoElementsMax / 15 {
		fmt.Fprintf(&fields, "int32 f%d = %d;", i, i+1)
	}
	for _, c := range []struct{ schemaType, schema, payload, want string }{
		{"", `"null"` + strings.Repeat(" ", schemaBytesMax/8), "", "limit of 131072 bytes"},
		{"", `{"type":"array","items":{"type":"enum","name":"E","symbols":["` + strings.Repeat("a", 200) + `"]}}`, longs(11000) + strings.Repeat("\x00", 11001), "limit of 2097152 bytes"},
		{"PROTOBUF", proto3(fields.String()), first, "more than 6250 brackets"},
		{"PROTOBUF", proto3("int32 a = 1;"), first + strings.Repeat(varint(1, 1), protobufFieldsMax/8+1), "more than 65536 fields"},
	} {
		data := fakeregistry.Frame(registry.Register("s", fakeregistry.Schema{Type: c.schemaType, Text: c.schema}), []byte(c.payload))
		for _, limit := range []int64{0, 256 << 20} {
			d, _ := New(Config{URL: "http://registry.invalid", Transport: registry, Memory: memlimit.Plan{Limit: limit}})
			_, err := d.Decode(t.Context(), valueOf(data))
			if d.Close(); (err == nil) != (limit == 0) || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("with a memory limit of %d: got the error %v, want %q only with a limit", limit, err, c.want)
			}
		}
	}
}

// FuzzDecode checks that any schema and payload give an error or valid JSON within the limit.
func FuzzDecode(f *testing.F) {
	for isAvro, examples := range map[bool][]example{true: avroExamples(), false: protobufExamples()} {
		for _, e := range examples {
			f.Add(isAvro, e.schema, []byte(e.payload))
		}
	}
	f.Fuzz(func(t *testing.T, isAvro bool, text string, payload []byte) {
		parser := parseAvro
		if !isAvro {
			parser = func(sources []source) (*schema, error) { return parseProtobuf(sources, protoElementsMax) }
		}
		s, err := parser([]source{{text: text}})
		if err != nil {
			return
		}
		if got, err := s.decode(payload, limitsFor(memlimit.Plan{})); err == nil && (!json.Valid(got) || !utf8.Valid(got) || len(got) > JSONBytesMax) {
			t.Errorf("invalid result %.200q", got)
		}
	})
}

func BenchmarkDecode(b *testing.B) {
	d, _ := newDecoder(b)
	for format, data := range map[string][]byte{FormatAvro: payment.Avro(), FormatProtobuf: payment.Protobuf(), FormatJSON: payment.JSON()} {
		b.Run(format, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := d.Decode(b.Context(), valueOf(data)); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
