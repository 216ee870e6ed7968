package producerids

import (
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

func TestOwnedBlocksAreLimited(t *testing.T) {
	s := New(Config{})
	for i := range uint32(ownedBlocksMax + 5) {
		s.keep(metadata.ID{byte(i), byte(i >> 8)}, i)
	}
	if len(s.blocks) != ownedBlocksMax {
		t.Errorf("%d blocks, want %d", len(s.blocks), ownedBlocksMax)
	}
}
