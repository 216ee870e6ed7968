package scram

import (
	"bytes"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"testing"

	franz "github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/oncemq/oncemq/internal/base/secret"
)

// The exchange of RFC 7677, section 3.
const (
	rfcClientNonce = "rOprNGfwEbeRWgbNEkqO"
	rfcServerNonce = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
	rfcClientFirst = "n,,n=user,r=" + rfcClientNonce
	rfcServerFirst = "r=" + rfcClientNonce + rfcServerNonce + ",s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
	rfcClientFinal = "c=biws,r=" + rfcClientNonce + rfcServerNonce + ",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
	rfcServerFinal = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
)

var (
	rfcSalt, _    = base64.StdEncoding.DecodeString("W22ZaJ0SNY7soEsUEjb6gQ==")
	rfcSalted     = SHA256.SaltPassword(secret.New("pencil"), rfcSalt, 4096)
	rfcCredential = NewCredential(SHA256, rfcSalted, rfcSalt, 4096)
)

func challenged(t testing.TB, serverNonce string) (*Exchange, string) {
	e, err := Begin([]byte(rfcClientFirst))
	if err != nil {
		t.Fatal(err)
	}
	return e, string(e.Challenge(rfcCredential, serverNonce))
}

// withProof appends the proof of the right password to a final message.
func withProof(message string) []byte {
	proof := SHA256.hmac(rfcCredential.StoredKey, rfcClientFirst[3:]+","+rfcServerFirst+","+message)
	subtle.XORBytes(proof, proof, SHA256.hmac(rfcSalted, "Client Key"))
	return base64.StdEncoding.AppendEncode([]byte(message+",p="), proof)
}

func TestRFC7677(t *testing.T) {
	e, first := challenged(t, rfcServerNonce)
	final, err := e.Finish([]byte(rfcClientFinal))
	if e.User != "user" || first != rfcServerFirst || string(final) != rfcServerFinal || err != nil {
		t.Errorf("user %q, messages %q and %q, error %v; want those of the RFC", e.User, first, final, err)
	}
}

func TestExchangeWithFranzGo(t *testing.T) {
	const user = "a,b=2C ü"
	for _, m := range Mechanisms {
		credential := FromPassword(m, secret.New("pässword"), rfcSalt)
		for password, want := range map[string]error{"pässword": nil, "password": ErrWrongProof} {
			auth := franz.Auth{Zid: user, User: user, Pass: password}
			mechanism := auth.AsSha256Mechanism()
			if m == SHA512 {
				mechanism = auth.AsSha512Mechanism()
			}
			client, message, _ := mechanism.Authenticate(t.Context(), "")
			e, err := Begin(message)
			if err != nil || e.User != user || mechanism.Name() != m.String() {
				t.Fatalf("%s: Begin(%q) = %+v, %v", m, message, e, err)
			}
			if _, message, err = client.Challenge(e.Challenge(credential, "nonce")); err != nil {
				t.Fatal(err)
			}
			if message, err = e.Finish(message); err == nil {
				_, _, err = client.Challenge(message)
			}
			if matches := credential.Matches(secret.New(password)); err != want || matches != (want == nil) {
				t.Errorf("%s with %q: error %v, Matches %t; want error %v", m, password, err, matches, want)
			}
		}
	}
}

// Every message has a valid proof, so only the check of its attributes can reject it.
func TestFinalMessageAttributes(t *testing.T) {
	const c, s = rfcClientNonce, rfcServerNonce
	for message, want := range map[string]error{
		"c=biws,r=" + c + s:          nil,
		"c=biws,r=" + c + c + s:      nil, // librdkafka before 2.6.1
		"c=biws,r=" + c + s + ",x=y": nil,
		"c=biws,r=" + c + c + c + s:  ErrReplayed,
		"c=biws,r=x" + c + s:         ErrReplayed,
		"c=biws,r=" + c + s + "x":    ErrReplayed,
		"c=biws,r=" + c:              ErrReplayed,
		"c=biws,r=" + s:              ErrReplayed,
		"c=biws,r=":                  ErrReplayed,
		"c=eSws,r=" + c + s:          ErrReplayed, // the header y,,
		"r=" + c + s + ",c=biws":     ErrMalformed,
		"c=biws":                     ErrMalformed,
	} {
		e, _ := challenged(t, s)
		if _, err := e.Finish(withProof(message)); err != want {
			t.Errorf("Finish(%q) = %v, want %v", message, err, want)
		}
	}
}

func TestReplayedExchangeFails(t *testing.T) {
	e, _ := challenged(t, "other")
	if _, err := e.Finish([]byte(rfcClientFinal)); err != ErrReplayed {
		t.Errorf("replayed message: %v, want ErrReplayed", err)
	}
	if _, err := e.Finish([]byte(strings.Replace(rfcClientFinal, rfcServerNonce, "other", 1))); err != ErrWrongProof {
		t.Errorf("replayed proof with the new nonce: %v, want ErrWrongProof", err)
	}
}

func TestBegin(t *testing.T) {
	for message, want := range map[string]error{
		"y,,n=u,r=x":                nil,
		"n,,n=u,r=x,tokenauth=true": ErrDelegation,
		"n,a=u,n=u,r=x,other=1":     nil,
		"n,a=admin,n=u,r=x":         ErrAuthorization,
		"p=tls-unique,,n=u,r=x":     ErrChannelBinding,
		"":                          ErrMalformed,
		"x,,n=u,r=x":                ErrMalformed,
		"n,,m=ext,n=u,r=x":          ErrMalformed,
		"n,,n=,r=x":                 ErrMalformed,
		"n,,n=u=,r=x":               ErrMalformed,
		"n,,n=u\x00,r=x":            ErrMalformed,
		"n,,n=\xff,r=x":             ErrMalformed,
		"n,,n=u,r=":                 ErrMalformed,
		"n,,n=u,r=a b":              ErrMalformed,
		"n,,n=u,r=" + strings.Repeat("x", MessageBytesMax): ErrMalformed,
	} {
		if _, err := Begin([]byte(message)); err != want {
			t.Errorf("Begin(%.40q) = %v, want %v", message, err, want)
		}
	}
}

func TestDecoy(t *testing.T) {
	decoy := Decoy(SHA256, []byte("key"), "u")
	if err := decoy.Check(); err != nil || len(decoy.Salt) != SaltBytes || decoy.Matches(secret.Value{}) {
		t.Errorf("decoy has error %v and %d bytes of salt, or matches the empty password", err, len(decoy.Salt))
	}
	if !bytes.Equal(decoy.Salt, Decoy(SHA256, []byte("key"), "u").Salt) {
		t.Error("salt is not stable")
	}
	for i, other := range []Credential{Decoy(SHA512, []byte("key"), "u"), Decoy(SHA256, []byte("other"), "u"), Decoy(SHA256, []byte("key"), "v")} {
		if bytes.Equal(decoy.Salt, other.Salt) {
			t.Errorf("salt does not depend on argument %d", i)
		}
	}
}

func TestCredentialIsNotPrinted(t *testing.T) {
	if got := fmt.Sprintf("%v %+v %#v", rfcCredential, &rfcCredential, rfcCredential); got != "[hidden] [hidden] [hidden]" {
		t.Errorf("printed %s", got)
	}
}

// Only the RFC's proof can pass, because the fuzzer cannot compute another.
func FuzzExchange(f *testing.F) {
	f.Add(rfcClientFirst, rfcClientFinal)
	f.Add("y,a=a=2C,n=a=2C,r=x,e=f", "c=biws,r=x,p=,p=")
	f.Fuzz(func(t *testing.T, first, final string) {
		e, err := Begin([]byte(first))
		if err != nil {
			return
		}
		if challenge := e.Challenge(rfcCredential, rfcServerNonce); e.User == "" || bytes.Count(challenge, []byte(",")) != 2 {
			t.Fatalf("user %q, challenge %q", e.User, challenge)
		}
		_, err = e.Finish([]byte(final))
		signed, _, _ := strings.Cut(rfcClientFinal, "p=")
		if err == nil && (first != rfcClientFirst || !strings.HasPrefix(final, signed)) {
			t.Fatal("accepted an exchange without a valid proof")
		}
		if err != nil && !errors.Is(err, ErrMalformed) && !errors.Is(err, ErrReplayed) && !errors.Is(err, ErrWrongProof) {
			t.Fatalf("undocumented error %v", err)
		}
	})
}
