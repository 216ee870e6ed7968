package reclaim

import (
	"slices"
	"sync"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/metatest"
)

// testRemover is a Remover whose jobs the test waits for.
type testRemover struct {
	*Remover
	cluster *metatest.Cluster
	disk    errfs.Faults
	jobs    sync.WaitGroup
	lines   logtest.Buffer
}

func newTestRemover(t *testing.T) *testRemover {
	r := &testRemover{cluster: metatest.New(t, 1)}
	dir := r.cluster.NewDir(errfs.Wrap(memfs.New(), &r.disk), 1)

	// A removal records the commit index of the metadata group, which must exist for that.
	r.cluster.CreateReplica(dir, &metadata.Topic{
		Rules:      1,
		Partitions: []metadata.Partition{{Group: datadir.MetadataGroup, Replicas: []int32{1}}},
	})

	r.Remover = NewRemover(RemoverConfig{
		Dir: dir, Background: r.jobs.Go, Running: t.Context(), Logger: r.lines.Logger(),
		Applied:    func() raftid.Index { return 5 },
		OnDiskFull: func(error) {},
		Fatal:      func(err error) { t.Error("fatal:", err) },
	})
	return r
}

// store creates a topic with its files. The Raft groups are numbered from 1.
func (r *testRemover) store(name string) *metadata.Topic {
	topic := r.cluster.CreateTopic(name, 1)
	r.cluster.CreateReplica(r.cfg.Dir, topic)
	return topic
}

func (r *testRemover) storeDeleted(name string) *metadata.Topic {
	topic := r.store(name)
	r.cluster.Must(&metadata.DeleteTopic{Name: name, ID: topic.ID})
	return topic
}

func (r *testRemover) wantStored(t *testing.T, groups ...raftid.Group) {
	t.Helper()
	want := []string{datadir.GroupName(datadir.MetadataGroup)}
	for _, g := range groups {
		want = append(want, datadir.GroupName(g))
	}

	r.jobs.Wait()
	if got, err := r.cfg.Dir.FS.List(r.cfg.Dir.GroupsDir()); err != nil || !slices.Equal(got, want) {
		t.Fatalf("directories = %v, %v, want %v:\n%s", got, err, want, &r.lines)
	}
}

func TestStartRemovesOnlyTheClosedGroupsOfDeletedTopics(t *testing.T) {
	r := newTestRemover(t)
	r.store("live")
	r.storeDeleted("deleted")
	closing := r.storeDeleted("closing")
	view := r.cluster.View()
	r.store("unknown")

	r.FinishEarlier([]raftid.Group{1, 2, 3, 4}, view, []*metadata.Topic{closing})
	r.wantStored(t, 1, 3, 4)
	logtest.WantOnly(t, r.lines.String(), "orphaned partition directory")
}

func TestRemovalOnAFullDiskWaitsForResume(t *testing.T) {
	r := newTestRemover(t)
	r.storeDeleted("deleted")

	r.disk.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpWrite}, Errno: syscall.ENOSPC})
	r.Add(1)
	r.wantStored(t, 1)

	r.disk.Set()
	r.Resume()
	r.wantStored(t)
}
