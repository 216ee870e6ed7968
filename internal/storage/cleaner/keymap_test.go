package cleaner

import (
	"encoding/binary"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

func TestKeyMapGrowsWithinItsLimit(t *testing.T) {
	key := func(i int) []byte { return binary.BigEndian.AppendUint32(nil, uint32(i)) }
	for _, limit := range []int64{1 << 10, 200 << 10, 2 << 20} {
		m := newKeyMap(limit, [16]byte{1})
		if m.supersedes(key(0), 0) || m.slots != nil {
			t.Fatal("an empty map has a key or a table")
		}
		n := 0
		for slots := 0; m.put(key(n), batch.Offset(n+1)); n++ {
			if size := int64(slots+len(m.slots)) * slotBytes; len(m.slots) != slots && size > limit || n == 0 && len(m.slots) > initialSlotsMax {
				t.Fatalf("limit %d: growing from %d to %d slots", limit, slots, len(m.slots))
			}
			slots = len(m.slots)
		}
		if n != m.keys || int64(n) < limit/34*9/10 || m.oldest() != 1 {
			t.Fatalf("limit %d: %d puts, %d keys, oldest offset %d", limit, n, m.keys, m.oldest())
		}
		for i := range n {
			if !m.supersedes(key(i), batch.Offset(i)) || m.supersedes(key(i), batch.Offset(i+1)) {
				t.Fatalf("limit %d: key %d is not at offset %d", limit, i, i+1)
			}
		}
		if m.supersedes(key(n), 0) || !m.put(key(0), 1<<40) || m.oldest() != 2 {
			t.Fatalf("limit %d: a full map must reject new keys and update known ones", limit)
		}
	}
}

func TestDigestDependsOnTheSalt(t *testing.T) {
	if newKeyMap(0, [16]byte{1}).digest(nil) == newKeyMap(0, [16]byte{15: 1}).digest(nil) {
		t.Error("two salts give the same digest")
	}
}
