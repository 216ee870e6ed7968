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
	if err := checkObject(value); err != nil {
		return "", fmt.Errorf("cannot read field %q: %w", path, err)
	}
	text, err := findField(value, path)
	key := ""
	if err == nil {
		key, err = keyOf(text)
	}
	if err != nil {
		return "", fmt.Errorf("field %q %w", path, err)
	}
	return key, nil
}

// checkObject returns an error unless value is one JSON object.
func checkObject(value []byte) error {
	trimmed := bytes.TrimSpace(value)
	if bytes.HasPrefix(trimmed, []byte("{")) && json.Valid(value) {
		return nil
	}
	if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(value, new(json.RawMessage))); ok && strings.HasPrefix(syntax.Error(), "invalid character") {
		return fmt.Errorf("the value is not JSON at byte %d: %w", syntax.Offset, syntax)
	}
	return errors.New("the value is not a complete JSON object; convert indented JSON with `jq -c .`, an array with `jq -c .[]`")
}

// findField returns the JSON text at path in a valid object.
func findField(object []byte, path string) ([]byte, error) {
	outer, rest, dotted := strings.Cut(path, ".")
	decoder := json.NewDecoder(bytes.NewReader(object))
	if _, err := decoder.Token(); err != nil {
		return nil, err
	}
	found := make(map[string][]byte, 2)
	for decoder.More() {
		token, err := decoder.Token()
		if err != nil {
			return nil, err
		}
		var text json.RawMessage
		if err := decoder.Decode(&text); err != nil {
			return nil, err
		}
		if name, _ := token.(string); name == path || name == outer {
			if found[name] != nil {
				return nil, errors.New("occurs more than once")
			}
			found[name] = text
		}
	}
	switch {
	case found[path] != nil:
		return found[path], nil
	case dotted && found[outer] != nil && found[outer][0] == '{':
		return findField(found[outer], rest)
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
		if err = json.Unmarshal(text, &key); err == nil && strings.TrimSpace(key) == "" {
			err = errors.New("is empty")
		}
		return key, err
	}
	if bytes.ContainsAny(text, ".eE") {
		return "", fmt.Errorf("is %.40s: must be an integer or a string, because rounding can make different numbers equal", text)
	}
	return string(text), nil
}
