//go:build integration || race

package offlinelog

import (
	"flag"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

var groupStride = flag.Int("group.stride", 13, "corrupt every nth byte, or fail every nth operation; 1 tries each")

// Bytes of each file are flipped, with and without a machine crash.
func TestDiscardRepairsAnyFlippedByte(t *testing.T) {
	p := newClosedGroup(t)
	seen := map[string]int{}
	for n, name := range p.names {
		size := len(vfstest.ReadDir(t, p.disk, p.cfg.Dir)[name])
		for i := n % *groupStride; i < size; i += *groupStride {
			for _, boot := range [][16]byte{boot1, boot2} {
				disk := p.change(t, name, func(b []byte) []byte { b[i] ^= 0x20; return b })
				result := p.discardAndCheck(t, disk, boot, fmt.Sprintf("byte %d of %d of %s, %v", i, size, name, boot[0]))
				seen[filepath.Ext(name)+" "+result]++
			}
		}
	}
	t.Logf("%v", seen)
	for _, want := range []string{".log end", ".log head", ".base healthy", ".idx healthy"} {
		if seen[want] == 0 {
			t.Errorf("outcome %s never occurred", want)
		}
	}
}
