package oauth

import (
	"crypto/rsa"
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
	// RSA keys outside these sizes are too weak, or too slow to verify before a login.
	rsaBitsMin = 2048
	rsaBitsMax = 8192
)

// keySet holds the public keys that may sign tokens. It is immutable.
type keySet []jose.JSONWebKey

// readKeySet parses a JWKS. As RFC 7517 asks, it skips the keys that it cannot use, so the result
// may be empty. Its errors contain nothing of the input, which could be a private key by mistake.
func readKeySet(r io.Reader) (keySet, error) {
	data, err := io.ReadAll(io.LimitReader(textfile.NewReader(r), keySetBytesMax+1))
	if err != nil {
		return nil, err
	}
	if len(data) > keySetBytesMax {
		return nil, fmt.Errorf("key set is above the limit of %d bytes", keySetBytesMax)
	}
	var document struct {
		Keys []json.RawMessage `json:"keys"`
	}
	err = json.Unmarshal(data, &document)
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		return nil, fmt.Errorf(`not a JWKS: invalid JSON at byte %d; expected {"keys": [...]}`, syntax.Offset)
	}
	if err != nil || document.Keys == nil {
		return nil, errors.New(`not a JWKS: expected {"keys": [...]}`)
	}
	if len(document.Keys) > keysMax {
		return nil, fmt.Errorf("key set has %d keys, above the limit of %d", len(document.Keys), keysMax)
	}
	set := keySet{}
	for _, raw := range document.Keys {
		var key jose.JSONWebKey
		if key.UnmarshalJSON(raw) == nil && verifiesSignatures(key.Public()) {
			set = append(set, key.Public())
		}
	}
	return set, nil
}

// verifiesSignatures is false for the public part of a symmetric key, which is invalid.
func verifiesSignatures(key jose.JSONWebKey) bool {
	if public, ok := key.Key.(*rsa.PublicKey); ok && (public.N.BitLen() < rsaBitsMin || public.N.BitLen() > rsaBitsMax) {
		return false
	}
	return key.Valid() && (key.Use == "" || key.Use == "sig")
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
