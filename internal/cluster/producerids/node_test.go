package producerids_test

import (
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// idOf returns a producer ID, and checks that the metadata shows whether the principal owns it.
func idOf(t *testing.T, n *nodetest.Node, p security.Principal, wantOwned bool) batch.ProducerID {
	t.Helper()
	id, err := n.ProducerIDFor(t.Context(), p)
	if owner, owned := n.Topics().BlockOwner(uint32(id >> 32)); err != nil || owned != wantOwned || owned && owner != metadata.OwnerID(p) {
		t.Errorf("ID %#x of %s: owned: %t, by %x; error %v", id, p, owned, owner, err)
	}
	return id
}

func TestPrincipalGetsOneBlockPerRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := memfs.New()
		n := nodetest.Open(t, fs, 1)
		idOf(t, n, security.Anonymous, false)
		first, other := idOf(t, n, "User:a", true), idOf(t, n, "User:b", true)
		if next := idOf(t, n, "User:a", true); next != first+1 || other>>32 == first>>32 {
			t.Errorf("IDs of a: %#x and %#x, of b: %#x", first, next, other)
		}
		crashed := nodetest.Open(t, fs.CrashClone(0, nil), 2)
		nodetest.Close(t, n)
		defer nodetest.Close(t, crashed)
		if owner, _ := crashed.Topics().BlockOwner(uint32(other >> 32)); owner != metadata.OwnerID("User:b") {
			t.Error("a crash lost the owner of an issued ID")
		}
		if next := idOf(t, crashed, "User:a", true); next>>32 <= other>>32 {
			t.Errorf("ID after a crash = %#x, want a block after that of %#x", next, other)
		}
	})
}

// Many principals get one block each, and the blocks that they leave far behind are replaced.
func TestManyPrincipalsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := nodetest.Open(t, memfs.New(), 1)
		defer nodetest.Close(t, n)
		anonymous, early := idOf(t, n, security.Anonymous, false), idOf(t, n, "User:early", true)
		const principals = metadata.AllocationMax + 100
		var clients sync.WaitGroup
		var ids sync.Map
		for i := range 2 * principals {
			clients.Go(func() {
				if _, again := ids.LoadOrStore(idOf(t, n, security.User(strconv.Itoa(i/2)), true), nil); again {
					t.Error("an ID was issued twice")
				}
			})
		}
		clients.Wait()
		if blocks := n.Topics().NextProducerIDBlock() - uint32(early>>32) - 1; blocks != principals {
			t.Errorf("%d blocks for %d principals", blocks, principals)
		}
		if id := idOf(t, n, "User:early", true); id != early+1 {
			t.Errorf("ID from a young block = %#x, want %#x", id, early+1)
		}
		idOf(t, n, security.Anonymous, false) // starts the renewal
		nodetest.Advance(time.Hour)           // for which a principal keeps its block
		for _, id := range []batch.ProducerID{idOf(t, n, security.Anonymous, false), idOf(t, n, "User:early", true)} {
			if id>>32 < anonymous>>32+principals {
				t.Errorf("ID %#x is from a block that lags", id)
			}
		}
	})
}
