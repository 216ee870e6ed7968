package oauth

import (
	"bytes"
	"crypto/rsa"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"
)

// RSA keys outside these sizes are too weak, or too slow to verify before a login.
const rsaBitsMin, rsaBitsMax = 2048, 8192

var (
	coordinateBytes = map[string]int{"P-256": 32, "P-384": 48, "P-521": 66}
	toBase64URL     = strings.NewReplacer("+", "-", "/", "_", "=", "", " ", "")
)

// parseKey returns the public key of a JWK if it verifies signatures. Its errors quote nothing.
func parseKey(members map[string]any) (key jose.JSONWebKey, err error) {
	strict, err := strictJWK(members)
	if err != nil {
		return key, err
	}
	if key.UnmarshalJSON(strict) != nil || !key.Valid() || !key.IsPublic() {
		return key, errors.New("not a valid public key of type RSA, Ed25519, or EC on P-256, P-384 or P-521")
	}
	if public, ok := key.Key.(*rsa.PublicKey); ok && (public.N.BitLen() < rsaBitsMin || public.N.BitLen() > rsaBitsMax) {
		return key, fmt.Errorf("RSA key has %d bits, but must have %d to %d", public.N.BitLen(), rsaBitsMin, rsaBitsMax)
	}
	encrypts := key.Algorithm == "RSA1_5" || strings.HasPrefix(key.Algorithm, "RSA-OAEP") || strings.HasPrefix(key.Algorithm, "ECDH")
	if encrypts || key.Use != "" && key.Use != "sig" {
		return key, errors.New("the key is not for signatures")
	}
	if !slices.Contains(algorithms, jose.SignatureAlgorithm(key.Algorithm)) {
		key.Algorithm = "" // a name such as SHA256withRSA would match no token
	}
	return key, nil
}

// strictJWK encodes a JWK as RFC 7518 and package jose demand. Issuers also use standard or padded
// base64, and add or drop leading zeros. Certificates and thumbprints are left out, because they are
// often malformed and play no part in verification.
func strictJWK(members map[string]any) ([]byte, error) {
	strict := map[string]any{}
	for _, name := range []string{"kty", "crv", "kid", "alg", "use"} {
		strict[name] = members[name]
	}
	curve, _ := members["crv"].(string)
	for _, name := range []string{"n", "e", "x", "y"} {
		text, ok := members[name].(string)
		if !ok {
			continue
		}
		value, err := base64.RawURLEncoding.DecodeString(toBase64URL.Replace(text))
		if err != nil {
			return nil, fmt.Errorf("member %s is not valid base64", name)
		}
		if members["kty"] != "OKP" { // whose x is not a big-endian number
			value = bytes.TrimLeft(value, "\x00")
			value = append(make([]byte, max(0, coordinateBytes[curve]-len(value))), value...)
		}
		strict[name] = base64.RawURLEncoding.EncodeToString(value)
	}
	return json.Marshal(strict)
}
