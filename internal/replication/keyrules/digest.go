package keyrules

import (
	"crypto/sha256"
	"errors"
)

// Digest stands for all idempotency keys of a batch, with their positions. The log has it for a batch
// that lost duplicates, whose retry cannot be compared with stored records alone. The zero value
// means none.
//
// Its first digestSchemeBytes identify the scheme, because under another one the same batch has
// other keys. They also identify the DigestKind.
type Digest [digestBytes]byte

const (
	digestBytes       = 16
	digestSchemeBytes = 4
)

// DigestKind says what a Digest covers.
type DigestKind uint8

// The kinds of Digest. The numbers are hashed into it, like the flags of the settings.
const (
	// DigestOfPayloads also covers the checksums, and so differs for a retry whose value was encoded
	// again. It is written at cluster version 4.
	DigestOfPayloads DigestKind = 0
	// DigestOfKeys needs cluster version 5.
	DigestOfKeys DigestKind = 0x10
)

// Digest returns the digest of the keys, or zero if their scheme is not Settings.Hashed.
func (k *Keys) Digest(kind DigestKind) (d Digest) {
	s := k.scheme
	if !s.hashed {
		return d
	}

	flags := byte(s.by) | byte(kind)
	if s.ignoreCase {
		flags |= flagIgnoreCase
	}
	if s.topicScope {
		flags |= flagTopicScope
	}

	var space [2 * sha256.BlockSize]byte
	input := append(space[:0], s.checksumSecret[:]...)
	input = append(input, flags)
	input = append(input, s.header...)
	scheme := sha256.Sum256(input)
	copy(d[:digestSchemeBytes], scheme[:])

	hash := sha256.New()
	for _, key := range k.List {
		if kind == DigestOfKeys {
			key.Checksum = 0
		}
		hash.Write(key.appendTo(space[:0]))
	}
	copy(d[digestSchemeBytes:], hash.Sum(space[:0]))
	return d
}

// CompareDigest compares the keys with those of the batch that has the digest original. The result
// is UnknownRecords if there is no digest, or if it comes from another scheme.
func (k *Keys) CompareDigest(original Digest) Likeness {
	if original == (Digest{}) {
		return UnknownRecords
	}

	for _, kind := range []DigestKind{DigestOfKeys, DigestOfPayloads} {
		switch d := k.Digest(kind); {
		case d == original:
			return SameRecords
		case [digestSchemeBytes]byte(d[:]) == [digestSchemeBytes]byte(original[:]):
			return OtherRecords
		}
	}
	return UnknownRecords
}

func (d Digest) appendTo(dst []byte) []byte {
	if d == (Digest{}) {
		return dst
	}
	return append(dst, d[:]...)
}

// parseDigest decodes all of b as written by Digest.appendTo.
func parseDigest(b []byte) (Digest, error) {
	switch {
	case len(b) == 0:
		return Digest{}, nil
	case len(b) != digestBytes || Digest(b) == Digest{}:
		return Digest{}, errors.New("invalid digest")
	default:
		return Digest(b), nil
	}
}
