package schemaregistry

import (
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/oncemq/oncemq/internal/base/textfile"
)

// files are the contents of files, by path.
type files map[string]string

func (f files) load(cfg FileConfig) (*File, error) {
	cfg.Open = func(path string) (io.ReadCloser, error) {
		text, ok := f[filepath.ToSlash(path)]
		if !ok {
			return nil, fs.ErrNotExist
		}
		return io.NopCloser(strings.NewReader(text)), nil
	}
	return LoadFile(cfg)
}

func (f files) decoder(t *testing.T, cfg FileConfig) *Decoder {
	t.Helper()
	file, err := f.load(cfg)
	if err != nil {
		t.Fatalf("%s: %v", cfg.Path, err)
	}
	return WithFiles(nil, nil, file, nil)
}

func TestFileEncodesWithAndWithoutAPrefix(t *testing.T) {
	all := files{
		"r.avsc":     record("R", `"long"`),
		"bytes.avsc": decimal(2),
		"types.avsc": "[" + record("n.A", `"int"`) + "," + record("n.B", `"A"`) + "]",
		"half.avsc":  avroRecord(`{"name":"a","type":"string","default":"\ud800"}`),
		"one.proto":  proto3("int32 a = 1;"),
		"two.proto":  `syntax = "proto3"; package shop; import "one.proto"; message A { int32 a = 1; } message B { int32 b = 1; }`,
	}
	nine, seven := new(int32(9)), varint(1, 7)
	for _, c := range []struct {
		path, message string
		id            *int32
		text, want    string
	}{
		{path: "r.avsc", text: `{"a":7}`, want: longs(7)},
		{path: "r.avsc", id: nine, text: `{"a":7}`, want: framed(9, longs(7))},
		{path: "r.avsc", text: `{"a":7.5}`, want: `error: with the avro file: field "a"`},
		{path: "bytes.avsc", text: "0.07", want: longs(1) + "\x07"},
		{path: "bytes.avsc", id: nine, text: "0.07", want: framed(9, "\x07")},
		{path: "types.avsc", message: "n.B", text: `{"a":{"a":7}}`, want: longs(7)},
		{path: "half.avsc", text: `{}`, want: "error: not valid Unicode"},
		{path: "one.proto", text: `{"a":7}`, want: seven},
		{path: "one.proto", text: `{"a":0}`, want: ""},
		{path: "one.proto", id: nine, text: `{"a":7}`, want: framed(9, first+seven)},
		{path: "two.proto", text: `{"a":7}`, want: "error: several messages"},
		{path: "two.proto", message: "B", text: `{"b":7}`, want: seven},
		{path: "two.proto", message: "B", id: nine, text: `{"b":7}`, want: framed(9, longs(1, 1)+seven)},
		{path: "two.proto", message: "M", id: nine, text: `{"a":7}`, want: `error: no message "M"`},
	} {
		file, err := all.load(FileConfig{Path: c.path, Message: c.message})
		if err != nil {
			t.Fatalf("%s: %v", c.path, err)
		}

		var encoded []byte
		e, err := file.NewEncoder(c.id, nil)
		if err == nil {
			encoded, err = e.Encode([]byte(c.text))
		}
		if part, fails := strings.CutPrefix(c.want, "error: "); fails {
			if !strings.Contains(fmt.Sprint(err), part) {
				t.Errorf("%s with %s: got the error %v, want %q", c.path, c.text, err, part)
			}
		} else if err != nil || encoded == nil || string(encoded) != c.want {
			t.Errorf("%s with %s: got %q and the error %v, want %q", c.path, c.text, encoded, err, c.want)
		}
	}
}

func TestFileDecodesWithAndWithoutAPrefix(t *testing.T) {
	all := files{
		"r.avsc":      record("R", `"long"`),
		"zeros.avsc":  record("R", `"int"`, `"int"`, `"int"`, `"int"`, `"int"`, `"int"`),
		"bytes.avsc":  decimal(2),
		"either.avsc": `[{"type":"fixed","name":"F","size":5},"null"]`,
		"types.avsc":  "[" + record("n.A", `"int"`) + "," + record("n.B", `"A"`) + "]",
		"one.proto":   proto3("int32 a = 1;"),
		"two.proto":   `syntax = "proto3"; package shop; message A { int32 a = 1; } message B { int32 b = 1; }`,
	}
	seven, second := varint(1, 7), longs(1, 1)
	for _, c := range []struct {
		path, message string
		prefix        Prefix
		data, header  string
		want          string
	}{
		{path: "r.avsc", data: longs(7), want: `{"a":7}`},
		{path: "r.avsc", data: framed(9, longs(7)), want: `{"a":7}`},
		{path: "r.avsc", data: longs(7), header: framed(9, ""), want: `{"a":7}`},
		{path: "r.avsc", data: framed(9, longs(7, 7)), want: "error: bytes follow"},
		{path: "r.avsc", prefix: PrefixNone, data: framed(9, longs(7)), want: "error: bytes follow"},
		{path: "r.avsc", prefix: PrefixConfluent, data: longs(7), want: "error: no schema ID"},
		{path: "zeros.avsc", data: longs(0, 0, 0, 0, 1, 2), want: `{"a":0,"b":0,"c":0,"d":0,"e":1,"f":2}`},
		{path: "bytes.avsc", data: longs(3) + "\x04\x1e\xb0", want: "2700.00"},
		{path: "bytes.avsc", data: framed(1, "\x04\x1e\xb0"), want: "2700.00"},
		{path: "either.avsc", data: framed(1, longs(1)), want: "error: both with and without"},
		{path: "bytes.avsc", prefix: PrefixConfluent, data: framed(1, "\x01"), want: "0.01"},
		{path: "bytes.avsc", prefix: PrefixNone, data: framed(1, "\x01"), want: "error: bytes follow"},
		{path: "types.avsc", message: "n.B", data: longs(7), want: `{"a":{"a":7}}`},

		{path: "one.proto", data: seven, want: `{"a":7}`},
		{path: "one.proto", data: "", want: `{"a":0}`},
		{path: "one.proto", data: framed(9, first+seven), want: `{"a":7}`},
		{path: "one.proto", prefix: PrefixNone, data: framed(9, first+seven), want: "error: malformed"},
		{path: "two.proto", data: seven, want: "error: several messages"},
		{path: "two.proto", data: framed(9, second+seven), want: `{"b":7}`},
		{path: "two.proto", data: seven, header: framed(9, second), want: `{"b":7}`},
		{path: "two.proto", message: "B", data: seven, want: `{"b":7}`},
		{path: "two.proto", message: "shop.B", data: framed(9, second+seven), want: `{"b":7}`},
		{path: "two.proto", message: "A", data: framed(9, second+seven), want: "error: name B, not A"},
	} {
		r := withHeaders(c.data)
		if c.header != "" {
			r = withHeaders(c.data, "__value_schema_id", c.header)
		}
		d := all.decoder(t, FileConfig{Path: c.path, Message: c.message, Prefix: c.prefix})
		checkData(t, fmt.Sprintf("%+q", c), d, r.Value, c.want)
	}
}

func TestFileLeavesOtherDataToTheRegistry(t *testing.T) {
	file, _ := files{"k.avsc": `"long"`}.load(FileConfig{Path: "k.avsc"})
	registry, _ := newDecoder(t)
	r := NewRecord("t", []byte(longs(7)), payment.Avro(), nil)

	d := WithFiles(registry, file, nil, nil)
	checkData(t, "key", d, r.Key, "7")
	checkData(t, "value", d, r.Value, payment.Decoded())

	d = WithFiles(nil, file, nil, nil)
	defer d.Close()
	for name, data := range map[string]Data{"value without a registry": r.Value, "null key": NewRecord("t", nil, nil, nil).Key} {
		if got, err := d.Decode(t.Context(), data); got != nil || err != nil || d.Handles(data) {
			t.Errorf("%s: got %v, %v; want nothing", name, got, err)
		}
	}
}

func TestFileImports(t *testing.T) {
	const head = `syntax = "proto3"; package shop.v1; `
	d := files{
		"/src/shop/v1/pay.proto": head + `import "party.proto"; import "common/money.proto"; import "buf/validate/validate.proto";
			import "google/protobuf/timestamp.proto"; message Pay { Party p = 1; common.Money m = 2; google.protobuf.Timestamp t = 3; }`,
		"/src/shop/v1/party.proto":   head + `import "common/money.proto"; import "shop/v1/pay.proto"; message Party { common.Money limit = 1; }`,
		"/src/common/money.proto":    `syntax = "proto3"; package common; import "currency.proto"; message Money { Currency c = 1; }`,
		"/src/common/currency.proto": `syntax = "proto3"; package common; enum Currency { EUR = 0; }`,
	}.decoder(t, FileConfig{Path: "/src/shop/v1/pay.proto"})
	checkDecode(t, "imports", d, []byte(delimited(1, delimited(1))+delimited(2)), `{"p":{"limit":{"c":"EUR"}},"m":{"c":"EUR"},"t":null}`)
}

func TestFileEncodings(t *testing.T) {
	inUTF16 := func(text string) string {
		b := []byte{0xff, 0xfe}
		for _, unit := range utf16.Encode([]rune(text)) {
			b = append(b, byte(unit), byte(unit>>8))
		}
		return string(b)
	}
	for name, change := range map[string]func(string) string{
		"BOM":    func(text string) string { return textfile.BOM + text },
		"CRLF":   strings.NewReplacer("\n", "\r\n").Replace,
		"CR":     strings.NewReplacer("\n", "\r").Replace,
		"UTF-16": inUTF16,
	} {
		all := files{
			"s.avsc":  change("/* License */\n// Größe\n" + `{"type":"record","name":"R","doc":"\"http://x /*","fields":[{"name":"a","type":"int"}]}`),
			"s.proto": change("// Größe\nsyntax = \"proto3\";\nimport \"e.proto\";\nmessage M { // a comment\nE a = 1;\n}\n"),
			"e.proto": change("// Größe\nsyntax = \"proto3\";\nenum E { X = 0; }\n"),
			"s.txt":   change("\n" + record("R", `"int"`)),
		}
		for path, data := range map[string]string{"s.avsc": longs(7), "s.proto": varint(1, 7), "s.txt": longs(7)} {
			checkDecode(t, name+" "+path, all.decoder(t, FileConfig{Path: path}), []byte(data), `{"a":7}`)
		}
	}
}

func TestFileWarnsOfIgnoredLogicalTypes(t *testing.T) {
	quoted := `{"type":"bytes","logicalType":"decimal","precision":"9","scale":"2"}`
	for text, want := range map[string]int{record("R", decimal(2)): 0, record("R", quoted, `["null",`+quoted+`]`): 1} {
		if file, err := (files{"s.avsc": text}).load(FileConfig{Path: "s.avsc"}); err != nil || len(file.Warnings) != want {
			t.Errorf("%s: got %+v, %v; want %d warnings", text, file, err, want)
		}
	}
}

func TestInvalidFiles(t *testing.T) {
	two := proto3("") + "message B {} enum E { X = 0; }"
	for _, c := range []struct {
		cfg        FileConfig
		text, want string
	}{
		{FileConfig{}, " \n", "empty"},
		{FileConfig{}, "message {", "s.proto:1:9"},
		{FileConfig{}, `syntax = "proto3";`, "no message"},
		{FileConfig{}, proto3("X x = 1;", "x.proto"), `imports were not found: ["x.proto"]`},
		{FileConfig{}, proto3("X x = 1;"), `type "X" is not defined`},
		{FileConfig{}, proto3("") + strings.Repeat(" ", schemaBytesMax), "above the limit"},
		{FileConfig{}, "\xff\xfem\x00e", "line 1: invalid UTF-16"},
		{FileConfig{}, "\n// K\xf6ln\n" + two, "line 2: invalid UTF-8"},
		{FileConfig{Prefix: PrefixNone}, two, "several messages"},
		{FileConfig{Message: "C"}, two, "which has M, B"},
		{FileConfig{Message: "E"}, two, "which has M, B"},
		{FileConfig{Path: "s.avsc"}, "/*\n*/ // one\n" + `{"type":"int",}`, "invalid avro schema: line 3"},
		{FileConfig{Path: "s.txt"}, two, "must end in .proto"},
		{FileConfig{Path: "s.avsc"}, `{"type":`, "invalid avro schema: line 1"},
		{FileConfig{Path: "s.avsc", Message: "Other"}, record("R"), "Other"},
	} {
		c.cfg.Path = cmp.Or(c.cfg.Path, "s.proto")
		if _, err := (files{c.cfg.Path: c.text}).load(c.cfg); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%.50q: got the error %v, want %q", c.text, err, c.want)
		}
	}
}
