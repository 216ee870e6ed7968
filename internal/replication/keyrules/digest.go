package keyrules

import (
	"crypto/sha256"
	"errors"
)

// Digest stands for all idempotency keys of a batch, with their positions and checksums. The log
// has it for a batch that lost duplicates, whose retry cannot be compared with stored records alone.
// The zero value means none.
//
// Its first digestSchemeBytes identify the scheme, because under another one the same batch has
// other keys.
type Digest [digestBytes]byte

const (
	digestBytes       = 16
	digestSchemeBytes = 4
)

// Digest returns the digest of the keys, or zero if their scheme is not Settings.Hashed.
func (k *Keys) Digest() (d Digest) {
	s := k.scheme
	if !s.hashed {
		return d
	}

	flags := byte(s.by)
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
	for i := range k.List {
		hash.Write(k.List[i].appendTo(space[:0]))
	}
	copy(d[digestSchemeBytes:], hash.Sum(space[:0]))
	return d
}

// Comparable reports whether both digests exist and come from the same scheme. Only then do they
// differ exactly if their batches' keys or payloads do.
func (d Digest) Comparable(other Digest) bool {
	return d != Digest{} && other != Digest{} && [digestSchemeBytes]byte(d[:]) == [digestSchemeBytes]byte(other[:])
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
