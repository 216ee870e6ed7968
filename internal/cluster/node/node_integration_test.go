//go:build integration

package node_test

import (
	"fmt"
	mathrand "math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// The machine crashes before each disk operation of a first start, a topic creation and a few
// batches. The next start must succeed and have everything that was acknowledged.
func TestCrashAtEveryOperation(t *testing.T) {
	t.Parallel()
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	for n := int(seed % nodetest.CrashStride); ; n += nodetest.CrashStride {
		rng := mathrand.New(mathrand.NewPCG(seed, uint64(n)))
		if !crashAt(t, n, []int{0, 100, 50, 50}[rng.IntN(4)], rng) {
			if n < 50 {
				t.Fatalf("the script has only %d operations", n)
			}
			return
		}
	}
}

// crashAt crashes the script before operation n and checks a restart. It returns false if the
// script has fewer operations.
func crashAt(t *testing.T, n, percent int, rng *mathrand.Rand) bool {
	mem := memfs.New()
	var mu sync.Mutex
	var acked, atCrash ackedState
	var left *memfs.FS
	count := 0
	fs := errfs.Wrap(mem, nodetest.OnOp(func(errfs.Op) {
		mu.Lock()
		defer mu.Unlock()
		if count == n {
			left, atCrash = mem.CrashClone(percent, rng), acked
		}
		count++
	}))
	note := func(f func()) { mu.Lock(); defer mu.Unlock(); f() }

	node := nodetest.Open(t, fs, 1)
	id, err := node.ProducerIDFor(t.Context(), security.Anonymous)
	if err != nil {
		t.Fatal(err)
	}
	note(func() { acked.id = id })
	topic := nodetest.Create(t, node, "topic", 2)
	note(func() { acked.topic = topic })
	for i := range batch.Sequence(3) {
		if a := nodetest.Produce(t, node, topic, id, i); a.Err != nil {
			t.Fatal(a.Err)
		}
		note(func() { acked.batches++ })
	}
	nodetest.Close(t, node)
	if left == nil {
		return false
	}
	atCrash.check(t, left, fmt.Sprintf("crash before operation %d, keeping %d%% of unsynced data", n, percent))
	return true
}

// ackedState is what was acknowledged before the crash.
type ackedState struct {
	id      batch.ProducerID
	topic   *metadata.Topic
	batches batch.Sequence
}

func (s ackedState) check(t *testing.T, fs vfs.FS, when string) {
	t.Helper()
	n, err := nodetest.TryOpen(t.Context(), nodetest.Env(t, fs, 2), nodetest.Config)
	if err != nil {
		t.Fatalf("%s: %v", when, err)
	}
	defer nodetest.Close(t, n)
	if id, err := n.ProducerIDFor(t.Context(), security.Anonymous); err != nil || s.id != 0 && id>>32 == s.id>>32 {
		t.Fatalf("%s: producer id %x, %v; before the crash %x", when, id, err, s.id)
	}
	topic, ok := n.Topics().ByName("topic")
	if !ok {
		if s.topic != nil {
			t.Fatalf("%s: the topic is lost", when)
		}
		nodetest.Create(t, n, "topic", 2)
		return
	}
	for i := range s.batches {
		if a := nodetest.Produce(t, n, topic, s.id, i); a.Err != nil || a.Base != batch.Offset(i) || a.Decision.Base != a.Base {
			t.Fatalf("%s: retry of batch %d of %d: %+v", when, i, s.batches, a)
		}
	}
}
