package oauth

import (
	"bytes"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	"os"
	"strings"
	"testing"
	"time"
)

func TestKeysAreReadAsIssuersEncodeThem(t *testing.T) {
	url, padded := base64.RawURLEncoding.EncodeToString, base64.StdEncoding.EncodeToString
	n := bytes.Repeat([]byte{0xfb}, 256)
	rsaKey := &rsa.PublicKey{N: new(big.Int).SetBytes(n), E: 65537}
	withN := func(n string) string { return fmt.Sprintf(`"kty":"RSA","e":"AQAB","n":%q`, n) }
	// The x coordinate of this key starts with a zero byte.
	ecKey, _ := ecdsa.ParseRawPrivateKey(elliptic.P256(), big.NewInt(379).FillBytes(make([]byte, 32)))
	point, _ := ecKey.PublicKey.Bytes()
	edKey := ed25519.NewKeyFromSeed(n[:32]).Public().(ed25519.PublicKey)
	negativeSerial, err := os.ReadFile("../../kafka/keystore/testdata/root.crt")
	if err != nil {
		t.Fatal(err)
	}
	cert, _ := pem.Decode(negativeSerial)
	for _, c := range []struct {
		members string
		want    interface{ Equal(crypto.PublicKey) bool }
	}{
		{withN(padded(n)), rsaKey},
		{withN(base64.URLEncoding.EncodeToString(append([]byte{0}, n...))), rsaKey},
		{withN(url(n)[:76] + "\r\n" + url(n)[76:]), rsaKey},
		{withN(url(n)) + fmt.Sprintf(`,"x5t":"%X","x5t#S256":%q`, n[:20], padded(n[:32])), rsaKey},
		{withN(url(n)) + fmt.Sprintf(`,"x5c":[%q]`, padded(cert.Bytes)), rsaKey},
		{withN(url(n)) + `,"alg":"SHA256withRSA","use":null`, rsaKey},
		{fmt.Sprintf(`"kty":"EC","crv":"P-256","x":%q,"y":%q`, url(point[2:33]), padded(append([]byte{0}, point[33:]...))), &ecKey.PublicKey},
		{fmt.Sprintf(`"kty":"OKP","crv":"Ed25519","x":%q`, padded(edKey)), edKey},
	} {
		set, skipped, err := readKeySet(strings.NewReader(`{"keys":[{` + c.members + `}]}`))
		if len(set) != 1 || !c.want.Equal(set[0].Key) || set[0].Algorithm != "" {
			t.Errorf("%s: keys %v, skipped %v, error %v", c.members, set, skipped, err)
		}
	}
}

func TestEachSkippedKeyIsLoggedOnce(t *testing.T) {
	valid := `"kty":"RSA","e":"AQAB","n":"` + strings.Repeat("_", 344) + `"`
	text := `{"keys":[{` + valid + `},{"kid":"a","use":"enc",` + valid + `},{"kid":"b","kty":"oct","k":"hunter22"},{"n":"hunter2!"},7]}`
	var log bytes.Buffer
	open := func(context.Context) (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(text)), nil }
	c := newKeyCache(source{open: open}, slog.New(slog.NewTextHandler(&log, nil)), time.Now)
	for range 2 {
		if err := c.load(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []string{`key_id=a reason="the key is not for signatures`, `key_id=b reason="not a valid public key`, "n is not valid base64", "position=5"} {
		if strings.Count(log.String(), want) != 1 || strings.Contains(log.String(), "hunter2") {
			t.Errorf("want %q once, and no key material, in:\n%s", want, &log)
		}
	}
}
