package schemaregistry

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
)

// first is the message indexes of a file's first message.
const first = "\x00"

func varint(number protowire.Number, n uint64) string {
	return string(protowire.AppendVarint(protowire.AppendTag(nil, number, protowire.VarintType), n))
}

func delimited(number protowire.Number, parts ...string) string {
	return string(protowire.AppendString(protowire.AppendTag(nil, number, protowire.BytesType), strings.Join(parts, "")))
}

// proto3 returns a file with one message M.
func proto3(fields string, imports ...string) string {
	text := `syntax = "proto3";`
	for _, path := range imports {
		text += fmt.Sprintf("import %q;", path)
	}
	return text + "message M {" + fields + "}"
}

// wellKnown returns a file whose message has one field v of a well-known type.
func wellKnown(name string) string {
	return proto3("google.protobuf."+name+" v = 1;", "google/protobuf/any.proto")
}

func protobufExamples() []example {
	const twoNested = `map<int32, int32> m = 1; message A { int32 a = 1; } message B { int32 b = 1; }`
	const explicitEntry = `repeated MEntry m = 1; message MEntry { option map_entry = true; string key = 1; int32 value = 2; }
		message A { int32 a = 1; } message B { int32 b = 1; }`
	return []example{
		{"declared order", proto3("int32 b_b = 2; int32 aA = 1;"), first + varint(1, 1) + varint(2, 2) + varint(1, 3), `{"b_b":2,"aA":3}`},
		{"merged message", proto3("M m = 1; int32 a = 2; int32 b = 3;"), first + delimited(1, varint(2, 1)) + delimited(1, varint(3, 2)), `{"m":{"m":null,"a":1,"b":2},"a":0,"b":0}`},
		{"last of a oneof", proto3("oneof o { int32 a = 1; int32 b = 2; }"), first + varint(2, 2) + varint(1, 1), `{"a":1}`},
		{"packed and not", proto3("repeated sint64 a = 1;"), first + varint(1, 1) + delimited(1, "\x02\x03"), `{"a":[-1,1,-2]}`},
		{"fixed sizes", proto3("repeated fixed32 a = 1; float b = 2;"), first + delimited(1, "\xff\xff\xff\xff") + "\x15\x00\x00\xc0\x3f", `{"a":[4294967295],"b":1.5}`},
		{
			"map", proto3("map<bool, M> m = 1;"),
			first + delimited(1, varint(1, 1), delimited(2, varint(9, 9))) + delimited(1), `{"m":{"true":{"m":{},"#9":[9]},"false":{"m":{}}}}`,
		},
		{"enum", proto3("enum E { option allow_alias = true; X = 0; Y = 0; } E a = 1; E b = 2;"), first + varint(2, 7), `{"a":"X","b":7}`},
		{"reserved", proto3(`reserved 1; reserved "a"; enum E { X = 0; reserved "Y"; }`), first, `{}`},
		{"unknown fields", proto3(""), first + varint(7, 1) + delimited(7, "a"), `{"#7":[1,"YQ=="]}`},
		{
			"proto2", `message M { required int32 a = 1; optional int32 b = 2 [default = 5]; optional group G = 3 { optional int32 c = 4; }
				extensions 9 to 10; } extend M { optional int32 e = 9; }`,
			first + varint(1, 0) + "\x1b" + varint(4, 1) + "\x1c" + varint(9, 2), `{"a":0,"b":5,"g":{"c":1},"#9":[2]}`,
		},
		{
			"edition", `edition = "2023"; option features.field_presence = IMPLICIT;
				message M { int32 a = 1; int32 b = 2 [features.field_presence = EXPLICIT]; }`, first, `{"a":0,"b":null}`,
		},
		{"explicit first index", proto3(""), longs(1, 0), `{}`},
		{"index beside a map", proto3(twoNested), longs(2, 0, 1), `{"b":0}`},
		{"index that counts a map", proto3(twoNested), longs(2, 0, 2), `{"b":0}`},
		{"index beside an explicit entry", proto3(explicitEntry), longs(2, 0, 1), `{"a":0}`},
		{"list of pairs", proto3("repeated P m = 1; message P { int32 key = 1; int32 value = 2; }"), first + delimited(1), `{"m":[{"key":0,"value":0}]}`},
		{"explicit entry", proto3(explicitEntry), first + delimited(1, delimited(1, "k")), `{"m":{"k":0}}`},
		{
			"Confluent's decimal", proto3(`confluent.type.Decimal d = 1 [(confluent.field_meta) = { params: [{ key: "scale" }] }];`, "confluent/meta.proto", "confluent/type/decimal.proto"),
			first + delimited(1, delimited(1, "\x04\xe2"), varint(3, 2)), `{"d":12.50}`,
		},
		{"money", proto3("google.type.Money m = 1;", "google/type/money.proto"), first + delimited(1, delimited(1, "EUR")), `{"m":{"currency_code":"EUR","units":0,"nanos":0}}`},
		{"interval", proto3("google.type.Interval i = 1;", "google/type/interval.proto"), first + delimited(1, delimited(1)), `{"i":{"start_time":"1970-01-01T00:00:00Z","end_time":null}}`},
		{"time beyond the calendar", wellKnown("Timestamp"), first + delimited(1, varint(1, 1e15)), `{"v":{"seconds":1000000000000000,"nanos":0}}`},
		{"whole duration", wellKnown("Duration"), first + delimited(1, varint(1, 10)), `{"v":"10s"}`},
		{"unknown Any", wellKnown("Any"), first + delimited(1, delimited(1, "x/Y"), delimited(2, "a")), `{"v":{"type_url":"x/Y","value":"YQ=="}}`},
		{"import of a file", proto3("/* { */ int32 a = 1; // {\nX x = 2;", "/etc/passwd"), first, `{"a":0,"x":null}`},

		{
			"innermost scope first", `syntax = "proto3"; package a.b; message M { T x = 1; .a.b.T y = 2; b.T z = 3; M.T w = 4; enum T { IN = 0; } } enum T { OUT = 0; }`,
			first, `{"x":"IN","y":"OUT","z":"OUT","w":"IN"}`,
		},
		{"map of an undefined type", proto3("map<int32, X> m = 1;"), first + delimited(1), `{"m":{"0":null}}`},
		{"own Timestamp", proto3("Timestamp t = 1; message Timestamp {}"), first + delimited(1), `{"t":{}}`},

		{"one number twice", proto3("int32 a = 1; int32 b = 1;"), first, "error: two fields with the number 1"},
		{"undefined type", proto3("X x = 1;", "x.proto"), first + delimited(1), `error: type "X" is not defined`},
		{"syntax", "message {", first, "error: invalid protobuf schema: schema:1:9"},
		{"no indexes", proto3(""), "", "error: invalid message indexes"},
		{"huge number of indexes", proto3(""), longs(1e18, 0), "error: invalid message indexes"},
		{"index", proto3(""), longs(1, -1), "error: index -1 is not"},
		{"trailing byte", proto3("int32 a = 1;"), first + varint(1, 1) + "\x00", "error: malformed"},
		{"huge length", proto3("bytes a = 1;"), first + "\x0a\xff\xff\xff\xff\x0f", "error: malformed"},
		{"wire type", proto3("string a = 1;"), first + varint(1, 1), "error: wrong wire type"},
		{"packed list cut short", proto3("repeated double a = 1;"), first + delimited(1, "abc"), "error: ends inside"},
		{"huge scale", proto3("confluent.type.Decimal d = 1;", "confluent/type/decimal.proto"), first + delimited(1, varint(3, 2e9)), "error: limit of 1000 digits"},
		{"empty wrapper that contains itself", `syntax = "proto3"; package google.protobuf; message Struct { Struct s = 1; }`, first + delimited(1), "null"},
	}
}

func TestProtobuf(t *testing.T) {
	nest := func(levels int, wrap func(string) string) (data string) {
		for range levels {
			data = wrap(data)
		}
		return data
	}
	inField := func(inner string) string { return delimited(1, inner) }
	var wide strings.Builder
	for i := 2; i < 1000; i++ {
		fmt.Fprintf(&wide, "int32 f%d = %d;", i, i)
	}
	checkExamples(t, "PROTOBUF", append(protobufExamples(), []example{
		{"deep value", proto3("M m = 1;"), first + nest(1000, inField), "error: nested more than"},
		{"deep groups", proto3("M m = 1;"), first + strings.Repeat("\x0b", 1e5), "error: malformed"},
		{
			"large nested groups", proto3("M m = 1; bytes b = 2;"),
			first + strings.Repeat("\x0b", 80) + delimited(2, strings.Repeat("x", 256<<10)) + strings.Repeat("\x0c", 80), "error: groups and split",
		},
		{"deep list", wellKnown("ListValue"), first + inField(nest(1000, func(s string) string { return delimited(1, delimited(6, s)) })), "error: nested more than"},
		{"deep Any", wellKnown("Any"), first + inField(nest(200, func(s string) string { return delimited(1, "google.protobuf.Any") + delimited(2, s) })), "error: nested more than"},
		{"deep wrappers", `syntax = "proto3"; package google.protobuf; message Struct { Struct s = 1; }`, first + nest(1000, inField), "error: nested more than"},
		{"deep schema", strings.Repeat("message M {", 1e4), first, "error: nested more than"},
		{"deep option", "/*'*/ option (o) = " + strings.Repeat("{a", 1e5), first, "error: nested more than"},
		{"long name", "message " + strings.Repeat("M", 1e3) + " {}", first, "error: a name is above"},
		{"one field many times", proto3(strings.Repeat("optional M m = 1;", 1000)), first, `error: field "m" is declared twice`},
		{"many scopes", "package a" + strings.Repeat(".a", 50) + "; message M {}", first, "error: more than 32 parts"},
		{"many elements", strings.Repeat(";", 1e5), first, "error: brackets and separators"},
		{"many defaults", proto3("repeated M m = 1;" + wide.String()), first + strings.Repeat(delimited(1), 1000), "error: above the limit"},
		{"many unset members", proto3("repeated M m = 1; oneof o {" + wide.String() + "}"), first + strings.Repeat(delimited(1), 1000), "error: above the limit"},
		{"many fields", proto3("int32 a = 1;"), first + strings.Repeat(varint(1, 1), protobufFieldsMax+1), "error: fields"},
		{
			"large message split at each level", proto3("M m = 1; bytes b = 2;"),
			first + nest(80, func(s string) string {
				return inField(cmp.Or(s, delimited(2, strings.Repeat("x", 256<<10)))) + inField("")
			}), "error: split messages",
		},
	}...))
}

// The linkers of protocompile and protodesc reject each of these.
func TestSchemasThatOnlyProtocRejectsAreRead(t *testing.T) {
	const syntax = `syntax = "proto3";`
	for name, sources := range map[string][]source{
		"two versions of a reference": {
			{"c.proto", syntax + "message C {}"}, {"c.proto", syntax + "message C { int32 x = 1; }"}, {"", proto3("C c = 1;", "c.proto")},
		},
		"one enum value in two files": {
			{"a.proto", syntax + "enum A { NONE = 0; }"}, {"b.proto", syntax + "enum B { NONE = 0; }"}, {"", proto3("A a = 1; B b = 2;")},
		},
		"enum values that differ in a prefix": {{"", proto3("E e = 1;") + "enum E { E_A = 0; A = 1; }"}},
		"closed enum in proto3":               {{"a.proto", `syntax = "proto2"; enum A { X = 1; }`}, {"", proto3("A a = 1;", "a.proto")}},
		"undefined type in another message":   {{"", proto3("int32 a = 1;") + "message Other { Missing m = 1; }"}},
	} {
		if _, err := parseProtobuf(sources, protoElementsMax); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
