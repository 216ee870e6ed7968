package recordjson

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/base/escape"
)

func FuzzStringAgreesWithPackageJSON(f *testing.F) {
	for _, special := range "\x00\x1f \"\\/\b\f\n\r\t<\x7fâ€\u2027\u2028\u2029\u202a\u2068\ufffd🧾" {
		for before := range 10 {
			f.Add(strings.Repeat("x", before) + string(special) + strings.Repeat("!", before) + string(special))
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		want, _ := MarshalLine(text)
		if got := appendString(nil, []byte(strings.ToValidUTF8(text, ""))); utf8.ValidString(text) && string(got)+"\n" != string(want) {
			t.Errorf("appendString(%q) = %s, want %s", text, got, want)
		}
	})
}

func TestLineAgreesWithPackageJSON(t *testing.T) {
	for _, line := range []Line{
		{},
		{Topic: "t", Partition: 1, Offset: 2, TimestampType: "create", Timestamp: -1, Key: Bytes{}, Payload: Bytes("\xff"), DeliveryCount: 3},
		{Headers: []Bytes{Bytes("a"), nil, Bytes("\xff"), Bytes("<\u009b>")}},
		{Payload: Bytes("\u009b"), DecodedKey: &Decoded{SchemaID: 1, Format: "avro", JSON: Text(`{"a":"<"}`)}, DeliveryCount: 1},
		{DecodedKey: &Decoded{SchemaGUID: "g"}, DecodedValue: &Decoded{Error: "\u009b"}},
	} {
		text, err := MarshalLine(line)
		want := strings.TrimSuffix(string(text), "\n")
		if line.DecodedKey != nil {
			want = escape.JSON(want)
		}
		if got := string(line.Append([]byte("\n"))); err != nil || got != "\n"+want+"\n" {
			t.Errorf("got %s want %s (%v)", got, want, err)
		}
	}
}

func FuzzEachFieldAcceptsWhatPackageJSONDoes(f *testing.F) {
	for _, text := range ordinaryRecords {
		f.Add([]byte(" " + text + "\r"))
		f.Add([]byte(text + "}"))
	}
	for _, depth := range []int{9_999, 10_000} {
		f.Add([]byte(`{"a":` + strings.Repeat("[", depth) + "1" + strings.Repeat("]", depth) + `}`))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		want := json.Valid(text) && bytes.TrimSpace(text)[0] == '{'
		if got := EachField(text, func(_, _ []byte) {}); got != want {
			t.Errorf("EachField(%.100q) = %v, want %v", text, got, want)
		}
	})
}
