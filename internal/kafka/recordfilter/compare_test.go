package recordfilter

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

func TestComparisons(t *testing.T) {
	for _, c := range []struct {
		field                string
		hit, not, unexamined []string
	}{
		{"a>=400", []string{`400`, `4e2`, `400.00`, `"400.01"`, `1000`, `[1,500]`, `["x",500]`},
			[]string{`399.999999999999999999`, `"99"`, `-400`, `0`, `null`, `[]`}, []string{`"n/a"`, `"1,000"`, `true`, `{"units":500}`, `["x",1]`}},
		{"a>400", []string{`400.000000000000000001`}, []string{`400`}, nil},
		{"a<-1.5", []string{`-2`, `-1.51`}, []string{`-1.5`, `-1`, `0`, `2`}, nil},
		{"a<=0", []string{`-0.0`, `-1e-99`}, []string{`1e-99`}, nil},
		{"a>9007199254740992", []string{`9007199254740993`}, []string{`9007199254740992`}, nil},
		{"a>2026-01-31T15:04:00+01:00",
			[]string{`"2026-01-31T14:04:00.000000001Z"`, `"2026-01-31T09:05:00-05:00"`, `"2026-01-31T14:05:00"`, `"2026-01-31 14:05:00+00"`, `"2026-01-31t14:05:00z"`, `"2026-01-31T14:05:00+0000"`, `"2026-02-01"`},
			[]string{`"2026-01-31T14:04:00Z"`, `"2026-01-31T16:00:00+02:00"`, `"2026-01-30"`}, []string{`"2026-01-31"`, `1769868240000`, `"31.01.2026"`, `"15:05:00"`, `""`}},
		{"a<=2026-01-31", []string{`"2026-01-31"`, `"2026-01-31T23:59:59.9Z"`, `"2026-02-01T00:30:00+01:00"`, `"0001-01-01"`}, []string{`"2026-02-01T00:00:00Z"`}, nil},
		{"a>2026-01-31", []string{`"2026-02-01"`}, []string{`"2026-01-31T12:00:00Z"`}, nil},
		{"a>=2026-01-31T15:04", []string{`"2026-01-31T15:04:00Z"`}, []string{`"2026-01-31T15:03:59Z"`}, nil},
		{"a<08:30", []string{`"08:05:00.25"`}, []string{`"08:30:00"`}, []string{`"2026-01-31T08:00:00Z"`}},

		// These are no comparisons.
		{`a=">5"`, []string{`">5"`}, []string{`6`}, nil},
		{"a=b>=5", []string{`"b>=5"`}, []string{`5`, `6`}, nil},
		{"a.b>c=5", []string{`{"b>c":5}`}, []string{`{"b":6}`}, nil},
		{"a.b=c=5", []string{`{"b=c":5.0}`, `{"b":"c=5"}`}, []string{`{"b":5}`}, nil},
	} {
		f := mustNew(t, Spec{Fields: []string{c.field}})
		for _, value := range slices.Concat(c.hit, c.not, c.unexamined) {
			got, err := f.Match(t.Context(), Record{Value: []byte(`{"a":` + value + `}`)})
			if got != slices.Contains(c.hit, value) || (err != nil) != slices.Contains(c.unexamined, value) {
				t.Errorf("%s with %s = %v, %v", c.field, value, got, err)
			}
		}
	}
}

func TestFieldOfAnotherKindMattersOnlyIfNothingElseDecides(t *testing.T) {
	const value = `{"a":"n/a","b":1}`
	for _, c := range []struct {
		spec  Spec
		value string
	}{
		{Spec{Fields: []string{"a>1", "b=2"}}, value},
		{Spec{Fields: []string{"a>1"}, Text: "absent"}, value},
		{Spec{Fields: []string{"c>1"}}, value},
		{Spec{Fields: []string{"a>1"}}, value + "not JSON"},
	} {
		if got, err := mustNew(t, c.spec).Match(t.Context(), Record{Value: []byte(c.value)}); got || err != nil {
			t.Errorf("%+v = %v, %v; want a mismatch", c.spec, got, err)
		}
	}
}

func TestIgnoreCase(t *testing.T) {
	r := Record{
		Key:     []byte("Pay-\xfe"),
		Value:   []byte(`{"Name":"M\u00dcLLER","city":"ΟΔΟΣ","Total":5}`),
		Headers: headersOf("Source", "Web"),
	}
	for _, spec := range []Spec{
		{Key: new("pAY-\xfe")}, {Headers: []string{"source=WEB"}}, {Text: "müller"}, {Text: "οδος"}, {Text: "wEB"},
		{Fields: []string{`name="müller"`}}, {Fields: []string{"total>4"}},
	} {
		for _, spec.IgnoreCase = range []bool{false, true} {
			if got, err := mustNew(t, spec).Match(t.Context(), r); got != spec.IgnoreCase || err != nil {
				t.Errorf("%+v = %v, %v", spec, got, err)
			}
		}
	}
	for _, spec := range []Spec{{Key: new("pay-\xff")}, {Key: new("pay")}, {Text: "y-\xff"}, {Text: "muller"}, {Fields: []string{"name=müllers"}}} {
		spec.IgnoreCase = true
		if got, err := mustNew(t, spec).Match(t.Context(), r); got || err != nil {
			t.Errorf("%+v = %v, %v; want a mismatch", spec, got, err)
		}
	}
}

// Large values are searched in parts. The Kelvin sign folds to a shorter character.
func TestTextIsFoundAcrossParts(t *testing.T) {
	const stored = "\u212aÖln-ж"
	for end, spec := range map[int]Spec{len(window{}): {Text: "köLN-Ж", IgnoreCase: true}, checkpointBytes: {Text: stored}} {
		for before := range len(stored) + 2 {
			value := strings.Repeat("x", end-before) + stored
			if got, err := mustNew(t, spec).Match(t.Context(), Record{Value: []byte(value)}); !got || err != nil {
				t.Errorf("%+v, %d bytes before the end of a part = %v, %v", spec, before, got, err)
			}
		}
	}
}

func TestHeaderOfTheIdempotencyKeyIsMatchedAsItsTopicMatchesIt(t *testing.T) {
	anyCase := wire.KeySource{By: "header", Header: "idempotency-key", IgnoreCase: true}
	for _, c := range []struct {
		keys      wire.KeySource
		condition string
		want      bool
	}{
		{keys: anyCase, condition: "idempotency-key=pay-1", want: true},
		{keys: anyCase, condition: "IDEMPOTENCY-KEY", want: true},
		{keys: anyCase, condition: "idempotency-key=PAY-1", want: false},
		{keys: anyCase, condition: "source", want: false},
		{keys: wire.KeySource{By: "header", Header: "idempotency-key"}, condition: "idempotency-key=pay-1", want: false},
		{keys: wire.KeySource{By: "key", Header: "idempotency-key", IgnoreCase: true}, condition: "idempotency-key=pay-1", want: false},
	} {
		r := Record{Headers: headersOf("Idempotency-Key", "pay-1", "Source", "web"), KeySource: c.keys}
		if got, err := mustNew(t, Spec{Headers: []string{c.condition}}).Match(t.Context(), r); got != c.want || err != nil {
			t.Errorf("%s with %+v = %v, %v", c.condition, c.keys, got, err)
		}
	}
}

func TestLargeRecordCanBeInterrupted(t *testing.T) {
	const count = checkpointBytes
	ones := []byte(`{"a":[` + strings.Repeat("1,", count) + `1]}`)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()

	for name, c := range map[string]struct {
		spec Spec
		r    Record
	}{
		"long number":  {Spec{Fields: []string{"a=" + strings.Repeat("1", 4000)}}, Record{Value: ones}},
		"comparison":   {Spec{Fields: []string{"a>1." + strings.Repeat("0", 4000) + "1"}}, Record{Value: ones}},
		"brackets":     {Spec{Fields: []string{"a=1"}}, Record{Value: []byte("[" + strings.Repeat("[]", count) + "]")}},
		"text":         {Spec{Text: "2"}, Record{Value: ones}},
		"text in case": {Spec{Text: "x", IgnoreCase: true}, Record{Key: ones}},
		"headers":      {Spec{Headers: []string{"x"}}, Record{Headers: headersOf(slices.Repeat([]string{"name", "value"}, count/4)...)}},
	} {
		f := mustNew(t, c.spec)
		if got, err := f.Match(t.Context(), c.r); got || err != nil {
			t.Errorf("%s: Match = %v, %v; want a mismatch", name, got, err)
		}
		if _, err := f.Match(canceled, c.r); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: got the error %v, want that of the context", name, err)
		}

		calls, errStop := 0, errors.New("stop")
		c.r.Checkpoint = func() error { calls++; return errStop }
		if _, err := f.Match(t.Context(), c.r); err != errStop || calls != 1 {
			t.Errorf("%s: got the error %v after %d checkpoints, want that of the first", name, err, calls)
		}
	}
}

func TestWorkOnARecordIsLimited(t *testing.T) {
	f := mustNew(t, Spec{Fields: slices.Repeat([]string{"a=1"}, ConditionsMax)})
	value := `{"a":1,"b":"` + strings.Repeat("x", workBytesMax/ConditionsMax+checkpointBytes) + `"}`
	if got, err := f.Match(t.Context(), Record{Value: []byte(value)}); got || err != errTooMuchWork {
		t.Errorf("Match = %v, %v; want errTooMuchWork", got, err)
	}
}
