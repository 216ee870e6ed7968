package textfile

import (
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"
)

func encode(text string, order binary.AppendByteOrder) string {
	var data []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		data = order.AppendUint16(data, unit)
	}
	return string(data)
}

func le(text string) string { return encode(text, binary.LittleEndian) }
func be(text string) string { return encode(text, binary.BigEndian) }

func TestReaderDecodesHoweverTheInputIsSplit(t *testing.T) {
	text := "invoice-1:40 € 😀 \uFFFD\r\n上:2\n"
	long := strings.Repeat(text, 2000)
	cases := map[string]string{BOM + text: text, BOM: "", BOM + long: long, le(BOM + long): long, be(BOM + text): text, le(BOM): ""}
	for _, same := range []string{"", "a", text, "a\n" + BOM + "b\n", "\xef\xbb", "\xff\n", "caf\xe9\n", "a\x00b\n",
		"\x1f\x8b\x08", le("a\n"), "\uFFFD\xff"} {
		cases[same] = same
	}
	for in, want := range cases {
		for _, wrap := range []func(io.Reader) io.Reader{iotest.OneByteReader, iotest.HalfReader, iotest.DataErrReader} {
			if got, err := io.ReadAll(NewReader(wrap(strings.NewReader(in)))); err != nil || string(got) != want {
				t.Errorf("reading %.40q = %.40q, %v, want %.40q", in, got, err, want)
			}
		}
	}
}

func TestDecodeRejectsWhatItCannotConvertExactly(t *testing.T) {
	for in, want := range map[string]string{
		"a\n\nZ\xfcrich":                          "line 3: invalid UTF-8",
		BOM + "a\n\xff":                           "line 2: invalid UTF-8",
		le("a=1\r\n"):                             "line 1: invalid UTF-8 or a NUL",
		"\xff\xfe\x00\x00a\x00\x00\x00":           "line 1: invalid UTF-16", // UTF-32
		le(BOM+"a\n") + "b":                       "line 2: invalid UTF-16",
		le(BOM+"a") + "\x00\xd8":                  "line 1: invalid UTF-16",
		be(BOM+"\uFFFD") + "\xdc\x00" + be("a\n"): "line 1: invalid UTF-16",
		le(BOM+strings.Repeat("😀\n", 5000)) + "\x00\xd8a\x00": "line 5001: invalid UTF-16",
	} {
		if _, err := Decode([]byte(in)); !errors.Is(err, ErrEncoding) || !strings.Contains(err.Error(), want) {
			t.Errorf("Decode(%.40q): error = %v, want %q", in, err, want)
		}
		_, err := io.ReadAll(NewReader(iotest.HalfReader(strings.NewReader(in))))
		if strings.HasSuffix(want, "UTF-16") && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("reading %.40q: error = %v, want %q", in, err, want)
		}
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func TestReaderReturnsALineWithoutReadingFurther(t *testing.T) {
	for in, want := range map[string]string{"\n": "\n", "a\n": "a\n", BOM + "\n": "\n", le(BOM + "a\n"): "a\n", be(BOM + "\n"): "\n"} {
		blocked := readerFunc(func([]byte) (int, error) {
			t.Errorf("%q: read past the first line", in)
			return 0, io.EOF
		})
		got := make([]byte, 16)
		n, err := NewReader(io.MultiReader(strings.NewReader(in), blocked)).Read(got)
		if err != nil || string(got[:n]) != want {
			t.Errorf("%q: Read = %q, %v, want %q", in, got[:n], err, want)
		}
	}
}

func TestParseProperties(t *testing.T) {
	type assignment struct {
		name, value string
		line        int
	}
	same := func(p Property, a assignment) bool { return a == assignment{p.Name, p.Value, p.Line} }
	for in, want := range map[string][]assignment{
		"":                                 nil,
		"a=1\r\nb:2\rc 3\n\n \td\f = : 4 ": {{"a", "1", 1}, {"b", "2", 2}, {"c", "3", 3}, {"d", ": 4 ", 5}},
		"# c\\\n ! d\na=1 # e\na\n=x":      {{"a", "1 # e", 3}, {"a", "", 4}, {"", "x", 5}},
		"a=1,\\\r\n   2,\\\n #3\nb=\\\\\n": {{"a", "1,2,#3", 1}, {"b", `\`, 4}},
		"a=1\\\n\nb=2\\":                   {{"a", "1", 1}, {"b", "2", 3}},
		`a\ b\=\:=\t\n\f\r\z\é\ `:          {{"a b=:", "\t\n\f\rzé ", 1}},
		`\u0061=\u20aC\ud83d\ude00`:        {{"a", "€😀", 1}},
		BOM + "a=1\n" + BOM + "b=2":        {{"a", "1", 1}, {"b", "2", 2}},
		BOM + "a=é":                        {{"a", "é", 1}},
		le(BOM + "#\r\na=é\r\n"):           {{"a", "é", 2}},
	} {
		if got, err := ParseProperties([]byte(in)); err != nil || !slices.EqualFunc(got, want, same) {
			t.Errorf("ParseProperties(%q) = %+v, %v, want %+v", in, got, err, want)
		}
	}
	for in, want := range map[string]string{
		"a=1\nb=C:\\users": "line 2: invalid escape",
		`a=\u12`:           "line 1: invalid escape",
		`a=\ud83d!`:        "line 1: unpaired surrogate",
		"a=1\nb=caf\xe9":   "line 2: invalid UTF-8",
	} {
		if _, err := ParseProperties([]byte(in)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseProperties(%q): error = %v, want %q", in, err, want)
		}
	}
}

func TestLikelyMistakesInPropertiesGetAWarning(t *testing.T) {
	for value, want := range map[string]bool{
		"a # b": true, " # b": true, "a\t#b": true, `C:\kafka\data`: true, `C:\temp`: true, `.\run`: true, `\\host\Share`: true,
		"a#b": false, `a \# b`: false, `C\:\\kafka`: false, `a\nb\u00e9\=`: false, "a,\\\n b": false,
	} {
		got, err := ParseProperties([]byte("name=" + value))
		if err != nil || (got[0].Warning != "") != want {
			t.Errorf("%s: got %+v, %v; want a warning: %t", value, got, err, want)
		}
		if got, _ := ParseProperties(FormatProperties(map[string]string{"name": value})); got[0].Warning != "" {
			t.Errorf("%s: got a warning about a generated file: %+v", value, got)
		}
	}
}

func TestDecodeDropsTheMarksOfEmptyFilesAmongJoinedOnes(t *testing.T) {
	if got, err := Decode([]byte(BOM + BOM + "a\n" + BOM + BOM + "b\n")); err != nil || string(got) != "a\nb\n" {
		t.Errorf("Decode = %q, %v, want the two lines without marks", got, err)
	}
}
