package leadertable

import (
	"maps"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

func TestFaultsLastUntilReplacedOrNodeIsDown(t *testing.T) {
	table, p := New(1), &metadata.Partition{Group: 7, Replicas: []int32{3, 1, 2}}
	want := func(offline, corrupt []int32) {
		t.Helper()
		if l := table.Leadership(p); !slices.Equal(l.Offline, offline) || !slices.Equal(l.Corrupt, corrupt) {
			t.Fatalf("offline %v and corrupt %v, want %v and %v", l.Offline, l.Corrupt, offline, corrupt)
		}
	}
	table.SetFaults(1, Faults{7: Corrupt})
	table.SetFaults(2, Faults{8: Corrupt})
	table.SetFaults(3, Faults{7: Offline | Corrupt})
	table.SetFaults(4, Faults{7: Offline}) // has no replica
	want([]int32{3}, []int32{3, 1})
	table.NodeDown(3)
	want(nil, []int32{1})
	table.SetFaults(1, nil)
	want(nil, nil)
}

// FuzzParseFaults checks that accepted faults survive a round trip.
func FuzzParseFaults(f *testing.F) {
	f.Add(Faults{0: Corrupt, 7: Offline | Corrupt}.AppendTo(nil))
	f.Add([]byte{1})
	f.Fuzz(func(t *testing.T, body []byte) {
		faults, err := ParseFaults(body)
		if (err != nil) != (len(body)%faultBytes != 0 || len(body) > faultsMax*faultBytes) {
			t.Fatalf("%d bytes: %v", len(body), err)
		}
		if again, err := ParseFaults(faults.AppendTo(nil)); err != nil || !maps.Equal(again, faults) {
			t.Fatalf("%v came back as %v, %v", faults, again, err)
		}
	})
}
