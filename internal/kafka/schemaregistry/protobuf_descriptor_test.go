package schemaregistry

import (
	"encoding/base64"
	"strings"
	"testing"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/protoutil"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

func compile(t testing.TB, text string) protoreflect.FileDescriptor {
	t.Helper()
	resolver := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(map[string]string{"m.proto": text})}
	files, err := (&protocompile.Compiler{Resolver: protocompile.WithStandardImports(resolver)}).Compile(t.Context(), "m.proto")
	if err != nil {
		t.Fatal(err)
	}
	return files[0]
}

// compiled returns a .proto text as a descriptor in base64.
func compiled(t testing.TB, text string) string {
	t.Helper()
	b, err := proto.Marshal(protoutil.ProtoFromFileDescriptor(compile(t, text)))
	if err != nil {
		t.Fatal(err)
	}
	return base64.StdEncoding.EncodeToString(b)
}

func TestTextAndDescriptorDecodeAlike(t *testing.T) {
	const defaults = `syntax = "proto2"; package shop; enum E { option allow_alias = true; X = 3; Y = -1; Z = -1; }
		message M {
			optional string a = 1 [default = "EUR"]; optional bytes b = 2 [default = "\000\xff'\"\\"];
			optional int32 c = 3 [default = -0x10]; optional sint64 d = 4 [default = -5];
			optional fixed64 e = 5 [default = 18446744073709551615]; optional sfixed32 f = 6 [default = -1];
			optional float g = 7 [default = 0.1]; optional double h = 8 [default = -inf];
			optional bool i = 9 [default = true]; optional E j = 10 [default = Z];
			optional string k = 11 [default = ""]; optional int32 l = 12;
			oneof o { int32 m = 13 [default = 1]; }
		}`
	const rest = `"b":"AP8nIlw=","c":-16,"d":-5,"e":18446744073709551615,"f":-1,"g":0.1,"h":"-Infinity","i":true,"j":"Y","k":"","l":null}`
	for _, e := range []example{
		{"defaults", defaults, first, `{"a":"EUR",` + rest},
		{"empty value beside a default", defaults, first + delimited(1), `{"a":"",` + rest},
		{
			"proto3", proto3("map<string, M> m = 1; optional int32 a = 2; oneof o { int32 b = 3; } google.protobuf.Timestamp t = 4;", "google/protobuf/timestamp.proto"),
			first + delimited(1, delimited(1, "k")) + delimited(4), `{"m":{"k":{"m":{},"a":null,"t":null}},"a":null,"t":"1970-01-01T00:00:00Z"}`,
		},
		{
			"edition", `edition = "2023"; option features.field_presence = IMPLICIT;
				message M { int32 a = 1; int32 b = 2 [features.field_presence = EXPLICIT]; }`, first, `{"a":0,"b":null}`,
		},
		{
			"type.proto", proto3("google.protobuf.EnumValue v = 1;", "google/protobuf/type.proto"),
			first + delimited(1, delimited(1, "A")), `{"v":{"name":"A","number":0,"options":[]}}`,
		},
		{
			"descriptor.proto", proto3("google.protobuf.OneofDescriptorProto v = 1;", "google/protobuf/descriptor.proto"),
			first + delimited(1, delimited(1, "A")), `{"v":{"name":"A","options":null}}`,
		},
	} {
		checkExamples(t, "PROTOBUF", []example{e, {e.name + " as a descriptor", compiled(t, e.schema), e.payload, e.want}})
	}
}

func TestDescriptors(t *testing.T) {
	nested := ""
	for range 2 * depthMax {
		nested = delimited(3, nested)
	}
	encode := func(b string) string { return base64.StdEncoding.EncodeToString([]byte(b)) }
	checkExamples(t, "PROTOBUF", []example{
		{"index that counts a map", compiled(t, proto3("map<int32, int32> m = 1; message A { int32 a = 1; } message B {}")), longs(2, 0, 1), `{"a":0}`},
		{"other base64", encode("\xff\xff\xff"), first, "error: neither a .proto file nor a descriptor"},
		{"deep", encode(delimited(4, nested)), first, "error: neither a .proto file nor a descriptor"},
		{
			"oneof that is not declared", encode(delimited(4, delimited(1, "M"), delimited(2, delimited(1, "a"), varint(3, 1), varint(5, 5), varint(9, 7)))),
			first, "error: cannot be linked",
		},
		{"many messages", encode(strings.Repeat(delimited(4), 300_000)), first, "error: more than 50000"},
	})
}
