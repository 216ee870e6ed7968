package metaclient

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

func TestSilenceEndsWheneverALeaseCanHaveBegun(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var g grants
		for _, step := range []struct {
			name    string
			request []byte
			term    batch.Term
			want    string
		}{
			{"first term", leaseRequest(1), 1, "map[]"},
			{"node 2 asks", leaseRequest(2), 1, "map[3:10s]"},
			{"no peer asks", leaseRequest(1), 1, "map[2:10s 3:20s]"},
			{"elected again after another leader", leaseRequest(1), 3, "map[]"},
			{"node 3 asks", leaseRequest(3), 3, "map[2:10s]"},
			{"a node of an older release asks", nil, 3, "map[]"},
			{"that node has stopped", leaseRequest(1), 3, "map[2:10s 3:10s]"},
		} {
			<-time.After(10 * time.Second)
			g.record(step.request)
			if got := fmt.Sprint(g.silences(step.term, []transport.Peer{{ID: 2}, {ID: 3}})); got != step.want {
				t.Errorf("%s: silences = %s, want %s", step.name, got, step.want)
			}
		}
	})
}
