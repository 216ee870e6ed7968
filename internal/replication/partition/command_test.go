package partition

import (
	"bytes"
	"math"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

func TestEveryKindOfCommandHasADecoder(t *testing.T) {
	for kind := range seglog.Kind(math.MaxUint8) {
		if kind == seglog.KindKeys || kind == seglog.KindDuplicates { // on the path of batches
			continue
		}
		if decodes := decoders[kind] != nil; decodes != kind.IsPartitionCommand() {
			t.Errorf("kind %d: has a row in decoders = %t, in seglog.kinds = %t", kind, decodes, kind.IsPartitionCommand())
		}
	}
}

// The payloads are zeros with at most one other byte, so that a new kind needs no sample.
func TestDecodedCommandsEncodeToTheSameEntry(t *testing.T) {
	for kind, decode := range decoders {
		for size := range 100 {
			for at := range size + 1 {
				payload := make([]byte, size)
				copy(payload[at:], []byte{1})
				c, err := decode(payload)
				if err == nil && (c.kind() != kind || !bytes.Equal(c.appendTo(nil), payload)) {
					t.Fatalf("kind %d, payload %x: encoded again as kind %d, payload %x", kind, payload, c.kind(), c.appendTo(nil))
				}
			}
		}
	}
}
