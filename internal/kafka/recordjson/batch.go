package recordjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
)

// batchName is the only field of a batch, as it is written.
const batchName = `"records"`

// IsBatch reports whether a text is meant as a batch, {"records": [...]}, and not as JSON Lines. sure
// is false if text is too short to tell.
func IsBatch(text []byte) (batch, sure bool) {
	rest, ok := cutTokens(text, "{")
	if !ok {
		return false, len(rest) > 0
	}
	if len(rest) < len(batchName) {
		return false, !bytes.HasPrefix([]byte(batchName), rest)
	}
	return bytes.HasPrefix(rest, []byte(batchName)), true
}

// SplitBatch calls visit with the text of each record of a batch. It stops at the first error, and
// adds the record's index and line to it.
func SplitBatch(text []byte, visit func(record []byte) error) error {
	rest, ok := cutTokens(text, "{", batchName, ":", "[")
	if !ok {
		return errors.New("records must be an array")
	}

	for index := 0; ; index++ {
		if after, ended := cutTokens(rest, "]"); ended {
			if after, ok = cutTokens(after, "}"); !ok || len(after) > 0 {
				return errors.New("only } may follow the array of records")
			}
			return nil
		}

		var record []byte
		var err error
		if rest, record, err = nextElement(rest, index > 0); err == nil {
			err = visit(record)
		}
		if err != nil {
			line := 1 + bytes.Count(text[:len(text)-len(rest)], []byte("\n"))
			return fmt.Errorf("records[%d] on line %d: %w", index, line, err)
		}
		rest = rest[len(record):]
	}
}

// nextElement returns the next element of an array, and text from the start of that element.
func nextElement(text []byte, afterComma bool) (rest, element []byte, err error) {
	rest = text
	if afterComma {
		var ok bool
		if rest, ok = cutTokens(text, ","); !ok {
			return rest, nil, errors.New("expected a comma or ] after the previous record")
		}
	}
	if size := skipValue(rest, 0, 0); size > 0 {
		return rest, rest[:size], nil
	}

	var raw json.RawMessage
	err = json.NewDecoder(bytes.NewReader(rest)).Decode(&raw)
	return rest, raw, err
}

// cutTokens returns text after the tokens and the white space around them, or from where they differ.
func cutTokens(text []byte, tokens ...string) (rest []byte, found bool) {
	for _, token := range tokens {
		if text = skipSpace(text); len(text) < len(token) || string(text[:len(token)]) != token {
			return text, false
		}
		text = text[len(token):]
	}
	return skipSpace(text), true
}

func skipSpace(text []byte) []byte {
	for len(text) > 0 && (text[0] == ' ' || text[0] == '\n' || text[0] == '\r' || text[0] == '\t') {
		text = text[1:]
	}
	return text
}
