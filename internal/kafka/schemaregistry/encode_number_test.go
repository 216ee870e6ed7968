package schemaregistry

import (
	"fmt"
	"math/big"
	"strings"
	"testing"
)

// numberPlaces are schemas with one number, and the JSON around that number.
func numberPlaces() (avro, protobuf map[string]string) {
	const money = `{"type":"bytes","logicalType":"decimal","precision":18,"scale":2}`
	avro = make(map[string]string)
	for _, number := range []string{
		`"int"`, `"long"`, `"float"`, `"double"`, money, logical("bytes", "big-decimal"),
		`{"type":"fixed","name":"F","size":8,"logicalType":"decimal","precision":18,"scale":4}`,
	} {
		avro[number] = "%s"
		avro[`["null",`+number+`]`] = "%s"
		avro[`{"type":"map","values":{"type":"array","items":`+number+`}}`] = `{"a":[%s]}`
	}
	avro[`["float","int",`+money+`,"double"]`] = "%s"

	const imports = `syntax = "proto3"; import "confluent/type/decimal.proto";` + wellKnownImports
	protobuf = map[string]string{
		imports + `message M { google.protobuf.Struct a = 1; }`:    `{"a":{"b":%s}}`,
		imports + `message M { google.protobuf.ListValue a = 1; }`: `{"a":[%s]}`,
	}
	for number := range strings.FieldsSeq(`int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64
		float double confluent.type.Decimal google.protobuf.Value google.protobuf.FloatValue
		google.protobuf.DoubleValue google.protobuf.Int32Value google.protobuf.UInt64Value`) {
		protobuf[imports+`message M { `+number+` a = 1; }`] = `{"a":%s}`
		protobuf[imports+`message M { repeated `+number+` a = 1; }`] = `{"a":[%s]}`
		protobuf[imports+`message M { map<string, `+number+`> a = 1; }`] = `{"a":{"b":%s}}`
	}
	return avro, protobuf
}

// Wherever a schema has a number, a reader gets the number that was written, or the writer an error.
func TestEncodingKeepsANumberOrRejectsIt(t *testing.T) {
	numbers := strings.Fields(`40 -7 0.1 19.99 40.005 4e2 1e-50 1e-400 1e39 16777217 1234567.89 1234567.88 4294967297
		9007199254740993 -9223372036854775809 18446744073709551617 90071992547409.93 0.30000000000000001`)
	avro, protobuf := numberPlaces()
	for schemaType, places := range map[string]map[string]string{"": avro, "PROTOBUF": protobuf} {
		for schema, form := range places {
			before, after, _ := strings.Cut(form, "%s")
			for _, number := range numbers {
				d, encoded, err := encodeWith(t, schemaType, schema, fmt.Sprintf(form, number))
				if err != nil {
					if number == "40" {
						t.Errorf("%s: %v", schema, err)
					}
					continue
				}

				decoded, err := d.Decode(t.Context(), NewRecord("t", nil, encoded, nil).Value)
				if err != nil {
					t.Fatalf("%s with %s: %v", schema, number, err)
				}
				read := strings.TrimSuffix(strings.TrimPrefix(string(decoded.JSON), before), after)
				want, _ := new(big.Rat).SetString(number)
				if got, ok := new(big.Rat).SetString(read); !ok || got.Cmp(want) != 0 {
					t.Errorf("%s: %s is read as %s", schema, number, read)
				}
			}
		}
	}
}

func TestEncodeFloats(t *testing.T) {
	checkEncodings(t, "", []example{
		{"amount", `"float"`, "1234567.89", "error: 1234567.89 would be rounded to the float 1234567.9"},
		{"float printed as a double", `"float"`, "0.10000000149011612", "0.1"},
		{"all digits", `"double"`, "9223372036854775808", "9223372036854776000"},
		{"shortest digits", `"double"`, "9223372036854776000", ""},
		{"smallest", `"double"`, "5e-324", ""},
		{"negative zero", `"double"`, "-0.0", "-0"},
		{"default", avroRecord(`{"name":"a","type":"float","default":3.14159265359}`), "{}", `{"a":3.1415927}`},
	})
}

func TestAmbiguousAmountIsRejected(t *testing.T) {
	const money = `{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}`
	const fixed = `{"type":"fixed","name":"F","size":1,"logicalType":"decimal","precision":2,"scale":2}`
	const wide = `{"type":"fixed","name":"F","size":3,"logicalType":"decimal","precision":6,"scale":2}`
	const ambiguous = "error: in Avro's own JSON"
	instant := logical("long", "timestamp-millis")
	checkEncodings(t, "", []example{
		{"named branch", `["null",` + money + `]`, `{"bytes":"2"}`, `error: the string "2" is 0.50 in Avro's own JSON`},
		{"field", avroRecord(`{"name":"a","type":` + money + `}`), `{"a":"12"}`, `error: field "a": the string "12" is 125.94`},
		{"whole schema", money, `"0.05"`, ambiguous},
		{"fixed", `["null",` + fixed + `]`, `{"F":"0"}`, `error: "0" is 0.48`},
		{"big decimal", logical("bytes", "big-decimal"), `"0` + strings.Repeat("1", 25) + `"`, ambiguous},
		{"beside a string", `["string",` + money + `]`, `"2"`, ambiguous},
		{"beside a map", `[{"type":"map","values":"string"},` + money + `]`, `{"bytes":"2"}`, ambiguous},
		{"time or amount", `[` + instant + `,` + money + `]`, "40.00", "error: fits both long and bytes"},
		{"amount or time", `["int",` + instant + `]`, "40", "error: fits both"},
		{"two units", `[` + logical("int", "date") + `,` + instant + `]`, "40", "error: fits both"},
		{
			"within another union", `[{"type":"map","values":"string"},` + avroRecord(`{"name":"a","type":["string","bytes"]}`) + `]`,
			`{"a":"paid"}`, "error: fits both string and bytes",
		},

		{"number in a named branch", `["null",` + money + `]`, `{"bytes":2}`, "2.00"},
		{"named string", `["string",` + money + `]`, `{"string":"2"}`, `"2"`},
		{"bytes above the precision", money, `"12.50"`, "12.50"},
		{"bytes of another size", wide, `"2"`, "2.00"},
		{"fraction beside a time", `[` + instant + `,` + money + `]`, "40.50", ""},
	})
}
