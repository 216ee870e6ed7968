package admin

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/survey"
)

// The running replica has had no leader since its start, and so knows no high watermark.
func TestOfflineReplicaIsNotKeptWithoutWarning(t *testing.T) {
	t.Parallel()
	corrupt := survey.Replica{ID: metadata.ReplicaID(1, 0), Offline: true, Fault: leadertable.Corrupt}
	running := survey.Replica{ID: metadata.ReplicaID(2, 0), End: datadir.LogEnd{Term: 1, Index: 40}, Next: 30}
	if got := warnIfBehind(corrupt, []survey.Replica{corrupt, running}); !strings.Contains(got, "deletes the one on node 2") {
		t.Errorf("warning = %q, want one that names node 2", got)
	}
	if got := warnIfBehind(corrupt, []survey.Replica{corrupt}); got != "" {
		t.Errorf("warning without another replica = %q, want none", got)
	}
}
