package deadletter

import (
	"bytes"
	"encoding/hex"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// chunkExamples has the bytes that docs/design/formats.md describes.
func chunkExamples() map[string]chunk {
	id := uploadID{node: 1, number: 2}
	return map[string]chunk{
		"00000001 00000002 00000007 00000005 00000004 78": {
			upload: id, to: destination{index: 7}, size: 5, offset: 4, data: []byte("x"),
		},
		"00000001 00000002 80000009 00000005 00000004 03000000000000000000000000000000 78": {
			upload: id, to: destination{topic: metadata.ID{3}, index: 9}, size: 5, offset: 4, data: []byte("x"),
		},
	}
}

func TestChunkLayout(t *testing.T) {
	for want, c := range chunkExamples() {
		encoded := c.encode()
		decoded, err := decodeChunk(encoded)
		if got := hex.EncodeToString(encoded); got != strings.ReplaceAll(want, " ", "") || err != nil || decoded.to != c.to {
			t.Errorf("chunk = %s, decoded as %+v, %v, want %s", got, decoded, err, want)
		}
		for n := range len(encoded) - len(c.data) {
			if _, err := decodeChunk(encoded[:n]); err == nil {
				t.Errorf("accepted the first %d bytes of %s", n, want)
			}
		}
	}
}

// Only one sequence of bytes is accepted for each chunk, and its fields are in range.
func FuzzDecodeChunk(f *testing.F) {
	for _, c := range chunkExamples() {
		f.Add(c.encode())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := decodeChunk(b)
		if err != nil {
			return
		}

		inRange := c.to.index >= 0 && (c.to.index < ConflictsPartitions || !c.to.takesConflicts()) &&
			c.offset+len(c.data) <= c.size && c.size <= metadata.ConflictBytesMax
		if !inRange || !bytes.Equal(c.encode(), b) {
			t.Errorf("%x was accepted as %+v", b, c)
		}
	})
}
