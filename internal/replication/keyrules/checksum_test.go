package keyrules

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func hashedSettings() Settings {
	s := testSettings()
	s.Hashed = true
	return s
}

// Checksums and digests are stored. These values were computed with another implementation.
func TestChecksumAndDigestVectors(t *testing.T) {
	scheme := NewScheme(hashedSettings(), testSecret())
	tombstone := payment("b", "")
	tombstone.Value = nil
	k := extract(t, scheme, payment("a", "40.00"), tombstone)

	got := fmt.Sprintf("%08x %08x %x %x",
		k.List[0].Checksum, k.List[1].Checksum, k.Digest(DigestOfPayloads), k.Digest(DigestOfKeys))
	if want := "45b3b01f cd2e0a19 fa007cdbc9d32d55558767bc9bd7c430 0ced80763080aaaa743cec7e2e55b11f"; got != want {
		t.Errorf("checksums and digests = %s, want %s", got, want)
	}
}

func TestPayloadsWithOneCRCHaveDifferentChecksums(t *testing.T) {
	var records []kmsg.Record
	for amount := range uint32(1000) {
		value := binary.BigEndian.AppendUint32(nil, amount)
		value = binary.LittleEndian.AppendUint32(value, crc32.Checksum(value, castagnoli))
		records = append(records, payment("a", string(value)))
	}

	crcs, checksums := map[uint32]bool{}, map[uint32]bool{}
	s := stateWith(hashedSettings())
	k := extract(t, s.Scheme(), records...)
	for _, key := range k.List {
		crcs[key.CRC], checksums[key.Checksum] = true, true
	}
	if len(crcs) != 1 || len(checksums) != len(records) {
		t.Errorf("%d CRCs and %d checksums, want 1 and %d", len(crcs), len(checksums), len(records))
	}
}

func TestChecksumCoversTheSecretAndTheFieldBoundaries(t *testing.T) {
	long := bytes.Repeat([]byte("k"), 5000)
	payloads := [][2][]byte{
		{nil, nil}, {nil, {}}, {nil, {0}}, {{0}, nil}, {{0}, {}}, {{0}, {0}}, {{0, 0}, {}}, {nil, {0, 0}},
		{long, nil}, {nil, long}, {long[1:], long[:1]},
	}

	seen := map[uint32]bool{}
	for _, secret := range []Secret{{1}, {2}, {1, 16: 1}} {
		h := newPayloadHasher(secret)
		for _, p := range payloads {
			seen[h.sum(p[0], p[1])] = true
		}
	}
	if len(seen) != 3*len(payloads) {
		t.Errorf("%d different checksums, want %d", len(seen), 3*len(payloads))
	}
}

func TestChecksumDoesNotAllocate(t *testing.T) {
	h, key, value := newPayloadHasher(testSecret()), []byte("account"), make([]byte, 1<<16)
	if n := testing.AllocsPerRun(10, func() { h.sum(key, value) }); n != 0 {
		t.Errorf("%v allocations, want none", n)
	}
}

// BenchmarkChecksum gives the cost of keyed checksums, relative to the rest of Extract.
func BenchmarkChecksum(b *testing.B) {
	for _, size := range []int{100, 1000} {
		for _, settings := range []Settings{testSettings(), hashedSettings()} {
			b.Run(fmt.Sprintf("bytes=%d/hashed=%t", size, settings.Hashed), func(b *testing.B) {
				var records []kmsg.Record
				for i := range 100 {
					records = append(records, payment(fmt.Sprintf("%036d", i), string(make([]byte, size))))
				}
				data, h := encode(b, records...)
				scheme, codecs := NewScheme(settings, testSecret()), new(Codecs)

				for b.Loop() {
					_, err := scheme.ExtractBatch(codecs, data, h)
					must(b, err)
				}
			})
		}
	}
}
