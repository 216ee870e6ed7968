package repairadvice

import (
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/leadertable"
)

func TestAdvicePrefersReplicaThatIsUpAndInSync(t *testing.T) {
	t.Parallel()
	l, nodes := leadertable.Leadership{Offline: []int32{2}, InSync: []int32{1, 2, 4}}, []int32{1, 2, 3, 4}
	for i, want := range nodes {
		if got := fittest(nodes[:i+1], l, func(node int32) bool { return node != 1 }); got != want {
			t.Errorf("fittest of %v = %d, want %d", nodes[:i+1], got, want)
		}
	}
}
