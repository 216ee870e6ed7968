package moves

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/copyspace"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/metatest"
)

func TestFilesOfARebuiltReplicaStayUntilItsTombstone(t *testing.T) {
	c := metatest.New(t, 3)
	topic := c.CreateTopic("payments", 1, 2, 3)
	id := metadata.PartitionID{Topic: topic.ID}
	dir := c.NewDir(memfs.New(), 1)
	old := c.CreateReplica(dir, topic)

	r := NewRetirer(RetirerConfig{
		Dir: dir, Gate: copyspace.NewGate(nil), Logger: slog.New(slog.DiscardHandler),
		Metadata: Metadata{LatestView: func() (*metadata.View, error) { return c.View(), nil }},
	})
	wantAside := func(when string, want raftid.Replica) {
		t.Helper()
		err := r.sweep(t.Context())
		if _, got, _ := r.FindAside(old.Identity.Group); err != nil || got != want {
			t.Fatalf("%s: replica %x is set aside, want %x; error: %v", when, got, want, err)
		}
	}

	if err := r.retireRecorded(t.Context(), id, old); !errors.Is(err, errUnknownReplica) {
		t.Fatalf("retiring a replica that the metadata has not given up: %v", err)
	}

	c.Must(&metadata.Rebuild{PartitionID: id, Replica: old.Identity.Replica})
	if err := r.retireRecorded(t.Context(), id, old); err != nil {
		t.Fatal(err)
	}
	wantAside("during the rebuild", old.Identity.Replica)

	p, _ := c.View().Placement(id)
	report := metadata.Report{PartitionID: id, Revision: p.Revision, Voters: p.Wanted}
	c.Must(&metadata.ReportMembers{Reports: []metadata.Report{report}})
	wantAside("after the rebuild", 0)
}
