package metadata

import (
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// findInSource returns the first group of each match of a pattern in this package, without its tests.
func findInSource(t *testing.T, pattern string) []string {
	t.Helper()
	var found []string
	files, _ := filepath.Glob("*.go")
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		source := ostest.Read(t, file)
		for _, match := range regexp.MustCompile(pattern).FindAllSubmatch(source, -1) {
			found = append(found, string(match[1]))
		}
	}
	if len(found) == 0 {
		t.Fatalf("nothing matches %s", pattern)
	}
	return found
}

func TestEveryCommandHasOneRow(t *testing.T) {
	rows := map[string]int{}
	for _, row := range commands {
		rows[reflect.TypeOf(row.of).Elem().Name()]++
	}
	for _, name := range findInSource(t, `(\w+)\) apply\(\w* ?\*State\)`) {
		if rows[name] != 1 {
			t.Errorf("%s has %d rows in commands, want 1", name, rows[name])
		}
	}
}

func TestCommandRowsAreComplete(t *testing.T) {
	var previous commandInfo
	for _, row := range commands {
		if row.number <= previous.number {
			t.Errorf("%T: number = %d, want more than the %d of %T", row.of, row.number, previous.number, previous.of)
		}
		if lowest := max(previous.since, Version1); row.since < lowest || row.since > VersionMax {
			t.Errorf("%T: since = %d, want %d to %d", row.of, row.since, lowest, VersionMax)
		}
		if row.retry != safeToRepeat && row.retry != atMostOnce {
			t.Errorf("%T: retry = %d, want safeToRepeat or atMostOnce", row.of, row.retry)
		}
		if got, err := Decode(Encode(row.of)); err != nil || !reflect.DeepEqual(got, row.of) {
			t.Errorf("%T: round trip = %#v, %v", row.of, got, err)
		}
		previous = row
	}
}

func TestEveryCommandIsDocumented(t *testing.T) {
	page := ostest.Read(t, "../../../docs/design/formats.md")
	_, section, _ := strings.Cut(string(page), "\n## Metadata commands\n")
	section, _, _ = strings.Cut(section, "\n#")
	for _, row := range commands {
		if n := strings.Count(section, fmt.Sprintf("\n| %d |", row.number)); n != 1 {
			t.Errorf(`type %d (%T) has %d rows under "Metadata commands" in docs/design/formats.md, want 1`, row.number, row.of, n)
		}
	}
}

func TestCommandsWaitForTheirClusterVersion(t *testing.T) {
	s := New()
	if err := rejectionOf(t, s, &CreateCluster{ID: ID{1}, FirstProducerIDBlock: 1}); err != nil {
		t.Fatal(err)
	}
	for version := Version1; version <= VersionMax; version++ {
		if err := rejectionOf(t, s, &Finalize{version, []Founder{{Node: 1, Disk: ID{1}}}}); err != nil || s.View().Version() != version {
			t.Fatalf("Finalize = %v, version = %d, want %d", err, s.View().Version(), version)
		}
		for _, row := range commands {
			restarted, err := Parse(s.AppendTo(nil))
			if err != nil {
				t.Fatal(err)
			}
			if err := rejectionOf(t, restarted, row.of); errors.Is(err, ErrNotFinalized) != (row.since > version) {
				t.Errorf("%T of cluster version %d: rejection at version %d = %v", row.of, row.since, version, err)
			}
		}
	}
}

// The logs and peers of the releases depend on these rows. Their nodes would stop at any other
// command. Add the commands of a cluster version here only when it is released.
func TestReleasedVersionsKeepTheirCommands(t *testing.T) {
	released := map[uint16]Command{
		1: &CreateCluster{}, 2: &RegisterNode{}, 3: &CreateTopic{}, 4: &DeleteTopic{},
		5: &AlterTopic{}, 6: &AlterNodes{}, 7: &AddPartitions{}, 8: &Finalize{},
		9: &JoinNode{}, 10: &ReplaceDisk{}, 11: &SetAddress{}, 12: &SetNodeState{},
		13: &Reassign{}, 14: &Rebuild{}, 15: &ReportMembers{}, 16: &RetireDisks{},
		17: &Force{}, 18: &ResetMetadata{}, 20: &AlterUser{}, 21: &CreateFirstAdmin{},
		22: &CreateACLs{}, 23: &DeleteACLs{}, 24: &SetACLMode{}, 25: &AllocateBlocks{},
		26: &AlterQuotas{}, 28: &AlterGroup{},
	}
	for _, row := range commands {
		if row.since <= Version5 && released[row.number] == nil {
			t.Errorf("%T: since = %d, but that cluster version was released without the command", row.of, row.since)
		}
	}
	notRepeatable := []uint16{5, 6, 12, 13, 20, 21, 22, 23, 24, 26, 28}
	for number, c := range released {
		since := Version1
		if number > 8 {
			since = Version2
		}
		repeatable := !slices.Contains(notRepeatable, number)
		if infoOf(c).number != number || MinVersion(c) != since || Repeatable(c) != repeatable {
			t.Errorf("%T: row = %+v, want number %d, since %d, repeatable %t", c, infoOf(c), number, since, repeatable)
		}
	}
}

// At cluster version 2, a whole command is rejected for an unknown key, even in a removal.
func TestNewQuotasNeedVersion3(t *testing.T) {
	for kind := range quota.Kinds {
		entity := quota.Entity{User: quota.Part{Default: true}}
		if kind == quota.Connections {
			entity = quota.Entity{IP: quota.Part{Name: "::1"}}
		}
		released := kind <= quota.ProducerIDs
		for _, rate := range []float64{0, 5} {
			c := &AlterQuotas{[]quota.Change{{Entity: entity, Rates: map[string]float64{kind.String(): rate}}}}
			s := stateForUsers(t, Version2)
			if err := rejectionOf(t, s, c); errors.Is(err, ErrNotFinalized) == released || (MinVersion(c) == Version2) != released {
				t.Errorf("%s=%v at version 2: rejection = %v, MinVersion = %d", kind, rate, err, MinVersion(c))
			}
			if err := errors.Join(rejectionOf(t, s, &Finalize{Version: VersionMax}), rejectionOf(t, s, c)); err != nil {
				t.Fatal(err)
			}
			restored, err := s.Restored(ID{8}, ID{9}, 1)
			if err != nil || restored.View().Quotas().Rates(entity)[kind] != rate {
				t.Errorf("%s=%v is not restored: %v", kind, rate, err)
			}
		}
	}
}
