package backup

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// Further conflicts arrive while the backup downloads their topic.
func TestBackupHasEveryConflict(t *testing.T) {
	n, disk := startNode(t, memfs.New()), memfs.New()
	created, err := n.admin.CreateTopic(t.Context(), 1, 1, map[string]*string{"dedup.by": new("key"), "dedup.conflict": new("dead-letter")}, "payments")
	noError(t, err)
	send := func(n *testNode, value string) error {
		return n.client.ProduceSync(t.Context(), &kgo.Record{Topic: "payments", Key: []byte("k"), Value: []byte(value)}).FirstErr()
	}
	noError(t, errors.Join(send(n, "original"), send(n, "conflict")))
	var conflicts atomic.Int64
	conflicts.Store(1)
	n.beforeRead = func(a adminapi.ReadLogArguments) error {
		if a.Topic != created.ID {
			return nil
		}
		return send(n, fmt.Sprint(conflicts.Add(1)))
	}
	n.backUp(disk)

	restored, _ := startRestored(t, disk)
	noError(t, errors.Join(send(restored, "conflict"), send(restored, "after the restore")))
	p, _ := restored.Node().Partition(restored.Node().Topics().ConflictsTopic().ID, deadletter.ConflictsPartition(metadata.ID(created.ID)))
	if got, want := int64(p.Status().HighWatermark), conflicts.Load()+1; got != want {
		t.Errorf("conflicts = %d, want %d", got, want)
	}
}
