package recordfmt

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/oncemq/oncemq/internal/kafka/recordjson"
)

// IdempotencyKey returns the text of a field of the JSON object in value. A dot in path descends
// into an object, unless a field has that very name.
//
// Two lines with one key count as one record, so nothing is guessed: the field must occur once, and
// be a string that is not empty or an integer, which keeps all its digits.
func IdempotencyKey(value []byte, path string) (string, error) {
	text, err := findField(value, path)
	if err == errNotAnObject {
		return "", fmt.Errorf("cannot read field %q: %w", path, whyNotAnObject(value))
	}

	key := ""
	if err == nil {
		key, err = keyOf(text)
	}
	if err != nil {
		return "", fmt.Errorf("field %q %w", path, err)
	}
	return key, nil
}

var errNotAnObject = errors.New("the value is not a complete JSON object; convert indented JSON with `jq -c .`, an array with `jq -c .[]`")

// whyNotAnObject describes a value that is not one JSON object.
func whyNotAnObject(value []byte) error {
	if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(value, new(json.RawMessage))); ok && strings.HasPrefix(syntax.Error(), "invalid character") {
		return fmt.Errorf("the value is not JSON at byte %d: %w", syntax.Offset, syntax)
	}
	return errNotAnObject
}

// findField returns the JSON text at path in an object.
func findField(object []byte, path string) ([]byte, error) {
	outer, rest, dotted := strings.Cut(path, ".")

	var whole, parent []byte
	repeated := false
	valid := recordjson.EachField(object, func(name, text []byte) {
		switch string(name) {
		case path:
			repeated = repeated || whole != nil
			whole = text
		case outer:
			repeated = repeated || parent != nil
			parent = text
		}
	})

	switch {
	case !valid:
		return nil, errNotAnObject
	case repeated:
		return nil, errors.New("occurs more than once")
	case whole != nil:
		return whole, nil
	case dotted && parent != nil && parent[0] == '{':
		return findField(parent, rest)
	}
	return nil, errors.New("is missing")
}

// keyOf returns the idempotency key for a valid JSON value.
func keyOf(text []byte) (key string, err error) {
	switch text[0] {
	case 'n':
		return "", errors.New("is null")
	case '{', '[', 't', 'f':
		return "", errors.New("must be a string or an integer")
	case '"':
		// A decoder would turn either into U+FFFD, and so make different keys equal.
		if recordjson.CheckText(text) != nil {
			return "", errors.New("is not valid UTF-8")
		}
		if key = string(recordjson.Unquote(text)); strings.TrimSpace(key) == "" {
			err = errors.New("is empty")
		}
		return key, err
	}
	if bytes.ContainsAny(text, ".eE") {
		return "", fmt.Errorf("is %.40s: must be an integer or a string, because rounding can make different numbers equal", text)
	}
	return string(text), nil
}
