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
		type silences = map[int32]time.Duration // by node ID
		var g grants
		for _, step := range []struct {
			name    string
			request []byte
			term    batch.Term
			want    silences
		}{
			{"first term", leaseRequest(1), 1, silences{}},
			{"node 2 asks", leaseRequest(2), 1, silences{3: 10 * time.Second}},
			{"no peer asks", leaseRequest(1), 1, silences{2: 10 * time.Second, 3: 20 * time.Second}},
			{"elected again after another leader", leaseRequest(1), 3, silences{}},
			{"node 3 asks", leaseRequest(3), 3, silences{2: 10 * time.Second}},
			{"a node of an older release asks", nil, 3, silences{}},
			{"that node has stopped", leaseRequest(1), 3, silences{2: 10 * time.Second, 3: 10 * time.Second}},
		} {
			<-time.After(10 * time.Second)
			g.record(step.request)
			if got := fmt.Sprint(g.silences(step.term, []transport.Peer{{ID: 2}, {ID: 3}})); got != fmt.Sprint(step.want) {
				t.Errorf("%s: silences = %s, want %v", step.name, got, step.want)
			}
		}
	})
}
