package recordfilter

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"strings"
	"testing"
	"unicode/utf16"

	"pgregory.net/rapid"
)

func TestFieldMatches(t *testing.T) {
	for _, c := range []struct {
		field    string
		hit, not []string
	}{
		{"id=7", []string{`{"id":7}`, `{"id":7.0}`, `{"id":0.7e1}`, `{"id":"7"}`, `{"id":"\u0037"}`, `{"\u0069d":7}`, "\ufeff {\n\"id\" :\t7\r\n} ",
			`{"id":1,"id":7}`, `{"id":7,"id":1}`, `{"id":[1,[7]]}`, `[{"id":1},{"id":7}]`, `{"a":"\\","b":"}\"","id":7}`},
			[]string{`{"id":70}`, `{"id":-7}`, `{"id":"7.0"}`, `{"id":"007"}`, `{"ID":7}`, `{"i":7}`, `{"id2":7}`, `{"a":{"id":7}}`, `{"id":{"a":7}}`,
				`{"a":"\"id\":7"}`, `["id",7]`, `7`, ``, `id=7`, `{"id":7`, `{"id":7}x`, `{"id" 7}`, `{id:7}`}},
		{`$ref.a[b]="=[0]"`, []string{`{"$ref":{"a[b]":"=[0]"}}`}, nil},
		{"id=007", []string{`{"id":"007"}`}, []string{`{"id":7}`}},
		{`id="7"`, []string{`{"id":"7"}`, `{"id":"\"7\""}`}, []string{`{"id":7}`}},
		{"id=9007199254740993", []string{`{"id":9007199254740993}`, `{"id":9.007199254740993e15}`}, []string{`{"id":9007199254740992}`}},
		{"n=0", []string{`{"n":-0.0}`, `{"n":0e9}`}, []string{`{"n":null}`, `{"n":false}`, `{"n":1e-999}`}},
		{"n=1", nil, []string{`{"n":1e18446744073709551616}`, `{"n":true}`}},
		{"ok=true", []string{`{"ok":true}`, `{"ok":"true"}`}, []string{`{"ok":false}`, `{"ok":1}`}},
		{"a=null", []string{`{"a":null}`}, []string{`{}`, `{"a":""}`}},
		{"a=", []string{`{"a":""}`}, []string{`{}`, `{"a":null}`, `{"a":[]}`, `{"a":0}`}},
		{"a.b.c=x", []string{`{"a":{"b":{"c":"x"}}}`, `{"a.b":{"c":"x"}}`, `{"a":{"b":1},"a.b.c":"x"}`, `{"a":[{"b":[{},{"c":"x"}]}]}`},
			[]string{`{"a":{"c":"x"}}`, `{"a":"b.c=x"}`, `{"a":{"b":{}},"c":"x"}`}},
		{"a=b=c==", []string{`{"a":"b=c=="}`, `{"a=b":"c=="}`}, []string{`{"a":{"b":"c=="}}`}},
		{"name=Müller 😀/", []string{`{"name":"Müller 😀/"}`, `{"name":"M\u00FCller \ud83d\ude00\/"}`}, []string{`{"name":"Müller 😀/x"}`}},
	} {
		for want, values := range map[bool][]string{true: c.hit, false: c.not} {
			for _, value := range values {
				if got, err := mustNew(t, Spec{Fields: []string{c.field}}).Match(t.Context(), Record{Value: []byte(value)}); got != want || err != nil {
					t.Errorf("%s in %q = %v, %v; want %v", c.field, value, got, err, want)
				}
			}
		}
	}
}

func TestDeepJSONIsNotExamined(t *testing.T) {
	f := mustNew(t, Spec{Fields: []string{"id=7"}})
	nested := func(depth int) []byte {
		return []byte(strings.Repeat("[", depth-1) + `{"id":7}` + strings.Repeat("]", depth-1))
	}
	if got, err := f.Match(t.Context(), Record{Value: nested(depthMax)}); !got || err != nil {
		t.Errorf("at the limit: Match = %v, %v; want true", got, err)
	}
	for _, value := range [][]byte{nested(depthMax + 1), nested(5_000_000), []byte(`{"id":7,"a":` + string(nested(20_000)) + "}")} {
		if got, err := f.Match(t.Context(), Record{Value: value}); got || !errors.Is(err, errTooDeep) {
			t.Errorf("%d bytes: Match = %v, %v; want errTooDeep", len(value), got, err)
		}
	}
}

func TestNumbersCompareExactly(t *testing.T) {
	numbers := rapid.StringMatching(`-?(0|[12][01]{0,2})(\.[01]{1,3})?([eE][+-]?0?[0-3])?`)
	rapid.Check(t, func(t *rapid.T) {
		texts := rapid.SliceOfN(numbers, 30, 30).Draw(t, "numbers")
		values := make([]big.Rat, len(texts))
		for i, a := range texts {
			values[i].SetString(a)
			for j, b := range texts[:i+1] {
				if got, want := newOperand(a).number.compare(newOperand(b).number), values[i].Cmp(&values[j]); got != want {
					t.Fatalf("the order of %s and %s is %d, want %d", a, b, got, want)
				}
			}
		}
	})
}

// A text is found in a JSON string with any of its characters escaped, wherever the window ends.
func TestTextIsFoundThroughEscapes(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		text := rapid.StringOfN(rapid.RuneFrom([]rune("ab<ü😀\"\\/\n")), 1, 12, -1).Draw(rt, "text")
		value := `{"a":"` + strings.Repeat("x", len(window{})-rapid.IntRange(0, 30).Draw(rt, "before the window's end"))
		for _, r := range text {
			if rapid.Bool().Draw(rt, "escaped") {
				for _, unit := range utf16.AppendRune(nil, r) {
					value += fmt.Sprintf(`\u%04x`, unit)
				}
			} else {
				quoted, _ := json.Marshal(string(r))
				value += string(quoted[1 : len(quoted)-1])
			}
		}
		for part, want := range map[string]bool{text: true, "x" + text + "y": true, text + "z": false} {
			if got, err := mustNew(t, Spec{Text: part}).Match(t.Context(), Record{Value: []byte(value + `y"}`)}); got != want || err != nil {
				rt.Fatalf("%q in %s = %v, %v", part, value[len(window{})-30:], got, err)
			}
		}
	})
}

// Any data gets a result, and a field is found only in JSON.
func FuzzMatch(f *testing.F) {
	for _, seed := range []string{`{"a":[1,"\u00e9",{"a":null}]}`, `{"a":"\`, `"\ud83d\u`, `{"a"`, `{"a":}`, `[}`, `{"`, `{,:`, `\`} {
		f.Add("a=é", []byte(seed))
		f.Add("a>=1", []byte(seed))
	}
	f.Fuzz(func(t *testing.T, condition string, value []byte) {
		for _, spec := range []Spec{{Text: condition}, {Text: condition, IgnoreCase: true}, {Fields: []string{condition}}} {
			filter, err := New(spec, nil)
			if err != nil {
				continue
			}
			found, _ := filter.Match(t.Context(), Record{Value: value})
			if found && spec.Fields != nil && !json.Valid(trimStart(value)) {
				t.Errorf("found %s in %q", condition, value)
			}
		}
	})
}
