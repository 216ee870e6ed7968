package recordjson

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"
)

const headersMax = 100

// ordinaryRecords must take the fast path.
var ordinaryRecords = []string{
	`{"value":null}`, `{"key":"","value":""}`, `{"key":7,"value":-0.5e+10,"partition":2147483647,"idempotency_key":null}`,
	"{ \"value\" :\t{\"a\": [1, true, {}, [], false], \"b\": {\"base64\": 1}} ,\r\n\"idempotency_key\": \"é\\n\" }",
	`{"value":"{\"a\":\"\\\/\b\f\n\r\t\"}, and more than eight bytes"}`, `{"value":"\u00e9\ud83d\ude00"}`,
	`{"key":{"base64":""},"value":{ "base64" : "/w==" }}`, `{"value":{"base64":"\/w=="}}`, `{"value":{"base64":"/w==","b":1}}`,
	`{"value":{"b\u0061se64":"/w=="}}`, `{"value":{},"headers":{"a":"1","a":null,"":{"base64":"/w=="}}}`,
	`{"value":[],"headers":{"\u0061":2}}`, `{"value":1,"headers":["a","1",{"name":"b","value":2}]}`,
	`{"value":1,"value":2,"key":1,"key":null,"headers":{"a":1},"headers":null,"idempotency_key":"a","idempotency_key":null}`,
	`{"topic":"t","partition":1,"offset":7,"tstype":"create","ts":-1,"key":null,"payload":"v","decoded_value":{"schema_id":1}}`,
	`{"value":1,"ts":9000000000000,"offset":1,"offset":null,"partition":"x"}`,
}

// checkScan fails if the fast path accepts a record that decodeRecord rejects or reads differently.
func checkScan(t *testing.T, text []byte) (accepted bool) {
	var fast, plain Record
	size := scanRecord(text, headersMax, &fast)
	if size > 0 {
		if err := decodeRecord(text[:size], headersMax, &plain); err != nil || !reflect.DeepEqual(fast, plain) {
			t.Fatalf("%q: scanned %+v, want %+v and error %v", text, fast, plain, err)
		}
	}
	return size > 0
}

func FuzzScanRecord(f *testing.F) {
	for _, text := range append([]string{
		`{"value":{"base64":" /w=="}}`, `{"value":{"base64":null}}`, `{"value":"\ud800"}`, `{"value":1,"partition":2147483648}`,
		`{"value":1,"idempotency_key":" "}`, `{"value":1,"idempotency_key":1}`, `{"Value":1}`, `{"value":1,"payload":1}`, `{"value":1,"ts":1,"ts":null}`, `{"value":1,"partition":1,"partition":null}`,
		`{"value":` + strings.Repeat("[", 10_001) + strings.Repeat("]", 10_001) + `}`,
		`{"value":1,"headers":{` + strings.Repeat(`"":1,`, headersMax) + `"":1}}`,
	}, ordinaryRecords...) {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) { checkScan(t, text) })
}

func FuzzUnescapeAgreesWithPackageJSON(f *testing.F) {
	f.Add(`é\"\\\/\b\f\n\r\t\u0000\u00e9\uFFFD\ud83d\ude00\\u0041`)
	f.Fuzz(func(t *testing.T, text string) {
		var want string
		if CheckText([]byte(text)) != nil || json.Unmarshal([]byte(`"`+text+`"`), &want) != nil {
			return
		}
		if got := unescape([]byte(text)); string(got) != want {
			t.Errorf("unescape(%s) = %q, want %q", text, got, want)
		}
	})
}

func TestScanAgreesWithDecodeAfterAnyChangeOfOneByte(t *testing.T) {
	for _, text := range ordinaryRecords {
		if !checkScan(t, []byte(text)) {
			t.Errorf("%s does not take the fast path", text)
		}
		for i := range len(text) {
			checkScan(t, []byte(text[:i]))
			checkScan(t, []byte(text[:i]+text[i+1:]))
			for _, c := range []byte("\x00\x1f \"\\,:{}[]-+.0eux\x7f\xa2\xdc") {
				checkScan(t, append(append([]byte(text[:i]), c), text[i:]...))
				checkScan(t, append(append([]byte(text[:i]), c), text[i+1:]...))
			}
		}
	}
}

func BenchmarkParseRecord(b *testing.B) {
	var r Record
	for _, fields := range []int{3, 32} {
		text := []byte(`{"key":"1234","idempotency_key":"1234","value":{` + strings.Repeat(`"field":"some ordinary text 00",`, fields) + `"n":1}}`)
		b.Run(fmt.Sprintf("bytes=%d/fast", len(text)), func(b *testing.B) {
			for b.Loop() {
				scanRecord(text, headersMax, &r)
			}
		})
		b.Run(fmt.Sprintf("bytes=%d/plain", len(text)), func(b *testing.B) {
			for b.Loop() {
				_ = decodeRecord(text, headersMax, &r)
			}
		})
	}
}
