package recordfmt

import (
	"strings"
	"testing"
)

func TestIdempotencyKey(t *testing.T) {
	for _, c := range []struct{ value, path, key, problem string }{
		{`{"id":"a"}`, "id", "a", ""},
		{` { "x" : {"id":1}, "\u0069d" : "\u00e9" } `, "id", "é", ""},
		{`{"id":42}`, "id", "42", ""},
		{`{"id":-123456789012345678901234567891}`, "id", "-123456789012345678901234567891", ""},
		{`{"a":{"b":{"c":7}}}`, "a.b.c", "7", ""},
		{`{"a":{"b":1},"a.b":2}`, "a.b", "2", ""},
		{`{"ID":1}`, "id", "", "is missing"},
		{`{"a":[{"b":1}]}`, "a.b", "", "is missing"},
		{`{"id":1,"id":2}`, "id", "", "more than once"},
		{`{"id":null}`, "id", "", "is null"},
		{`{"id":" "}`, "id", "", "is empty"},
		{`{"id":true}`, "id", "", "must be a string or an integer"},
		{`{"id":{}}`, "id", "", "must be a string or an integer"},
		{`{"id":1.2345678901234567e+19}`, "id", "", "rounding"},
		{"{\"id\":\"\xe9\"}", "id", "", "UTF-8"},
		{`{"id":"\ud800"}`, "id", "", "UTF-8"},
		{`{"id":1}{"id":2}`, "id", "", "not JSON at byte 9"},
		{`{"id":1,"a":NaN}`, "id", "", "invalid character 'N'"},
		{`{"id":12`, "id", "", "not a complete JSON object"},
		{`[{"id":1}]`, "id", "", "not a complete JSON object"},
		{``, "id", "", "not a complete JSON object"},
	} {
		key, err := IdempotencyKey([]byte(c.value), c.path)
		if key != c.key || (err == nil) != (c.problem == "") || err != nil && !strings.Contains(err.Error(), c.problem) {
			t.Errorf("%s of %s = %q, %v; want %q, %q", c.path, c.value, key, err, c.key, c.problem)
		}
	}
}
