package keyrules

import (
	"crypto/sha256"
	"errors"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// Digest stands for all idempotency keys of a batch, with their positions. The log has it for a
// batch that lost duplicates, whose retry cannot be compared with stored records alone. The zero
// value means none.
//
// Its first digestSchemeBytes identify the scheme, because under another one the same batch has
// other keys. They also identify the DigestKind.
type Digest [digestBytes]byte

const (
	digestBytes       = 16
	digestSchemeBytes = 4
)

// maxEarlierAttempts limits the attempts of one batch whose keys are compared with a digest. A
// large batch gets fewer, so that all attempts together have at most MaxKeysPerBatch keys.
const maxEarlierAttempts = 1 << 12

// DigestKind says what a Digest covers.
type DigestKind uint8

// The kinds of Digest. The numbers are hashed into it, like the flags of the settings.
const (
	// DigestOfPayloads also covers the checksums, and so differs for a retry whose value was
	// encoded again. It is written at cluster version 4.
	DigestOfPayloads DigestKind = 0
	// DigestOfKeys needs cluster version 5.
	DigestOfKeys DigestKind = 0x10
)

// Digest returns the digest of the keys, or zero if their scheme is not Settings.Hashed.
func (k *Keys) Digest(kind DigestKind) Digest { return k.scheme.digest(k.List, kind) }

func (s *Scheme) digest(list []Key, kind DigestKind) (d Digest) {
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
	for _, key := range list {
		if kind == DigestOfKeys {
			key.Checksum = 0
		}
		hash.Write(key.appendTo(space[:0]))
	}
	copy(d[digestSchemeBytes:], hash.Sum(space[:0]))
	return d
}

// CompareDigest compares batch b with an original that has lost duplicates, by the digest of that
// original. ofStored is the result of CompareRetry for the records that are left, or SameRecords if
// there are none. The result includes it, and is UnknownRecords if there is no digest or if that
// comes from another scheme. CompareDigest fails as ExtractBatch does.
func (s *Scheme) CompareDigest(
	codecs *Codecs, b []byte, h batch.Header, original Digest, ofStored Likeness,
) (Likeness, error) {
	kind, ok := s.kindOf(original)
	if !ok {
		return UnknownRecords, nil
	}
	ofKeys, err := s.compareKeys(codecs, b, h, original, kind)

	// The digest covers the stored records too, so their changes may be why it differs.
	coversPayloads := kind == DigestOfPayloads || s.by == ByContent
	explained := ofStored == ChangedKeys || ofStored == ChangedPayloads && coversPayloads
	if ofKeys == OtherRecords && explained {
		return UnknownRecords, nil
	}
	return max(ofStored, ofKeys), err
}

// compareKeys compares the idempotency keys of batch b with a digest of this scheme.
func (s *Scheme) compareKeys(codecs *Codecs, b []byte, h batch.Header, original Digest, kind DigestKind) (Likeness, error) {
	keys, err := s.ExtractBatch(codecs, b, h)
	if err != nil {
		return UnknownRecords, err
	}

	switch {
	case keys.Digest(kind) == original:
		return SameRecords, nil
	case s.by != ByHeader || len(keys.List) == 0:
		return OtherRecords, nil
	}

	// An interceptor may have added a key to each record with every attempt, so the keys of the
	// earlier attempts are tried too.
	limit := min(maxEarlierAttempts, MaxKeysPerBatch/len(keys.List))
	attempts, err := s.earlierAttempts(codecs, b, h, limit)
	if err != nil {
		return UnknownRecords, err
	}
	earlier := slices.Clone(keys.List)
	for _, fingerprints := range attempts {
		for i := range earlier {
			earlier[i].Fingerprint = fingerprints[i]
		}
		if s.digest(earlier, kind) == original {
			return ChangedKeys, nil
		}
	}

	if len(attempts) == limit {
		return UnknownRecords, nil
	}
	return OtherRecords, nil
}

// kindOf returns the kind of a digest, or false unless it is a digest of this scheme.
func (s *Scheme) kindOf(d Digest) (DigestKind, bool) {
	for _, kind := range []DigestKind{DigestOfKeys, DigestOfPayloads} {
		own := s.digest(nil, kind)
		if s.hashed && [digestSchemeBytes]byte(own[:]) == [digestSchemeBytes]byte(d[:]) {
			return kind, true
		}
	}
	return 0, false
}

// earlierAttempts returns the fingerprints of the last but one occurrences of the header in the
// records of b that have a key, then those of the last but two, and so on. It ends where a record
// has no more, or after limit attempts.
func (s *Scheme) earlierAttempts(codecs *Codecs, b []byte, h batch.Header, limit int) ([][]keyindex.Fingerprint, error) {
	f := codecs.get()
	defer codecs.put(f)
	plain, err := f.Parse(b, h)
	if err != nil {
		return nil, err
	}

	attempts := make([][]keyindex.Fingerprint, limit)
	for r := range record.All(plain, h) { // Parse has checked them
		if len(s.KeyOf(&r)) == 0 {
			continue
		}

		// Only the newest occurrences are kept.
		var keys [][]byte
		for name, value := range r.Headers() {
			if s.isKeyHeader(name) {
				keys = append(keys[max(len(keys)-len(attempts), 0):], value)
			}
		}

		earlier := s.Fingerprints(keys[:len(keys)-1])
		attempts = attempts[:len(earlier)]
		for n := range attempts {
			attempts[n] = append(attempts[n], earlier[len(earlier)-1-n])
		}
	}
	return attempts, nil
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
