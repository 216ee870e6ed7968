package schemaregistry

import (
	"encoding/binary"
	"fmt"
	"math"
	"strings"
	"testing"
)

// longs returns numbers in Avro's encoding.
func longs(numbers ...int64) string {
	var b []byte
	for _, n := range numbers {
		b = binary.AppendVarint(b, n)
	}
	return string(b)
}

func logical(kind, name string) string {
	return fmt.Sprintf(`{"type":%q,"logicalType":%q}`, kind, name)
}

func decimal(scale int) string {
	return fmt.Sprintf(`{"type":"bytes","logicalType":"decimal","precision":%d,"scale":%d}`, max(scale, 9), scale)
}

// record returns a record whose fields are called a, b and so on.
func record(name string, types ...string) string {
	var fields []string
	for i, t := range types {
		fields = append(fields, fmt.Sprintf(`{"name":"%c","type":%s}`, 'a'+i, t))
	}
	return fmt.Sprintf(`{"type":"record","name":%q,"fields":[%s]}`, name, strings.Join(fields, ","))
}

func avroExamples() []example {
	const enum = `{"type":"enum","name":"E","symbols":["X","Y"]}`
	return []example{
		{"union", `["null","long"]`, longs(1, math.MaxInt64), "9223372036854775807"},
		{"escapes", `"string"`, longs(6) + "\"\\\x00\xff\t~", `"\"\\\u0000` + "\ufffd" + `\t~"`},
		{"NaN", `"float"`, "\x00\x00\xc0\x7f", `"NaN"`},
		{"infinity", `"double"`, "\x00\x00\x00\x00\x00\x00\xf0\xff", `"-Infinity"`},
		{"blocks with sizes", `{"type":"array","items":"int"}`, longs(-2, 2, 1, 2, 1, 3, 0), "[1,2,3]"},
		{"map", `{"type":"map","values":"null"}`, longs(2, 1) + "{" + longs(0, 0), `{"{":null,"":null}`},
		{"small decimal", decimal(4), "\xfb", "-0.0005"},
		{"zero decimal", decimal(2), "\x00", "0.00"},
		{"decimal that begins like a length", decimal(2), "\x04\x1e\xb0", "2700.00"},
		{"decimal in a union", "[" + decimal(2) + "]", longs(0, 2) + "\x1e\xb0", "78.56"},
		{"bytes with an unknown logical type", logical("bytes", "image"), "\x04ab", `"BGFi"`},
		{"bytes with an invalid decimal", logical("bytes", "decimal"), "\x04ab", `"BGFi"`},
		{"whole decimal", decimal(0), "\x00\x80", "128"},
		{"big-decimal", logical("bytes", "big-decimal"), longs(1) + "\x0c" + longs(-2), "1200"},
		{"nanoseconds", logical("long", "timestamp-nanos"), longs(-1), `"1969-12-31T23:59:59.999999999Z"`},
		{"local time", logical("long", "local-timestamp-millis"), longs(1500), `"1970-01-01T00:00:01.5"`},
		{"time of day", logical("long", "time-micros"), longs(1), `"00:00:00.000001"`},
		{"time beyond the calendar", logical("long", "timestamp-millis"), longs(math.MaxInt64), "9223372036854775807"},
		{"time beyond the day", logical("int", "time-millis"), longs(86400e3), "86400000"},
		{"decimal without a precision", `[{"type":"bytes","logicalType":"decimal","scale":1}]`, longs(0, 1) + "\x0f", `"Dw=="`},
		{"unknown logical type", logical("int", "shoe-size"), longs(42), "42"},
		{"uuid", `{"type":"fixed","name":"U","size":16,"logicalType":"uuid"}`, "0123456789abcdef", `"30313233-3435-3637-3839-616263646566"`},
		{
			"duration", `{"type":"fixed","name":"D","size":12,"logicalType":"duration"}`,
			"\x01\x00\x00\x00\x02\x00\x00\x00\x03\x00\x00\x00", `{"months":1,"days":2,"milliseconds":3}`,
		},
		{"short and full names", record("n.R", enum, `"E"`, `"n.E"`, `{"type":"E"}`), longs(0, 1, 0, 1), `{"a":"X","b":"Y","c":"X","d":"Y"}`},
		{"one name in two namespaces", record("n.R", record("m.R", `"int"`), `["null","m.R","R"]`), longs(1, 1, 2), `{"a":{"a":1},"b":{"a":2}}`},
		{"type defined twice", record("R", enum, enum), longs(0, 1), `{"a":"X","b":"Y"}`},
		{"invalid default and name", `{"type":"record","name":"my-r","fields":[{"name":"x-y","type":"int","default":null}]}`, longs(1), `{"x-y":1}`},

		{"not JSON", `{`, "", "error: invalid avro schema"},
		{"undefined type", `"Missing"`, "", "error: invalid avro schema"},
		{"trailing bytes", `"int"`, longs(1, 2), "error: 1 bytes follow"},
		{"empty", `"double"`, "", "error: ends inside"},
		{"huge length", `"string"`, longs(math.MaxInt64), "error: ends inside"},
		{"negative length", `["bytes"]`, longs(0, -1), "error: ends inside"},
		{"huge fixed", `{"type":"fixed","name":"F","size":2000000000}`, "x", "error: ends inside"},
		{"huge count", `{"type":"array","items":"int"}`, longs(math.MinInt64, 0, 1), "error: ends inside"},
		{"endless integer", `"long"`, strings.Repeat("\xff", 11), "error: more than 64 bits"},
		{"wide int", `"int"`, longs(1 << 31), "error: more than 32 bits"},
		{"boolean", `"boolean"`, "\x02", "error: invalid boolean"},
		{"symbol", enum, longs(2), "error: enum index 2"},
		{"branch", `["null"]`, longs(-1), "error: union index -1"},
		{"record that contains itself", record("R", `"R"`, `"R"`), "", "error: nested more than"},
		{"billion nulls", `{"type":"array","items":"null"}`, longs(1e9, 0), "error: above the limit"},
		{
			"nested arrays of nulls", `{"type":"array","items":{"type":"array","items":"null"}}`,
			longs(100) + strings.Repeat(longs(4096, 0), 100) + longs(0), "error: above the limit",
		},
		{"huge scale", decimal(6e4), longs(1) + "\x01", "error: limit of 1000 digits"},
		{"huge negative scale", logical("bytes", "big-decimal"), longs(1) + "\x01" + longs(-2e9), "error: limit of 1000 digits"},
	}
}

func TestInvalidLogicalTypesAreIgnored(t *testing.T) {
	const fixed = `{"type":"fixed","name":"F","size":1,"logicalType":`
	var examples []example
	for _, c := range []struct{ schema, payload, want string }{
		{logical("string", "date"), longs(1) + "x", `"x"`},
		{logical("string", "timestamp-millis"), longs(1) + "x", `"x"`},
		{logical("int", "timestamp-millis"), longs(5), "5"},
		{logical("long", "time-millis"), longs(5), "5"},
		{logical("long", "uuid"), longs(5), "5"},
		{logical("bytes", "duration"), longs(12) + "abcabcabcabc", `"YWJjYWJjYWJjYWJj"`},
		{`{"type":"long","logicalType":7}`, longs(5), "5"},
		{`{"type":"long","logicalType":{"name":"date"}}`, longs(5), "5"},
		{`{"type":"long","logicalType":"decimal","precision":9,"scale":2}`, longs(5), "5"},
		{`{"type":"long","precision":"high","scale":[]}`, longs(5), "5"},
		{`{"type":"bytes","logicalType":"decimal","precision":"9","scale":2}`, longs(1) + "a", `"YQ=="`},
		{`{"type":"bytes","logicalType":"decimal","precision":9,"scale":"2"}`, longs(1) + "a", `"YQ=="`},
		{`{"type":"bytes","logicalType":"decimal","precision":9.5}`, longs(1) + "a", `"YQ=="`},
		{`{"type":"bytes","logicalType":"decimal","precision":1e12}`, longs(1) + "a", `"YQ=="`},
		{`{"type":"bytes","logicalType":"decimal","precision":2,"scale":3}`, longs(1) + "a", `"YQ=="`},
		{fixed + `"decimal","precision":3}`, "a", `"YQ=="`},
		{fixed + `"decimal","precision":2}`, "a", "97"},
		{fixed + `"uuid"}`, "a", `"YQ=="`},
		{fixed + `"duration"}`, "a", `"YQ=="`},
		{`{"type":"array","items":"int","logicalType":"map"}`, longs(0), "[]"},
	} {
		examples = append(examples, example{c.schema, record("R", c.schema), c.payload, `{"a":` + c.want + "}"})
	}
	checkExamples(t, "", examples)
}

func TestAvro(t *testing.T) {
	doubling := record("R0")
	for i := 1; i < 60; i++ {
		doubling = record(fmt.Sprint("R", i), doubling, fmt.Sprintf(`"R%d"`, i-1))
	}
	checkExamples(t, "", append(avroExamples(), []example{
		{"2^60 empty records", doubling, "", "error: above the limit"},
		{"deep value", record("R", `["null","R"]`), strings.Repeat("\x02", 1<<20), "error: nested more than"},
		{"deep schema", strings.Repeat(`{"type":"array","items":`, 1e4), "", "error: nested more than"},
		{"long name", record(strings.Repeat("n", 1e3) + ".R"), "", "error: a name is above"},
		{"long decimal", decimal(0), longs(1e5) + strings.Repeat("1", 1e5), "error: limit of 1000 digits"},
	}...))
}
