package keyrules

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"
	"io"
	"math"
	"strings"
	"sync"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// Secret is a partition's random HMAC key. Without it nobody can craft two idempotency keys with
// one fingerprint. The partitions of a topic may have the same one.
type Secret [32]byte

// SecretID tells whether two partitions have the same Secret, and reveals nothing else about it.
type SecretID [16]byte

// secretIDLabel derives a SecretID from its Secret.
const secretIDLabel = "secret ID"

// Format implements fmt.Formatter for every verb, and hides the secret.
func (Secret) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, secret.Hidden) }

// MarshalText implements encoding.TextMarshaler, which JSON and log/slog use, and hides the secret.
func (Secret) MarshalText() ([]byte, error) { return []byte(secret.Hidden), nil }

// Scheme computes the fingerprints of one partition. It is immutable and safe for concurrent use.
// A nil Scheme belongs to a partition without idempotency keys.
type Scheme struct {
	by                     By
	header                 string
	ignoreCase, topicScope bool
	hashed                 bool
	// The secrets are pointers, because fmt prints unexported fields without their methods.
	secret, checksumSecret *Secret
	secretID               SecretID
	hashers                sync.Pool // of *hasher, whose padded keys are already hashed
}

// NewScheme returns a Scheme, or nil for ByNone.
func NewScheme(settings Settings, secret Secret) *Scheme {
	if settings = settings.canonical(); !settings.Enabled() {
		return nil
	}

	id := secret.derive(secretIDLabel)
	return &Scheme{
		by:             settings.By,
		header:         settings.Header,
		ignoreCase:     settings.IgnoreCase,
		topicScope:     settings.Partitions > 0,
		hashed:         settings.Hashed,
		secret:         &secret,
		checksumSecret: new(secret.derive(checksumLabel)),
		secretID:       SecretID(id[:len(SecretID{})]),
	}
}

// derive returns a secret for another purpose. A label starts with a byte that is no By, so the
// result is no fingerprint.
func (s Secret) derive(label string) Secret {
	mac := hmac.New(sha256.New, s[:])
	mac.Write([]byte(label))
	return Secret(mac.Sum(nil))
}

// ChecksumSecret returns the secret of the partition's keyed checksums, or zero without
// Settings.Hashed. It reveals nothing about the fingerprints.
func (s *Scheme) ChecksumSecret() Secret {
	if !s.hashed {
		return Secret{}
	}
	return *s.checksumSecret
}

// SecretID identifies the secret of the fingerprints.
func (s *Scheme) SecretID() SecretID { return s.secretID }

// Hashed reports whether the scheme has Settings.Hashed.
func (s *Scheme) Hashed() bool { return s != nil && s.hashed }

// TopicScope reports whether the keys hold in all partitions of the topic.
func (s *Scheme) TopicScope() bool { return s != nil && s.topicScope }

// String describes the scheme without its secret.
func (s *Scheme) String() string { return fmt.Sprintf("dedup.by=%v dedup.header=%q", s.by, s.header) }

// Equal reports whether two schemes extract the same Keys.
func (s *Scheme) Equal(other *Scheme) bool {
	return s == other || s != nil && other != nil && s.by == other.by && s.header == other.header &&
		s.ignoreCase == other.ignoreCase && s.topicScope == other.topicScope && s.hashed == other.hashed &&
		*s.secret == *other.secret
}

func (s *Scheme) getHasher() *hasher {
	if h, ok := s.hashers.Get().(*hasher); ok {
		return h
	}

	h := newHasher(*s.secret)
	if s.hashed {
		h.payloads = newPayloadHasher(*s.checksumSecret)
	}
	return h
}

// Fingerprints returns the fingerprint of each idempotency key.
func (s *Scheme) Fingerprints(keys [][]byte) []keyindex.Fingerprint {
	hasher := s.getHasher()
	defer s.hashers.Put(hasher)

	list := make([]keyindex.Fingerprint, len(keys))
	for i, key := range keys {
		list[i] = hasher.sum(s.by, key)
	}
	return list
}

// Extract returns the idempotency keys of a batch with a valid header. plain is the uncompressed
// data after the header, and is not retained. Extract fails only as record.Check does.
func (s *Scheme) Extract(plain []byte, h batch.Header) (Keys, error) {
	hasher := s.getHasher()
	defer s.hashers.Put(hasher)

	k := Keys{Records: h.Count, scheme: s}
	for r, err := range record.All(plain, h) {
		if err != nil {
			return Keys{}, err
		}

		delta := int32(r.Offset - h.BaseOffset)
		key := Key{Delta: delta}
		raw := s.KeyOf(&r)
		if !s.fingerprint(hasher, &r, raw, &key) {
			k.noteMissing(&r, delta)
			continue
		}

		// A batch beyond a limit is no error here, because it may be a retry of a stored one.
		// State.Decide rejects it otherwise.
		if s.topicScope && len(raw) > TopicKeyBytesMax {
			return Keys{Records: h.Count, tooLong: &TooLongError{Delta: delta, bytes: len(raw)}, scheme: s}, nil
		}
		if r.Key == nil && !s.topicScope {
			k.Keyless++
		}
		if len(k.List) == MaxKeysPerBatch || len(k.raw) > RawBytesPerBatchMax {
			return Keys{Records: h.Count, TooMany: true, scheme: s}, nil
		}

		if k.List == nil { // the count is not verified yet, and a record has at least 7 bytes
			k.List = make([]Key, 0, min(int(h.Count-k.Missing), len(plain)/7, MaxKeysPerBatch))
		}
		if s.topicScope {
			k.keepRaw(raw, len(plain))
		}
		k.List = append(k.List, key)
	}

	k.firsts = findRepeats(k.List)
	return k, nil
}

// ExtractBatch is Extract for the whole batch b, in any codec. It also fails if the records cannot
// be decompressed to at most record.WindowMax bytes.
func (s *Scheme) ExtractBatch(codecs *Codecs, b []byte, h batch.Header) (Keys, error) {
	f := codecs.get()
	defer codecs.put(f)
	plain, err := f.Parse(b, h)
	if err != nil {
		return Keys{}, err
	}
	return s.Extract(plain, h)
}

// KeyOf returns the idempotency key of r, which it aliases. It is empty if r has none, and with
// ByContent.
func (s *Scheme) KeyOf(r *record.Record) (key []byte) {
	switch s.by {
	case ByKey:
		key = r.Key
	case ByHeader:
		key = r.LastHeader(s.header)
		if len(key) == 0 && s.ignoreCase {
			_, key = s.headerInOtherCase(r)
		}
	}
	return key
}

// headerInOtherCase returns the last header whose name differs from dedup.header only in case.
func (s *Scheme) headerInOtherCase(r *record.Record) (name, value []byte) {
	for k, v := range r.Headers() {
		if s.differsInCase(k) {
			name, value = k, v
		}
	}
	return name, value
}

// isKeyHeader reports whether a header with this name can hold an idempotency key.
func (s *Scheme) isKeyHeader(name []byte) bool {
	return string(name) == s.header || s.ignoreCase && s.differsInCase(name)
}

// differsInCase reports whether a header's name differs from dedup.header, but only in case.
func (s *Scheme) differsInCase(name []byte) bool {
	// dedup.header is ASCII, so equal lengths rule out the letters that only Unicode folds to it.
	return len(name) == len(s.header) && string(name) != s.header && strings.EqualFold(string(name), s.header)
}

// fingerprint sets the fingerprint and checksums of k, or returns false if r has no idempotency key.
func (s *Scheme) fingerprint(h *hasher, r *record.Record, key []byte, k *Key) bool {
	if s.by == ByContent { // a conflict is impossible, so the checksums stay 0
		if len(r.Key)+len(r.Value) == 0 {
			return false
		}
		k.Fingerprint = h.sum(s.by, r.Key, r.Value)
		return true
	}
	if len(key) == 0 {
		return false
	}

	k.Fingerprint = h.sum(s.by, key)
	k.CRC = payloadCRC(r.Key, r.Value)
	k.Checksum = k.CRC
	if s.hashed {
		k.Checksum = h.payloads.sum(r.Key, r.Value)
	}
	return true
}

// hasher computes fingerprints without allocating.
type hasher struct {
	mac      hash.Hash
	buf      [2 * sha256.BlockSize]byte
	payloads *payloadHasher // nil without Settings.Hashed
}

func newHasher(secret Secret) *hasher { return &hasher{mac: hmac.New(sha256.New, secret[:])} }

// sum returns the first half of the HMAC-SHA-256 of: by u8, and for each field its big-endian
// length i32 (-1: null) and its bytes.
func (h *hasher) sum(by By, fields ...[]byte) keyindex.Fingerprint {
	h.mac.Reset()
	b := append(h.buf[:0], byte(by))

	for _, field := range fields {
		length := uint32(len(field))
		if field == nil {
			length = math.MaxUint32
		}
		b = binary.BigEndian.AppendUint32(b, length)

		// Short fields are collected in the buffer, because each write has a cost. Room is left for
		// the next length.
		if len(b)+len(field)+4 <= len(h.buf) {
			b = append(b, field...)
			continue
		}
		h.mac.Write(b)
		h.mac.Write(field)
		b = b[:0]
	}

	h.mac.Write(b)
	return keyindex.Fingerprint(h.mac.Sum(h.buf[:0]))
}
