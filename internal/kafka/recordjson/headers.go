package recordjson

import (
	"bytes"
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Headers is the input form of a record's headers: an object, an array in which names and values
// alternate, or an array of {"name": ..., "value": ...}. All keep their order and may repeat a
// name.
type Headers []kgo.RecordHeader

// UnmarshalJSON implements json.Unmarshaler.
func (h *Headers) UnmarshalJSON(text []byte) error {
	const forms = `headers must be {"name": "value", ...} or ["name", "value", ...]`
	*h = nil
	decoder := json.NewDecoder(bytes.NewReader(text))
	first, err := decoder.Token()
	if err != nil || first == nil {
		return err
	}
	if first != json.Delim('{') && first != json.Delim('[') {
		return FieldError(forms)
	}
	for decoder.More() {
		var name Bytes
		if first == json.Delim('{') {
			token, err := decoder.Token()
			if err != nil {
				return err
			}
			key, _ := token.(string)
			name = Bytes(key)
		} else {
			var raw json.RawMessage
			if err := decoder.Decode(&raw); err != nil {
				return err
			}
			if header, ok, err := namedValue(raw); err != nil {
				return err
			} else if ok {
				*h = append(*h, header)
				continue
			}
			if _, encoded := base64Field(raw); raw[0] != '"' && !encoded {
				return FieldError("header name is not a string: " + forms)
			}
			if err := name.UnmarshalJSON(raw); err != nil {
				return err
			}
			if !decoder.More() {
				return FieldError("headers must alternate names and values: the last value is missing")
			}
		}
		var value Bytes
		if err := decoder.Decode(&value); err != nil {
			return err
		}
		*h = append(*h, kgo.RecordHeader{Key: string(name), Value: value})
	}
	return nil
}

// namedValue parses text if that is an object with exactly the fields name and value, and a name that
// is not null.
func namedValue(text []byte) (h kgo.RecordHeader, ok bool, err error) {
	var fields map[string]Bytes
	if text[0] != '{' {
		return h, false, nil
	}
	if err := json.Unmarshal(text, &fields); err != nil {
		return h, false, err
	}
	value, ok := fields["value"]
	return kgo.RecordHeader{Key: string(fields["name"]), Value: value}, ok && fields["name"] != nil && len(fields) == 2, nil
}
