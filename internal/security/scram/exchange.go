package scram

import (
	"crypto/hmac"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"strconv"
	"strings"
	"unicode/utf8"
)

// MessageBytesMax limits a client's first message, whose nonce the server repeats.
const MessageBytesMax = 2 << 10

// The errors of an exchange. They contain nothing of the client's messages.
var (
	ErrMalformed      = errors.New("malformed SCRAM message")
	ErrChannelBinding = errors.New("SCRAM channel binding is not supported")
	ErrDelegation     = errors.New("delegation tokens are not supported")
	ErrAuthorization  = errors.New("authorization ID differs from the user name")
	ErrReplayed       = errors.New("SCRAM message belongs to another exchange")
	ErrWrongProof     = errors.New("wrong password")
)

// Exchange is the server's state of one authentication: Begin, Challenge, Finish.
type Exchange struct {
	// User is the name that the client claims. It is not empty.
	User string

	header      string // gs2-header
	clientFirst string // client-first-message-bare
	clientNonce string
	nonce       string // the client's followed by the server's
	serverFirst string
	credential  Credential
}

// Begin parses a client-first-message. Unknown optional extensions are ignored.
func Begin(message []byte) (*Exchange, error) {
	if len(message) > MessageBytesMax {
		return nil, ErrMalformed
	}
	text := string(message)
	flag, rest, _ := strings.Cut(text, ",")
	if strings.HasPrefix(flag, "p=") {
		return nil, ErrChannelBinding
	}
	authorization, bare, _ := strings.Cut(rest, ",")
	values, ok := attributes(bare, "n=", "r=")
	if !ok || flag != "n" && flag != "y" || !validNonce(values[1]) {
		return nil, ErrMalformed
	}
	user, ok := UnescapeName(values[0])
	if !ok {
		return nil, ErrMalformed
	}
	if strings.Contains(bare, ",tokenauth=true") { // KIP-48
		return nil, ErrDelegation
	}
	if authorization != "" && authorization != "a="+values[0] {
		return nil, ErrAuthorization
	}
	return &Exchange{User: user, header: text[:len(text)-len(bare)], clientFirst: bare, clientNonce: values[1]}, nil
}

// Challenge returns the server-first-message for the credential of User. serverNonce must be
// unpredictable, printable ASCII and without a comma.
func (e *Exchange) Challenge(c Credential, serverNonce string) []byte {
	e.credential, e.nonce = c, e.clientNonce+serverNonce
	e.serverFirst = "r=" + e.nonce + ",s=" + base64.StdEncoding.EncodeToString(c.Salt) + ",i=" + strconv.Itoa(int(c.Iterations))
	return []byte(e.serverFirst)
}

// Finish verifies a client-final-message, and returns the server-final-message.
func (e *Exchange) Finish(message []byte) ([]byte, error) {
	m := e.credential.Mechanism
	withoutProof, encodedProof, _ := strings.Cut(string(message), ",p=")
	values, ok := attributes(withoutProof, "c=", "r=")
	proof, err := base64.StdEncoding.DecodeString(encodedProof)
	if !ok || err != nil || len(proof) != m.Size() {
		return nil, ErrMalformed
	}
	// librdkafka before 2.6.1 puts its own nonce in front of the combined one.
	if nonce := values[1]; nonce != e.nonce && nonce != e.clientNonce+e.nonce ||
		values[0] != base64.StdEncoding.EncodeToString([]byte(e.header)) {
		return nil, ErrReplayed
	}
	signed := e.clientFirst + "," + e.serverFirst + "," + withoutProof
	clientKey := m.hmac(e.credential.StoredKey, signed)
	subtle.XORBytes(clientKey, clientKey, proof)
	if !hmac.Equal(m.sum(clientKey), e.credential.StoredKey) {
		return nil, ErrWrongProof
	}
	return base64.StdEncoding.AppendEncode([]byte("v="), m.hmac(e.credential.ServerKey, signed)), nil
}

// attributes returns the values of the first two attributes of a message, which must start with the
// given prefixes.
func attributes(message, first, second string) (values [2]string, ok bool) {
	for i, prefix := range [...]string{first, second} {
		var attribute string
		attribute, message, _ = strings.Cut(message, ",")
		if values[i], ok = strings.CutPrefix(attribute, prefix); !ok {
			break
		}
	}
	return values, ok
}

func validNonce(nonce string) bool {
	return nonce != "" && !strings.ContainsFunc(nonce, func(r rune) bool { return r <= ' ' || r > '~' })
}

// UnescapeName decodes a saslname (RFC 5801), in which =2C is a comma and =3D an equals sign. It
// returns false if the name is empty or malformed.
func UnescapeName(escaped string) (string, bool) {
	if escaped == "" || !utf8.ValidString(escaped) || strings.Contains(escaped, "\x00") ||
		strings.Count(escaped, "=") != strings.Count(escaped, "=2C")+strings.Count(escaped, "=3D") {
		return "", false
	}
	return strings.ReplaceAll(strings.ReplaceAll(escaped, "=2C", ","), "=3D", "="), true
}
