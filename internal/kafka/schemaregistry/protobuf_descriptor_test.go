package schemaregistry

import (
	"encoding/base64"
	"strings"
	"testing"

	"github.com/bufbuild/protocompile/linker"
	"github.com/bufbuild/protocompile/options"
	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	_ "google.golang.org/protobuf/types/known/apipb"
	_ "google.golang.org/protobuf/types/known/durationpb"
	_ "google.golang.org/protobuf/types/known/emptypb"
	_ "google.golang.org/protobuf/types/known/fieldmaskpb"
	_ "google.golang.org/protobuf/types/known/structpb"
	_ "google.golang.org/protobuf/types/known/timestamppb"
	_ "google.golang.org/protobuf/types/known/wrapperspb"
)

func compile(t *testing.T, text string) linker.Result {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	handler := reporter.NewHandler(nil)
	tree, err := parser.Parse("s.proto", strings.NewReader(text), handler)
	check(err)
	parsed, err := parser.ResultFromAST(tree, true, handler)
	check(err)

	var imports linker.Files
	for _, path := range parsed.FileDescriptorProto().Dependency {
		known, err := protoregistry.GlobalFiles.FindFileByPath(path)
		check(err)
		file, err := linker.NewFileRecursive(known)
		check(err)
		imports = append(imports, file)
	}

	linked, err := linker.Link(parsed, imports, nil, handler)
	check(err)
	_, err = options.InterpretOptions(linked, handler)
	check(err)
	return linked
}

// compiled returns a .proto text as a descriptor in base64.
func compiled(t *testing.T, text string) string {
	t.Helper()
	b, err := proto.Marshal(compile(t, text).FileDescriptorProto())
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
		{"many messages", encode(strings.Repeat(delimited(4), 300_000)), first, "error: more than 50000"},
	})
}

// The built-in declarations must have each message, enum and field of the real files.
func TestBuiltinsMatchTheWellKnownTypes(t *testing.T) {
	var paths []string
	for name := range strings.FieldsSeq("any api descriptor duration empty field_mask source_context struct timestamp type wrappers") {
		paths = append(paths, "google/protobuf/"+name+".proto")
	}
	text := proto3("", paths...)
	s, err := parseProtobuf([]source{{text: text}}, protoElementsMax)
	if err != nil {
		t.Fatal(err)
	}

	imports := compile(t, text).Imports()
	for i := range imports.Len() {
		for j := range imports.Get(i).Messages().Len() {
			want := imports.Get(i).Messages().Get(j)
			m := s.protobuf.types.find(string(want.FullName()))
			if m == nil {
				t.Fatalf("%s is missing", want.FullName())
			}
			for k := range want.Fields().Len() {
				field := want.Fields().Get(k)
				f := m.byNumber[field.Number()]
				if f == nil || f.name != string(field.Name()) || f.kind != field.Kind() || f.list != (field.Cardinality() == protoreflect.Repeated) ||
					f.enum != nil && len(f.enum.numbers) != field.Enum().Values().Len() {
					t.Errorf("%s is declared as %+v", field.FullName(), f)
				}
			}
		}
	}
}
