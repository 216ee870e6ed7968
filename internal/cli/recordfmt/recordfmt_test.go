package recordfmt

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/twmb/franz-go/pkg/kgo"
	"pgregory.net/rapid"
)

var errTooLong = errors.New("too long")

// TestVectors runs the files in testdata. "print" applies formats, one per line, to a record given
// as JSON. "parse" parses a line, optionally quoted as a Go string, and prints the record as JSON.
func TestVectors(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			var out strings.Builder
			switch d.Cmd {
			case "print":
				record, formats, _ := strings.Cut(d.Input, "\n")
				r := &kgo.Record{Topic: "payments", Partition: 3, Offset: 41}
				if _, err := new(Input).parseJSON([]byte(record), r); err != nil {
					t.Fatalf("%s: %v", d.Pos, err)
				}
				for format := range strings.SplitSeq(formats, "\n") {
					f, err := ParseFormat(format)
					if err != nil {
						fmt.Fprintf(&out, "error: %v\n", err)
						continue
					}
					fmt.Fprintf(&out, "%q\n", f.AppendDecoded(nil, r, nil, nil))
				}
			case "parse":
				text := d.Input
				if unquoted, err := strconv.Unquote(text); err == nil {
					text = unquoted
				}
				r := new(kgo.Record)
				in := input(d)
				if _, err := in.Parse([]byte(text), r); err != nil {
					return fmt.Sprintf("error: %v\n", err)
				}
				if r.Timestamp.IsZero() {
					r.Timestamp = time.UnixMilli(0)
				}
				out.Write(JSON().AppendDecoded(nil, r, nil, nil))
			}
			return out.String()
		})
	})
}

// input builds an Input from the arguments of "parse".
func input(d *datadriven.TestData) (in Input) {
	for _, arg := range d.CmdArgs {
		switch arg.Key {
		case "json":
			in.JSON = true
		case "null":
			in.EmptyIsNull = true
		case "key":
			in.Key = []byte(arg.Vals[0])
		case "separator":
			in.Separator = []byte(arg.Vals[0])
		}
	}
	return in
}

func anyBytes(name string, t *rapid.T) []byte {
	return rapid.OneOf(rapid.Just([]byte(nil)), rapid.SliceOf(rapid.Byte()), rapid.Custom(func(t *rapid.T) []byte { return []byte(rapid.String().Draw(t, "text")) })).Draw(t, name)
}

// Any record encodes to one line of JSON that parses back to the same record.
func TestJSONIsLossless(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := &kgo.Record{Key: anyBytes("key", t), Value: anyBytes("value", t), Timestamp: time.UnixMilli(rapid.Int64Range(-1, 1<<43).Draw(t, "time"))}
		for range rapid.IntRange(0, 3).Draw(t, "headers") {
			want.Headers = append(want.Headers, kgo.RecordHeader{Key: string(anyBytes("name", t)), Value: anyBytes("header", t)})
		}
		line := JSON().AppendDecoded(nil, want, nil, nil)
		if strings.IndexByte(string(line), '\n') != len(line)-1 {
			t.Fatalf("JSON = %q, want one line", line)
		}
		got := new(kgo.Record)
		if _, err := (&Input{JSON: true}).Parse(line, got); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		same := func(a, b []byte) bool { return (a == nil) == (b == nil) && string(a) == string(b) }
		if !same(got.Key, want.Key) || !same(got.Value, want.Value) || !got.Timestamp.Equal(want.Timestamp) ||
			!slices.EqualFunc(got.Headers, want.Headers, func(a, b kgo.RecordHeader) bool { return a.Key == b.Key && same(a.Value, b.Value) }) {
			t.Fatalf("round trip of %s = %s", line, JSON().AppendDecoded(nil, got, nil, nil))
		}
	})
}

// Invalid input causes an error, never a panic, and valid input round-trips.
func FuzzParse(f *testing.F) {
	f.Add([]byte(`{"payload":"a","key":{"base64":"AP8="},"headers":["a",null],"ts":1}`))
	f.Add([]byte(`{"payload":"\ud83d\ude00 \ud83d"}`))
	f.Fuzz(func(t *testing.T, line []byte) {
		r := new(kgo.Record)
		if _, err := (&Input{JSON: true}).Parse(line, r); err != nil {
			return
		}
		again := new(kgo.Record)
		text := JSON().AppendDecoded(nil, r, nil, nil)
		if _, err := (&Input{JSON: true}).Parse(text, again); err != nil || string(JSON().AppendDecoded(nil, again, nil, nil)) != string(text) {
			t.Errorf("%q encodes to %s, which does not round-trip: %v", line, text, err)
		}
	})
}

func TestUnescape(t *testing.T) {
	for text, want := range map[string]string{
		"": "", ":": ":", `\t`: "\t", `\n\r\\`: "\n\r\\", `\x00\xfF.`: "\x00\xff.", "é": "é", `a\tb`: "a\tb",
	} {
		if got, err := Unescape(text); err != nil || string(got) != want {
			t.Errorf("Unescape(%s) = %q, %v, want %q", text, got, err, want)
		}
	}
	for _, text := range []string{`\`, `a\`, `\q`, `\x`, `\x1`, `\xg0`, `\x+1`, `\N`} {
		if got, err := Unescape(text); err == nil {
			t.Errorf("Unescape(%s) = %q, want an error", text, got)
		}
	}
	if _, err := ParseSeparator(""); err == nil {
		t.Error("ParseSeparator accepts an empty separator")
	}
}

// split collects the lines of blocks.
func split(delimiter string, limit int, blocks ...string) (lines []string, err error) {
	s := &Splitter{Delimiter: []byte(delimiter), Max: limit, TooLong: func() error { return errTooLong }}
	s.Line = func(line []byte) error {
		lines = append(lines, string(line))
		return nil
	}
	for _, b := range blocks {
		if err := s.Write([]byte(b)); err != nil {
			return lines, err
		}
	}
	return lines, s.End()
}

func TestSplitter(t *testing.T) {
	for _, c := range []struct {
		blocks string // separated by |
		want   string // separated by |; empty for no lines
		err    error
	}{
		{"", "", nil},
		{"a", "a", nil},
		{"a\n", "a", nil},
		{"a\n\nb\n", "a||b", nil},
		{"a\r\nb", "a\r|b", nil},
		{"a|b|c\nd|\n|e", "abc|d|e", nil},
		{"12345\n", "12345", nil},
		{"123|45|\n", "12345", nil},
		{"x\n123456\ny\n", "x", errTooLong},
		{"x\n123|456", "x", errTooLong},
		{"123456", "", errTooLong},
	} {
		lines, err := split("\n", 5, strings.Split(c.blocks, "|")...)
		if strings.Join(lines, "|") != c.want || !errors.Is(err, c.err) {
			t.Errorf("split(%q) = %q, %v, want %q, %v", c.blocks, lines, err, c.want, c.err)
		}
	}
	if lines, err := split("\n", 5, "\n"); err != nil || !slices.Equal(lines, []string{""}) {
		t.Errorf("empty line: split() = %q, %v", lines, err)
	}
}

// The lines do not depend on the block boundaries.
func TestSplitterBlocks(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		text := rapid.StringMatching(`[a\n]{0,40}`).Draw(t, "text")
		var blocks []string
		for rest := text; rest != ""; {
			n := rapid.IntRange(1, len(rest)).Draw(t, "length")
			blocks, rest = append(blocks, rest[:n]), rest[n:]
		}
		want := strings.Split(text, "\n")
		if want[len(want)-1] == "" {
			want = want[:len(want)-1]
		}
		if lines, err := split("\n", 40, blocks...); err != nil || !slices.Equal(lines, want) {
			t.Fatalf("split(%q) = %q, %v, want %q", blocks, lines, err, want)
		}
	})
}

// A multi-byte delimiter may span two blocks, and an empty delimiter never splits.
func TestSplitterDelimiters(t *testing.T) {
	for _, c := range []struct{ delimiter, blocks, want string }{
		{"=>", "a=>b=|>c>=|=>=", "a|b|c>=|="}, {"aab", "aaa|b", "a"}, {"\x00", "a\n\x00|b\x00", "a\n|b"}, {"", "a\n|b\n", "a\nb\n"}, {"", "", ""},
	} {
		if lines, err := split(c.delimiter, 5, strings.Split(c.blocks, "|")...); err != nil || strings.Join(lines, "|") != c.want {
			t.Errorf("%q at %q: %q, %v, want %q", c.blocks, c.delimiter, lines, err, c.want)
		}
	}
	for _, blocks := range []string{"123456=>", "123456|", "12345=|6"} {
		if lines, err := split("=>", 5, strings.Split(blocks, "|")...); !errors.Is(err, errTooLong) {
			t.Errorf("%q: %q, %v", blocks, lines, err)
		}
	}
	if lines, err := split("", 5, "123", "456"); !errors.Is(err, errTooLong) {
		t.Errorf("empty delimiter: split() = %q, %v", lines, err)
	}
}

func TestSplitterCRLFAndSkip(t *testing.T) {
	for _, c := range []struct {
		text, want string // want is separated by |
		skip       int64
		err        error
	}{
		{"12345\r\nb\n\r\nc\r\r\nd\re\n", "12345|b||c\r|d\re", 0, nil},
		{"a\r\nb\r", "a|b", 0, nil},
		{"a\nb\r", "a|b\r", 0, nil},
		{"a\rb\r", "a\rb\r", 0, nil},
		{"a\rb\rmore than Max", "", 0, errTooLong},
		{"\r\x00\r\x01", "\r\x00\r\x01", 0, nil},
		{"far too long\r\nb\nc", "c", 2, nil},
		{"a\nfar too long", "", 2, nil},
	} {
		for _, size := range []int{1, len(c.text)} {
			var lines []string
			s := &Splitter{Delimiter: []byte("\n"), CRLF: true, Skip: c.skip, Max: 5, TooLong: func() error { return errTooLong }}
			s.Line = func(line []byte) error {
				lines = append(lines, string(line))
				return nil
			}
			var err error
			for block := range slices.Chunk([]byte(c.text), size) {
				if err == nil {
					err = s.Write(block)
				}
			}
			if err == nil {
				err = s.End()
			}
			if strings.Join(lines, "|") != c.want || !errors.Is(err, c.err) || err == nil && s.Skip != 0 {
				t.Errorf("%q in blocks of %d: %q, %v, want %q, %v", c.text, size, lines, err, c.want, c.err)
			}
		}
	}
}
