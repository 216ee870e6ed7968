// Package scram is the server side of SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677), without
// channel binding. It is pure: salts and nonces come from the caller.
//
// As in Kafka, names and passwords are UTF-8 and are not normalized with SASLprep.
package scram

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/sha256"
	"crypto/sha512"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/secret"
)

// Mechanism is a SCRAM mechanism, numbered as in Kafka's APIs (KIP-554).
type Mechanism int8

// The supported mechanisms.
const (
	SHA256 Mechanism = 1
	SHA512 Mechanism = 2
)

// Mechanisms lists the supported mechanisms in ascending order.
var Mechanisms = [...]Mechanism{SHA256, SHA512}

// Limits of a credential. The iterations are Kafka's.
const (
	IterationsMin = 4096
	IterationsMax = 16384
	SaltBytesMax  = 256
)

// The parameters of the credentials that OnceMQ creates, and of decoys.
const (
	DefaultIterations = IterationsMin
	SaltBytes         = 32
)

// Supported reports whether m is one of Mechanisms. The other methods need that.
func (m Mechanism) Supported() bool { return m == SHA256 || m == SHA512 }

// String returns the SASL name.
func (m Mechanism) String() string {
	if m == SHA256 {
		return "SCRAM-SHA-256"
	}
	return "SCRAM-SHA-512"
}

// Size returns the size in bytes of the mechanism's keys and salted passwords.
func (m Mechanism) Size() int {
	if m == SHA256 {
		return sha256.Size
	}
	return sha512.Size
}

func (m Mechanism) newHash() hash.Hash {
	if m == SHA256 {
		return sha256.New()
	}
	return sha512.New()
}

func (m Mechanism) sum(data []byte) []byte {
	h := m.newHash()
	h.Write(data)
	return h.Sum(nil)
}

func (m Mechanism) hmac(key []byte, text string) []byte {
	h := hmac.New(m.newHash, key)
	_, _ = io.WriteString(h, text)
	return h.Sum(nil)
}

// SaltPassword returns SaltedPassword, which is as secret as the password. It takes milliseconds.
func (m Mechanism) SaltPassword(password secret.Value, salt []byte, iterations int32) []byte {
	salted, err := pbkdf2.Key(m.newHash, password.Reveal(), salt, int(iterations), m.Size())
	if err != nil {
		invariant.Bug("salt a password: %v", err)
	}
	return salted
}

// Credential is what a server stores of one password. It is immutable. Package fmt hides it, but
// JSON does not: that is its stored form.
type Credential struct {
	Mechanism  Mechanism `json:"mechanism"`
	Iterations int32     `json:"iterations"`
	Salt       []byte    `json:"salt"`
	StoredKey  []byte    `json:"stored_key"`
	ServerKey  []byte    `json:"server_key"`
}

// NewCredential returns the credential for a result of SaltPassword. It keeps salt.
func NewCredential(m Mechanism, saltedPassword, salt []byte, iterations int32) Credential {
	return Credential{
		Mechanism: m, Iterations: iterations, Salt: salt,
		StoredKey: m.sum(m.hmac(saltedPassword, "Client Key")), ServerKey: m.hmac(saltedPassword, "Server Key"),
	}
}

// FromPassword returns the credential of a password, with DefaultIterations. It keeps salt.
func FromPassword(m Mechanism, password secret.Value, salt []byte) Credential {
	return NewCredential(m, m.SaltPassword(password, salt, DefaultIterations), salt, DefaultIterations)
}

// Decoy returns the credential of a user that does not exist, which no password matches. Its salt
// depends only on the arguments, and looks random to those who lack key.
func Decoy(m Mechanism, key []byte, user string) Credential {
	return Credential{
		Mechanism: m, Iterations: DefaultIterations, Salt: m.hmac(key, user)[:SaltBytes],
		StoredKey: make([]byte, m.Size()), ServerKey: make([]byte, m.Size()),
	}
}

// Check returns an error if a field is out of range.
func (c Credential) Check() error {
	switch {
	case !c.Mechanism.Supported():
		return fmt.Errorf("unknown SCRAM mechanism %d", int8(c.Mechanism))
	case c.Iterations < IterationsMin || c.Iterations > IterationsMax:
		return fmt.Errorf("%d iterations, must be between %d and %d", c.Iterations, IterationsMin, IterationsMax)
	case len(c.Salt) == 0 || len(c.Salt) > SaltBytesMax:
		return fmt.Errorf("salt of %d bytes, must be between 1 and %d", len(c.Salt), SaltBytesMax)
	case len(c.StoredKey) != c.Mechanism.Size() || len(c.ServerKey) != c.Mechanism.Size():
		return errors.New("keys do not have the size of the mechanism's hash")
	}
	return nil
}

// Matches reports whether the credential was made from password. It takes as long as SaltPassword,
// whatever the result.
func (c Credential) Matches(password secret.Value) bool {
	salted := c.Mechanism.SaltPassword(password, c.Salt, c.Iterations)
	return c.Equal(NewCredential(c.Mechanism, salted, c.Salt, c.Iterations))
}

// Equal reports in constant time whether two credentials have the same password and parameters.
func (c Credential) Equal(other Credential) bool { return hmac.Equal(c.StoredKey, other.StoredKey) }

// Format implements fmt.Formatter for every verb.
func (Credential) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, secret.Hidden) }
