package keyrules

import (
	"bytes"
	"crypto/sha256"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// This file reduces a batch to a Digest that takes its place in a retry comparison after its
// records are removed. The digest covers only what no client changes in a retry (compare.go): each
// record's idempotency key or, without one, its record key and value. Of several occurrences of the
// header it covers the first, because an interceptor that runs again adds its key at the end.

// DigestRecords returns the digest of all records of batch b, which must have lost none. The digest
// is zero if b has too many records to compare. DigestRecords has the requirements and errors of
// CompareRetry.
func (c *Codecs) DigestRecords(s Settings, b []byte) (Digest, error) {
	d, _, err := c.digestRecords(s, b)
	return d, err
}

// CompareRecordsDigest compares batch b with the DigestRecords of its original. The result is
// UnknownRecords if the two differ and the original's is another kind of digest, or was computed
// with other idempotency keys than s selects. CompareRecordsDigest fails as CompareRetry does.
func (c *Codecs) CompareRecordsDigest(s Settings, b []byte, original Digest) (Likeness, error) {
	sent, laterKeys, err := c.digestRecords(s, b)

	sameSettings := [digestSchemeBytes]byte(sent[:]) == [digestSchemeBytes]byte(original[:])
	sameRecords := bytes.Equal(sent[digestSchemeBytes:], original[digestSchemeBytes:])
	switch {
	case sent == (Digest{}):
		return UnknownRecords, err
	case sameRecords && !laterKeys:
		return SameRecords, nil
	case !sameRecords && sameSettings:
		return OtherRecords, nil
	default:
		return UnknownRecords, nil
	}
}

// HasDigest reports whether d is a digest of the idempotency keys under this scheme, which is one
// for CompareDigest. The scheme may be nil.
func (s *Scheme) HasDigest(d Digest) bool {
	if !s.Hashed() {
		return false
	}
	_, ok := s.kindOf(d)
	return ok
}

// digestRecords is DigestRecords. laterKeys means that a record's idempotency key is not the first
// occurrence of its header, and so is not covered.
func (c *Codecs) digestRecords(s Settings, b []byte) (d Digest, laterKeys bool, err error) {
	h, _ := batch.ParseHeader(b)
	outlines, err := c.outline(s, b)
	if err != nil || len(outlines) < int(h.Count) {
		return Digest{}, false, err
	}

	hash := sha256.New()
	var space [3 * 8]byte
	for _, o := range outlines {
		var headerKey, payload fieldHash
		switch {
		case len(o.headerKeys) > 0:
			headerKey = o.headerKeys[0]
			laterKeys = laterKeys || headerKey != o.headerKey
		case o.recordKey == 0:
			payload = o.payload
		}

		fields := order.AppendUint64(space[:0], uint64(o.recordKey))
		fields = order.AppendUint64(fields, uint64(headerKey))
		fields = order.AppendUint64(fields, uint64(payload))
		hash.Write(fields)
	}

	settings := sha256.Sum256(fmt.Appendf(nil, "%t %t %s", s.By == ByKey, s.IgnoreCase, s.Header))
	copy(d[:digestSchemeBytes], settings[:])
	copy(d[digestSchemeBytes:], hash.Sum(nil))
	return d, laterKeys, nil
}
