//go:build integration

package node_test

import (
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// A node works and restarts with many more files than the process can open, even if
// Config.OpenFiles is too high and the node runs into EMFILE.
func TestMoreFilesThanOpenFileLimit(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{8, 1000} {
		mem := memfs.New()
		scarce := errfs.NewFileLimit(mem, 48)
		cfg := nodetest.SmallSegments()
		cfg.OpenFiles = limit
		n := nodetest.OpenWith(t, scarce, cfg)
		id := nodetest.ProducerID(t, n)
		var topics []*metadata.Topic
		for _, name := range []string{"a", "b", "c", "d"} {
			topics = append(topics, nodetest.Create(t, n, name, 4))
		}
		const batches = 60
		for i := range batch.Sequence(batches) {
			for _, topic := range topics {
				if a := nodetest.Produce(t, n, topic, id, i); a.Err != nil || a.Base != batch.Offset(i) {
					t.Fatalf("batch %d: %+v", i, a)
				}
			}
		}
		for range 2 {
			files := 0
			for g := range raftid.Group(17) {
				files += len(nodetest.FilesOf(t, mem, g, ""))
			}
			if files < 100 {
				t.Fatalf("there are only %d files", files)
			}
			for _, topic := range topics {
				if _, offsets := nodetest.ReadAll(t, n, topic); len(offsets) != batches {
					t.Fatalf("read %d batches, want 60", len(offsets))
				}
			}
			nodetest.Close(t, n)
			if open, _ := scarce.Files(); open != 0 {
				t.Fatalf("%d files open after Close, want 0", open)
			}
			n = nodetest.OpenWith(t, scarce, cfg)
		}
		nodetest.Close(t, n)
	}
}
