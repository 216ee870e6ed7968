package metadata

import (
	"fmt"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

func TestEachInternalTopicHasARow(t *testing.T) {
	names := findInSource(t, `const \w+Topic = "(\w+)"`)
	if len(names) != len(internalTopics) {
		t.Errorf("internalTopics has %d rows, want one for each of %q", len(internalTopics), names)
	}
	for _, name := range names {
		if TraitsOf(name).Spec == nil {
			t.Errorf("%s has no row with a Spec in internalTopics", name)
		}
	}
}

func TestInternalTopicsLeaveOlderClustersAlone(t *testing.T) {
	for _, traits := range internalTopics {
		// Every release has the offsets topic, and only settings of version 3 lead to stored
		// conflicts.
		if traits.CheckCreate == nil && traits.Name != OffsetsTopic && traits.Name != ConflictsTopic {
			t.Errorf("%s has no CheckCreate, so it can be created before its cluster version", traits.Name)
		}
		if traits.Coordinated && traits.note != "" {
			t.Errorf("%s has a note, so IsCoordinatorTopic would take a client's topic for it", traits.Name)
		}
	}
}

func TestInternalTopicsBehaveAsDocumented(t *testing.T) {
	page := ostest.Read(t, "../../../docs/design/metadata.md")
	yesNo := map[bool]string{true: "yes", false: "no"}
	copied := map[BackupOrder]string{
		BackupOrdinary: "with the others", BackupFirst: "first", BackupLast: "last", BackupNever: "never",
	}

	for _, traits := range internalTopics {
		name := traits.Name
		spec := traits.Spec(new(settings.Defaults()), 3)
		if spec.Partitions < 1 || spec.Replication != 3 {
			t.Errorf("%s: spec = %+v, want partitions with the default replication", name, spec)
		}
		if created := (&Topic{Name: name, Settings: spec.Settings}); !created.Internal() {
			t.Errorf("%s is not internal with the settings of its Spec", name)
		}

		// A client's topic must never be taken for the internal one.
		reserved := CheckReserved(name) != nil
		if plain := (&Topic{Name: name}); plain.Internal() != reserved {
			t.Errorf("%s: reserved = %t, but without settings Internal = %t", name, reserved, plain.Internal())
		}

		s := newCluster(t)
		mustCreate(t, s, name, 1, 1)
		deletable := rejectionOf(t, s, &DeleteTopic{Name: name, ID: number(1)}) == nil

		row := fmt.Sprintf("| `%s` | %s | %s | %s | %s |",
			name, yesNo[reserved], yesNo[deletable], yesNo[IsCoordinatorTopic(name)], copied[traits.Backup])
		if !strings.Contains(string(page), row) {
			t.Errorf("docs/design/metadata.md lacks the row %s", row)
		}
	}
}
