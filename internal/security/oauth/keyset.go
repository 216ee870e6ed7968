package oauth

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/go-jose/go-jose/v4"

	"github.com/oncemq/oncemq/internal/base/textfile"
)

const (
	keySetBytesMax = 1 << 20
	keysMax        = 256
)

// keySet holds the public keys that may sign tokens. It is immutable.
type keySet []jose.JSONWebKey

// skippedKey is a key of a JWKS that cannot be used.
type skippedKey struct {
	position   int // from 1
	id, reason string
}

// readKeySet parses a JWKS. As RFC 7517 asks, it skips the keys that it cannot use, so the result
// may be empty. Its errors contain nothing of the input, which could be a private key by mistake.
func readKeySet(r io.Reader) (set keySet, skipped []skippedKey, err error) {
	data, err := io.ReadAll(io.LimitReader(textfile.NewReader(r), keySetBytesMax+1))
	if err != nil {
		return nil, nil, err
	}
	if len(data) > keySetBytesMax {
		return nil, nil, fmt.Errorf("key set is above the limit of %d bytes", keySetBytesMax)
	}
	var document struct {
		Keys []json.RawMessage `json:"keys"`
	}
	err = json.Unmarshal(data, &document)
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		return nil, nil, fmt.Errorf(`not a JWKS: invalid JSON at byte %d; expected {"keys": [...]}`, syntax.Offset)
	}
	if err != nil || document.Keys == nil {
		return nil, nil, errors.New(`not a JWKS: expected {"keys": [...]}`)
	}
	if len(document.Keys) > keysMax {
		return nil, nil, fmt.Errorf("key set has %d keys, above the limit of %d", len(document.Keys), keysMax)
	}
	set = keySet{}
	for i, raw := range document.Keys {
		var members map[string]any
		_ = json.Unmarshal(raw, &members) // anything but an object has no members, and is skipped
		if key, err := parseKey(members); err != nil {
			id, _ := members["kid"].(string)
			skipped = append(skipped, skippedKey{i + 1, fmt.Sprintf("%.200s", id), err.Error()})
		} else {
			set = append(set, key)
		}
	}
	return set, skipped, nil
}

// find returns the keys with an ID. A token without one may use the only key.
func (s keySet) find(id string) keySet {
	if id == "" && len(s) == 1 {
		return s
	}
	var found keySet
	for _, key := range s {
		if key.KeyID == id {
			found = append(found, key)
		}
	}
	return found
}

func (s keySet) ids() []string {
	ids := make([]string, len(s))
	for i, key := range s {
		ids[i] = key.KeyID
	}
	return ids
}
