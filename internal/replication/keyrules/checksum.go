package keyrules

import (
	"crypto/aes"
	"crypto/cipher"
	"hash/crc32"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// A checksum of the record key and value is stored with each idempotency key, and tells a conflict
// from a duplicate. A CRC is not enough for that, because it is linear: all values of one length
// that end in their own CRC-32C have the same one. With Settings.Hashed, the checksum is therefore a
// keyed hash, under which two payloads collide with a chance of 2^-32 however they were chosen.

// checksumLabel derives the secret of the checksums from the partition's secret.
const checksumLabel = "payload checksum"

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// payloadCRC returns the CRC-32C of a record's key and value. Its initial value marks where the key
// ends and whether the value is null.
func payloadCRC(key, value []byte) uint32 {
	initial := uint32(len(key)) << 1
	if value == nil {
		initial |= 1
	}
	return crc32.Update(crc32.Update(initial, castagnoli, key), castagnoli, value)
}

// payloadHasher computes keyed checksums. It is not safe for concurrent use.
//
// The construction is a universal hash followed by a pseudorandom function, as in the tag of
// AES-GCM-SIV. The tag of AES-GCM with a fixed nonce serves as the universal hash, because processors
// compute it several times faster than SHA-256. That tag is linear in the payload and never leaves
// this type: it is encrypted with a second AES key before it is truncated.
type payloadHasher struct {
	gcm   cipher.AEAD
	final cipher.Block
	nonce [12]byte
	// buf takes the output of gcm. Only a longer record key causes an allocation.
	buf [1024]byte
}

func newPayloadHasher(secret Secret) *payloadHasher {
	first, err := aes.NewCipher(secret[:16])
	invariant.Check(err == nil, "create the first cipher of the checksums: %v", err)
	gcm, err := cipher.NewGCM(first)
	invariant.Check(err == nil, "create the hash of the checksums: %v", err)
	final, err := aes.NewCipher(secret[16:])
	invariant.Check(err == nil, "create the second cipher of the checksums: %v", err)

	return &payloadHasher{gcm: gcm, final: final}
}

// sum returns the checksum of a record's key and value. As in payloadCRC, a null value differs from
// an empty one, and a null key does not.
func (h *payloadHasher) sum(key, value []byte) uint32 {
	h.nonce[0] = 0
	if value == nil {
		h.nonce[0] = 1
	}

	// The tag covers both lengths. The value is the additional data, which is hashed but not copied.
	tag := h.gcm.Seal(h.buf[:0], h.nonce[:], key, value)[len(key):]
	h.final.Encrypt(tag, tag)
	return order.Uint32(tag)
}

// ChecksumRequest names the checksum of one record of a batch under another partition's secret.
type ChecksumRequest struct {
	// Secret is that partition's Scheme.ChecksumSecret.
	Secret Secret
	// Delta is the record's offset delta.
	Delta int32
}

// Checksums holds the checksums that were requested for one batch.
type Checksums map[ChecksumRequest]uint32

// Checksums computes checksums of the records of batch b. The requests must be ordered by Delta. It
// fails as Scheme.ExtractBatch does.
func (c *Codecs) Checksums(b []byte, h batch.Header, requests []ChecksumRequest) (Checksums, error) {
	f := c.get()
	defer c.put(f)
	plain, err := f.Parse(b, h)
	if err != nil {
		return nil, err
	}

	checksums := make(Checksums, len(requests))
	hashers := map[Secret]*payloadHasher{}
	for r := range record.All(plain, h) { // Parse has checked them
		for len(requests) > 0 && r.Offset == h.BaseOffset+batch.Offset(requests[0].Delta) {
			request := requests[0]
			requests = requests[1:]

			if hashers[request.Secret] == nil {
				hashers[request.Secret] = newPayloadHasher(request.Secret)
			}
			checksums[request] = hashers[request.Secret].sum(r.Key, r.Value)
		}
	}

	invariant.Check(len(requests) == 0, "compute checksums of records that a batch does not have")
	return checksums, nil
}
