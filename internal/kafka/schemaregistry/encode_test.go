package schemaregistry

import (
	"bytes"
	"errors"
	"fmt"
	"math/big"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/bufbuild/protocompile"
	"github.com/twmb/avro"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

// encodeWith registers a schema, and encodes a text with it.
func encodeWith(t *testing.T, schemaType, schema, text string) (*Decoder, []byte, error) {
	t.Helper()
	d, registry := newDecoder(t)
	registry.Register("t-value", fakeregistry.Schema{Type: schemaType, Text: schema})
	e, err := d.NewEncoder(t.Context(), Subject{Name: "t-value"})
	if err != nil {
		t.Fatalf("%s: %v", schema, err)
	}
	encoded, err := e.Encode([]byte(text))
	return d, encoded, err
}

// checkEncodings decodes what each example's JSON encodes to. Without a want, that is the same JSON.
func checkEncodings(t *testing.T, schemaType string, examples []example) {
	t.Helper()
	for _, e := range examples {
		d, encoded, err := encodeWith(t, schemaType, e.schema, e.payload)
		part, fails := strings.CutPrefix(e.want, "error: ")
		switch {
		case fails && (err == nil || !strings.Contains(err.Error(), part)):
			t.Errorf("%s: got %q and the error %v, want one with %q", e.name, encoded, err, part)
		case fails:
		case err != nil:
			t.Errorf("%s: %v", e.name, err)
		case e.want == "":
			checkDecode(t, e.name, d, encoded, e.payload)
		default:
			checkDecode(t, e.name, d, encoded, e.want)
		}
	}
}

func avroRecord(fields string) string {
	return `{"type":"record","name":"R","fields":[` + fields + `]}`
}

// Whatever a user sees of a record can be produced again.
func TestEncodingInvertsDecoding(t *testing.T) {
	var again []example
	for _, e := range avroExamples() {
		if !strings.HasPrefix(e.want, "error: ") {
			again = append(again, example{name: e.name, schema: e.schema, payload: e.want})
		}
	}
	checkEncodings(t, "", again)
}

const events = `[{"type":"record","name":"Charged","fields":[{"name":"cents","type":"long"}]},
	{"type":"record","name":"Refunded","fields":[{"name":"cents","type":"long"}]}]`

func TestNamedBranchIsEncoded(t *testing.T) {
	_, got, err := encodeWith(t, "", events, `{"Refunded":{"cents":5}}`)
	if err != nil || string(got[headerBytes:]) != longs(1, 5) {
		t.Errorf("got %x and the error %v, want the second branch", got, err)
	}
}

func TestEncodeAvro(t *testing.T) {
	const money = `{"type":"bytes","logicalType":"decimal","precision":6,"scale":2}`
	account := avroRecord(`{"name":"id","type":"long"},{"name":"note","type":["null","string"]}`)
	const loop = `{"type":"record","name":"A","fields":[{"name":"a","type":["A",{"type":"record","name":"B","fields":[{"name":"a","type":["A","B"]}]}]}]}`
	checkEncodings(t, "", []example{
		{"missing null", account, `{"id":9007199254740993}`, `{"id":9007199254740993,"note":null}`},
		{"Avro's own union", account, `{"note":{"string":"x"},"id":1e2}`, `{"id":100,"note":"x"}`},
		{"two records", events, `{"cents":5}`, `error: fits both Charged and Refunded: write {"Charged": VALUE} or {"Refunded": VALUE}`},
		{"named record", events, `{"Refunded":{"cents":"5"}}`, `error: field "cents": got the string`},
		{"text or bytes", `["bytes","string"]`, `"paid"`, "error: fits both"},
		{"name or map", `["string",{"type":"map","values":"string"}]`, `{"string":"x"}`, "error: fits both"},
		{"encoded twice", `"string"`, "\x00\x00\x00\x00\x01\x02a", "error: encoded already"},
		{"stray quote", `"string"`, `"abc`, "error: not JSON"},
		{"unknown field", account, `{"ID":1}`, `error: record R has no field "ID"`},
		{"missing field", account, `{}`, `error: field "id": it is missing`},
		{"repeated field", account, `{"id":1,"id":2}`, `error: "id" twice`},
		{"fraction", account, `{"id":1.5}`, `error: field "id": got 1.5, want an integer`},
		{"wrong branch", account, `{"id":1,"note":7}`, `error: field "note": got 7, want the type string`},
		{"two values", account, `{"id":1} {"id":2}`, "error: not JSON"},
		{"surrogate", account, `{"id":1,"note":"\\\ud83d"}`, "error: unpaired surrogate"},
		{"pair", `"string"`, `"\\ud83d \uD83D\uDE00"`, `"\\ud83d 😀"`},
		{"int overflow", `"int"`, "2147483648", "error: 32 bits"},
		{"float overflow", `"float"`, "1e39", "error: fits a float"},
		{"no needless rounding", `["float","double","long"]`, "9007199254740993", ""},
		{"decimal", money, `"-1234.5"`, "-1234.50"},
		{"decimal with more places", money, "40.005", "error: 4 digits before the point and 2 after it"},
		{"decimal with more digits", money, "10000", "error: 4 digits before"},
		{"fixed decimal", `{"type":"fixed","name":"F","size":4,"logicalType":"decimal","precision":6,"scale":2}`, "-1.28", ""},
		{"zone", logical("long", "timestamp-millis"), `"2026-01-31T10:30:00.5+01:00"`, `"2026-01-31T09:30:00.5Z"`},
		{"no zone", logical("long", "timestamp-millis"), `"2026-01-31T10:30:00"`, `error: such as "2026-01-31T09:30:00Z"`},
		{"finer time", logical("long", "timestamp-millis"), `"2026-01-31T10:30:00.0001Z"`, "error: the type timestamp-millis"},
		{"old date", logical("int", "date"), `"1969-12-31"`, ""},
		{"bare string", `"string"`, "customer-7", `"customer-7"`},
		{"bare number as a string", `"string"`, "007", `"007"`},
		{"enum", `{"type":"enum","name":"E","symbols":["EUR"]}`, "eur", "error: want one of EUR"},
		{"bytes", `["bytes"]`, `"a b"`, "error: base64"},
		{"path", `{"type":"array","items":{"type":"map","values":"int"}}`, `[{},{"a":true}]`, `error: field "1.a": got true`},
		{
			"defaults", avroRecord(`{"name":"a","type":"long","default":9223372036854775807},{"name":"b","type":` + money + `,"default":"\u00ff"},
				{"name":"c","type":["string","null"],"default":"EUR"}`), `{}`, `{"a":9223372036854775807,"b":-0.01,"c":"EUR"}`,
		},
		{"invalid default", avroRecord(`{"name":"a","type":"int","default":"x"}`), `{}`, "error: its default in the schema is invalid"},
		{"endless default", avroRecord(`{"name":"a","type":"R","default":{}}`), `{}`, "error: its default in the schema is invalid"},
		{"exponential union", loop, strings.Repeat(`{"a":`, 60) + "1" + strings.Repeat("}", 60), "error: too many steps"},
		{"huge exponent", `"long"`, "1e999999999", "error: want an integer"},
	})
}

func TestAvroLibraryReadsTheEncoding(t *testing.T) {
	schema := avroRecord(`{"name":"amount","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},
		{"name":"at","type":{"type":"long","logicalType":"timestamp-micros"}},
		{"name":"tags","type":{"type":"map","values":{"type":"array","items":["null","double"]}}}`)
	_, encoded, err := encodeWith(t, "", schema, `{"amount":-327.68,"at":"1969-12-31T23:59:59.999999Z","tags":{"a":[null,0.5]}}`)
	if err != nil {
		t.Fatal(err)
	}

	var got struct {
		Amount *big.Rat              `avro:"amount"`
		At     time.Time             `avro:"at"`
		Tags   map[string][]*float64 `avro:"tags"`
	}
	rest, err := avro.MustParse(schema).Decode(encoded[headerBytes:], &got)
	if err != nil || len(rest) > 0 || got.Amount.FloatString(2) != "-327.68" || got.At.UnixMicro() != -1 || got.Tags["a"][0] != nil || *got.Tags["a"][1] != 0.5 {
		t.Errorf("decoded %+v with the rest %q and the error %v", got, rest, err)
	}
}

const wellKnownImports = `import "google/protobuf/timestamp.proto"; import "google/protobuf/duration.proto";
	import "google/protobuf/struct.proto"; import "google/protobuf/wrappers.proto";`

// The bytes of a key decide its partition, so they must be those of Protobuf's own library.
func TestProtobufEncodingEqualsTheLibrarys(t *testing.T) {
	for schema, texts := range map[string][]string{
		`syntax = "proto3";` + wellKnownImports + `message M {
			string user_id = 9; int32 a = 1; sint64 b = 2; fixed32 c = 3; float d = 4; bytes e = 5; optional bool f = 6;
			repeated uint64 g = 7; repeated int32 h = 8 [packed = false]; map<int32, M> i = 10; E j = 11 [json_name = "kind"];
			google.protobuf.Timestamp k = 12; google.protobuf.Duration l = 13; google.protobuf.Struct m = 14;
			google.protobuf.Int64Value n = 15; repeated string o = 16; oneof p { int32 q = 17; M r = 18; }
			enum E { X = 0; Y = -1; } }`: {
			`{"userId":"é","a":-1,"b":"-9007199254740993","c":4294967295,"d":0.1,"e":"_-8","kind":"Y"}`,
			`{"user_id":"","a":0,"d":0,"f":false,"g":[],"j":0,"k":null,"q":0}`,
			`{"g":[1,"18446744073709551615"],"h":[0,1],"i":{"0":{}},"o":["","x"],"r":{"d":"-Infinity"}}`,
			`{"k":"1969-12-31T23:59:59.5Z","l":"-1.5s","m":{"a":[null,true,1.5,"x",{}]},"n":"0"}`,
		},
		`syntax = "proto2"; message M { required int32 a = 1; repeated int32 b = 2; repeated int32 c = 3 [packed = true];
			optional group G = 4 { optional string d = 5 [default = "EUR"]; } }`: {`{"a":0,"b":[1,2],"c":[1,2],"g":{"d":""}}`},
		`edition = "2023"; option features = {message_encoding:DELIMITED, enum_type:OPEN}; message M { M a = 1; int32 b = 2; map<string, M> c = 3;
			repeated int32 d = 4 [features.repeated_field_encoding = EXPANDED]; }`: {`{"a":{"b":0},"c":{"x":{}},"d":[1,2]}`},
	} {
		resolver := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(map[string]string{"m.proto": schema})}
		files, err := (&protocompile.Compiler{Resolver: protocompile.WithStandardImports(resolver)}).Compile(t.Context(), "m.proto")
		if err != nil {
			t.Fatal(err)
		}

		for _, text := range texts {
			m := dynamicpb.NewMessage(files[0].Messages().Get(0))
			if err := protojson.Unmarshal([]byte(text), m); err != nil {
				t.Fatal(err)
			}
			want, _ := proto.MarshalOptions{Deterministic: true}.Marshal(m)

			d, got, err := encodeWith(t, "PROTOBUF", schema, text)
			if err != nil || !bytes.Equal(got[headerBytes:], append([]byte(first), want...)) {
				t.Fatalf("%s:\n got %x, %v\nwant %x", text, got, err, want)
			}

			// The decoder's form of the message encodes too.
			decoded, err := d.Decode(t.Context(), NewRecord("t", nil, got, nil).Value)
			if err != nil {
				t.Fatal(err)
			}
			checkEncodings(t, "PROTOBUF", []example{{name: text, schema: schema, payload: string(decoded.JSON)}})
		}
	}
}

func TestEncodeProtobuf(t *testing.T) {
	const closed = `message M { required E a = 1; enum E { X = 1; } }`
	const wrapped = `syntax = "proto3"; import "confluent/type/decimal.proto"; import "google/protobuf/any.proto";
		message M { confluent.type.Decimal a = 1; google.protobuf.Any b = 2; }`
	checkEncodings(t, "PROTOBUF", []example{
		{"unknown field", proto3("int32 a = 1;"), `{"b":1}`, `error: no field "b"`},
		{"repeated key", proto3("map<int32, int32> m = 1;"), `{"m":{"1":5,"01":6}}`, "error: this key twice"},
		{"both names", proto3("int32 a_b = 1;"), `{"a_b":1,"aB":2}`, "error: given twice"},
		{"oneof", proto3("oneof o { int32 a = 1; int32 b = 2; }"), `{"a":1,"b":2}`, "error: only one of"},
		{"range", proto3("M m = 1; repeated uint32 a = 2;"), `{"m":{"a":[0,-1]}}`, `error: field "m.a.1": got -1, want the type uint32`},
		{"null in a list", proto3("repeated string a = 1;"), `{"a":[null]}`, "error: got null, want a string"},
		{"required", closed, `{"a":null}`, `error: required field "a"`},
		{"closed enum", closed, `{"a":2}`, "error: want a value of the enum M.E"},
		{"undefined type", proto3("Other a = 1;"), `{"a":{}}`, "error: lacks a reference"},
		{"no object", proto3(""), `[]`, "error: want a message"},
		{"decimal and any", wrapped, `{"a":-40.00,"b":{"type_url":"x/M","value":{"a":1,"b":{"type_url":"x/Other","value":"AQ=="}}}}`, ""},
	})
}

func TestEncoderSelectsVersionAndMessage(t *testing.T) {
	d, registry := newDecoder(t)
	registry.Register("avro", fakeregistry.Schema{Text: `"int"`})
	registry.Register("avro", fakeregistry.Schema{Text: `"boolean"`})
	registry.Import("zero", 0, fakeregistry.Schema{Text: `"long"`})
	registry.Register("json", fakeregistry.Schema{Type: "JSON", Text: `{}`})
	registry.Register("proto", fakeregistry.Schema{Type: "PROTOBUF", Text: `syntax = "proto3"; package p;
		message A { map<int32, int32> m = 1; message C { int32 ac = 1; } } message B { int32 b = 1; message C { int32 bc = 1; } }`})

	for subject, want := range map[Subject]string{
		{Name: "avro"}:                    "true",
		{Name: "avro", Version: 1}:        "7",
		{Name: "avro", Version: 3}:        `error: version 3 of subject "avro": not found`,
		{Name: "avro", Message: "A"}:      "error: no message to choose",
		{Name: "zero"}:                    "1",
		{Name: "absent"}:                  "error: not found",
		{Name: "json"}:                    "error: only Avro and Protobuf",
		{Name: "proto"}:                   `{"m":{"1":2}}`,
		{Name: "proto", Message: "B"}:     `{"b":1}`,
		{Name: "proto", Message: "A.C"}:   `{"ac":1}`,
		{Name: "proto", Message: "p.B.C"}: `{"bc":1}`,
		{Name: "proto", Message: "C"}:     "error: such as p.A.C",
		{Name: "proto", Message: "D"}:     "error: no message",
	} {
		e, err := d.NewEncoder(t.Context(), subject)
		if part, fails := strings.CutPrefix(want, "error: "); fails || err != nil {
			if !fails || err == nil || !strings.Contains(err.Error(), part) {
				t.Errorf("%+v: got the error %v, want %s", subject, err, want)
			}
			continue
		}

		encoded, err := e.Encode([]byte(want))
		if tombstone, _ := e.Encode(nil); err != nil || tombstone != nil {
			t.Fatalf("%+v: error %v, and %q for a tombstone", subject, err, tombstone)
		}
		checkDecode(t, fmt.Sprint(subject), d, encoded, want)
	}

	registry.Intercept(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	if _, err := d.NewEncoder(t.Context(), Subject{Name: "avro"}); !errors.Is(err, ErrUnavailable) {
		t.Errorf("during an outage: got the error %v, want ErrUnavailable", err)
	}
}

func TestSubjectWithAWriteRuleIsRejected(t *testing.T) {
	const encrypt = `{"name":"encryptCard","kind":"TRANSFORM","type":"ENCRYPT","mode":"WRITEREAD","tags":["PCI"]}`
	const check = `{"name":"positive","kind":"CONDITION","type":"CEL","mode":"WRITE","expr":"message > 0"}`
	const disabled, onRead = `{"name":"off","mode":"WRITE","disabled":true}`, `{"name":"mask","mode":"READ"}`
	for rules, want := range map[string]string{
		`{"domainRules":[` + encrypt + `]}`:                               `rule "encryptCard"`,
		`{"domainRules":[` + disabled + `,` + onRead + `,` + check + `]}`: `rule "positive"`,
		`{"encodingRules":[` + encrypt + `]}`:                             `rule "encryptCard"`,
		`{"domainRules":[` + check + `],"enableAt":"GATEWAY"}`:            `rule "positive"`,
		`{"domainRules":[{"name":"modeless"}]}`:                           `rule "modeless"`,
		`{"domainRules":"all"}`:                                           "invalid ruleSet",

		`null`: "",
		`{"domainRules":[` + disabled + `,` + onRead + `]}`:   "",
		`{"migrationRules":[{"name":"up","mode":"UPGRADE"}]}`: "",
		`{"domainRules":[` + check + `],"enableAt":"NONE"}`:   "",
	} {
		d, registry := newDecoder(t)
		id := registry.Register("t-value", fakeregistry.Schema{Text: `"long"`, RuleSet: []byte(rules)})
		_, err := d.NewEncoder(t.Context(), Subject{Name: "t-value"})
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got the error %v, want %q", rules, err, want)
		}
		checkDecode(t, rules, d, fakeregistry.Frame(id, []byte(longs(7))), "7")
	}
}

// FuzzEncode checks that any schema and text give an error, or data that decodes.
func FuzzEncode(f *testing.F) {
	for isAvro, examples := range map[bool][]example{true: avroExamples(), false: protobufExamples()} {
		for _, e := range examples {
			f.Add(isAvro, e.schema, e.want)
		}
	}

	l := limitsFor(memlimit.Plan{})
	f.Fuzz(func(t *testing.T, isAvro bool, schema, text string) {
		s, err := parse(map[bool]string{false: "PROTOBUF"}[isAvro], []source{{text: schema}}, l)
		if err != nil {
			return
		}
		e := Encoder{decoder: &Decoder{limits: l}, schema: s, prefix: []byte{}}
		if !isAvro {
			if e.message, e.prefix, err = s.protobuf.appendIndexes(nil, ""); err != nil {
				return
			}
		}

		encoded, err := e.encode([]byte(text))
		if err != nil {
			return
		}
		if _, err := s.decode(encoded, l); err != nil && !errors.Is(err, errTooDeep) && !strings.Contains(err.Error(), "above the limit") {
			t.Errorf("%s is encoded as %x, which does not decode: %v", text, encoded, err)
		}
	})
}

// A resent record must have the same bytes. proto.Marshal would write b before a, and y before z.
func TestProtobufEncodingKeepsTheOrderOfOneofsAndMaps(t *testing.T) {
	schema := proto3("oneof o { int32 a = 1; } int32 b = 2; map<string, int32> m = 3;")
	_, got, err := encodeWith(t, "PROTOBUF", schema, `{"m":{"z":1,"y":2},"b":2,"a":1}`)

	want := varint(1, 1) + varint(2, 2) + delimited(3, delimited(1, "z"), varint(2, 1)) + delimited(3, delimited(1, "y"), varint(2, 2))
	if err != nil || string(got[headerBytes:]) != first+want {
		t.Errorf("got %x and the error %v, want the payload %x", got, err, want)
	}
}
