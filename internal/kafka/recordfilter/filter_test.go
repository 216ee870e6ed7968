package recordfilter

import (
	"bytes"
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"
)

func mustNew(t testing.TB, spec Spec) *Filter {
	t.Helper()
	f, err := New(spec, nil)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// headersOf returns headers from names and values, of which "null" is null.
func headersOf(pairs ...string) iter.Seq2[[]byte, []byte] {
	var all [][]byte
	for _, text := range pairs {
		all = append(all, orNull(text))
	}
	return func(yield func(_, _ []byte) bool) {
		for i := 0; i < len(all) && yield(all[i], all[i+1]); i += 2 {
		}
	}
}

func orNull(text string) []byte {
	if text == "null" {
		return nil
	}
	return []byte(text)
}

func TestKeysHeadersAndText(t *testing.T) {
	headers := headersOf("trace", "t1", "trace", "t=2", "a=b", "c", "empty", "", "unset", "null")
	for _, c := range []struct {
		spec       Spec
		key, value string
		want       bool
	}{
		{spec: Spec{}, key: "null", value: "null", want: true},
		{spec: Spec{Key: new("k1")}, key: "k1", value: "", want: true},
		{spec: Spec{Key: new("k1")}, key: "k12", value: "k1", want: false},
		{spec: Spec{Key: new("7")}, key: "7.0", value: "", want: false},
		{spec: Spec{Key: new("")}, key: "", value: "", want: true},
		{spec: Spec{Key: new("")}, key: "null", value: "", want: false},
		{spec: Spec{Headers: []string{"trace", "trace=t1", "trace=t=2", "a=b", "a=b=c", "empty=", "unset"}}, key: "", value: "", want: true},
		{spec: Spec{Headers: slices.Repeat([]string{"trace"}, ConditionsMax)}, key: "", value: "", want: true},
		{spec: Spec{Headers: []string{"trace", "trace=t"}}, key: "", value: "", want: false},
		{spec: Spec{Headers: []string{"tr"}}, key: "", value: "", want: false},
		{spec: Spec{Headers: []string{"trace.t1"}}, key: "", value: "", want: false},
		{spec: Spec{Headers: []string{"unset="}}, key: "", value: "", want: false},
		{spec: Spec{Text: "bc"}, key: "abcd", value: "null", want: true},
		{spec: Spec{Text: "bc"}, key: "null", value: "\xffbc", want: true},
		{spec: Spec{Text: "t=2"}, key: "", value: "", want: true},
		{spec: Spec{Text: "bc"}, key: "ab", value: "cd BC", want: false},
		{spec: Spec{Text: "trace"}, key: "", value: "", want: false},
		{spec: Spec{Text: "a/b"}, key: "", value: `{"url":"a\/b"}`, want: true},
		{spec: Spec{Text: `a\/b`}, key: "", value: `{"url":"a\/b"}`, want: true},
		{spec: Spec{Text: "\n"}, key: "", value: `C:\new`, want: false},
		{spec: Spec{Text: "abc"}, key: "", value: "\x00\x00\x00\x00\x01abc", want: true},
		{spec: Spec{Key: new("k"), Headers: []string{"trace"}, Text: "x", Fields: []string{"a=1", "b=x"}}, key: "k", value: `{"a":1,"b":"x"}`, want: true},
		{spec: Spec{Key: new("k"), Headers: []string{"trace"}, Text: "x", Fields: []string{"a=1", "b=y"}}, key: "k", value: `{"a":1,"b":"x"}`, want: false},
		{spec: Spec{Text: "y", Fields: []string{"a=1"}}, key: "k", value: `{"a":1}`, want: false},
	} {
		if got, err := mustNew(t, c.spec).Match(t.Context(), Record{Key: orNull(c.key), Value: orNull(c.value), Headers: headers}); got != c.want || err != nil {
			t.Errorf("%+v with key %q and value %q = %v, %v; want %v", c.spec, c.key, c.value, got, err, c.want)
		}
	}
}

func TestInvalidSpecsAreRejected(t *testing.T) {
	long, many := "a="+strings.Repeat("x", ConditionBytesMax-1), slices.Repeat([]string{"a=b"}, ConditionsMax+1)
	for want, specs := range map[string][]Spec{
		"too long":       {{Key: &long}, {Text: long}, {Headers: []string{long}}, {Fields: []string{long}}},
		"too many":       {{Headers: many}, {Fields: many}},
		"NAME=VALUE":     {{Headers: []string{""}}, {Headers: []string{"=a"}}},
		"be PATH=VALUE,": {{Fields: []string{""}}, {Fields: []string{"a.b"}}, {Fields: []string{"=7"}}, {Fields: []string{">=7"}}},
		"with a name":    {{Fields: []string{".customer.id=7"}}, {Fields: []string{"$.customer.id=7"}}},
		"array index":    {{Fields: []string{"items[0].id=7"}}, {Fields: []string{"items[].id=7"}}, {Fields: []string{"$[*].id=7"}}},
		"only operator":  {{Fields: []string{"id==7"}}, {Fields: []string{"id!=7"}}, {Fields: []string{"id<>7"}}, {Fields: []string{"id = 7"}}, {Fields: []string{"id >= 7"}}},
		"<= or >=":       {{Fields: []string{"id=>7"}}, {Fields: []string{"id=<-7"}}, {Fields: []string{"at=>2026-01-31"}}},
		"needs a number": {{Fields: []string{"id>"}}, {Fields: []string{"id>=abc"}}, {Fields: []string{"id<1,000"}}, {Fields: []string{"at<01/02/2026"}}, {Fields: []string{"at<2026-02-30"}}},
	} {
		for i, spec := range specs {
			if _, err := New(spec, nil); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("case %d: error = %v, want %q", i, err, want)
			}
		}
	}
}

func payment(i int, note string) []byte {
	return fmt.Appendf(nil, `{"id":"pay-%d","customer":{"id":%d,"name":"%s"},"items":[%s{}],"amount":12.50}`,
		i, i, note, strings.Repeat(`{"sku":"coffee-beans","count":2,"description":"roasted in small batches"},`, 12))
}

func TestMatchDoesNotAllocate(t *testing.T) {
	f := mustNew(t, Spec{Key: new("k"), Headers: []string{"a=b"}, Text: "Müller", Fields: []string{"amount=12.5", "amount>12"}})
	ctx, key, value, headers := t.Context(), []byte("k"), payment(7, `M\u00fcller`), headersOf("a", "b")
	// Under the race detector the pools drop some items, so single runs do allocate.
	fewest := 1.0
	for range 50 {
		fewest = min(fewest, testing.AllocsPerRun(1, func() {
			if ok, err := f.Match(ctx, Record{Key: key, Value: value, Headers: headers}); !ok {
				t.Fatalf("Match = false, %v", err)
			}
		}))
	}
	if fewest > 0 {
		t.Error("every call of Match allocates")
	}
}

// BenchmarkMatch searches 1 kB records, of which none matches. Compare with bytes.Contains.
func BenchmarkMatch(b *testing.B) {
	key, value, headers := []byte("pay-1"), payment(1, "Miller"), headersOf("trace", "4bf92f3577b34da6")
	run := func(name string, match func() bool) {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(int64(len(value)))
			b.ReportAllocs()
			for b.Loop() {
				if match() {
					b.Fatal("the record matches")
				}
			}
		})
	}
	run("bytes.Contains", func() bool { return bytes.Contains(value, []byte("customer-7")) })
	for _, c := range []struct {
		name string
		spec Spec
	}{{"text", Spec{Text: "customer-7"}}, {"key", Spec{Key: new("pay-7")}}, {"field", Spec{Fields: []string{"customer.id=7"}}}} {
		f, ctx := mustNew(b, c.spec), b.Context()
		run(c.name, func() bool {
			ok, _ := f.Match(ctx, Record{Key: key, Value: value, Headers: headers})
			return ok
		})
	}
}
