//go:build integration

package api_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/tools/localcluster"
)

// Clients send keyed batches to any node, and resend each whole until the status is 200. Half of a
// batch repeats the previous one. Meanwhile each node is killed, with the requests that it serves and
// the partitions that it leads.
func TestResentBatchesAreStoredOnceAcrossKills(t *testing.T) {
	const clients, each = 4, 60
	c, err := localcluster.Start(t.Context(), localcluster.Config{Nodes: 3, HTTP: true, NoSync: true, Dir: t.TempDir()})
	must(t, err)
	defer func() { must(t, c.Close()) }()
	scopes := []string{"partition", "topic"}
	for _, scope := range scopes {
		must(t, c.CreateTopic(t.Context(), scope, 3, map[string]string{
			"dedup.by": "header", "dedup.scope": scope, "dedup.placement": "spread", "max.message.bytes": "1000",
		}))
	}
	var reported sync.Map // value to PARTITION@OFFSET
	var acknowledged [clients]atomic.Int32
	var resent atomic.Int32
	var finished atomic.Bool
	var running sync.WaitGroup
	stop := func() {
		finished.Store(true)
		running.Wait()
	}
	defer stop()
	for client := range clients {
		running.Go(func() {
			for first := 0; !finished.Load() && !t.Failed(); first += each / 2 {
				var values []string
				for i := range each {
					values = append(values, fmt.Sprint(client, " ", first+i))
				}
				b := resendUntilStored(t, c.HTTPAddrs(), client+first/(each/2), scopes[client%2], values, &resent)
				for i, r := range b.Results {
					at := fmt.Sprint(r.Partition, "@", *r.Offset)
					if earlier, again := reported.LoadOrStore(values[i], at); earlier != at || again && !r.Duplicate {
						t.Errorf("%s is reported at %s with duplicate = %v, and earlier at %s", values[i], at, r.Duplicate, earlier)
					}
				}
				acknowledged[client].Add(1)
			}
		})
	}
	progress := func() {
		for i := range acknowledged {
			before := acknowledged[i].Load()
			eventually(t, func() bool { return acknowledged[i].Load() > before+1 || t.Failed() })
		}
	}
	for node := 1; node <= 3; node++ {
		c.DropNextProduceResponse()
		progress()
		must(t, c.Kill(node))
		progress()
		must(t, c.Restart(t.Context(), node))
	}
	stop()

	for _, scope := range scopes {
		records, err := c.Records(t.Context(), scope)
		must(t, err)
		latest := make(map[[2]int32]int)
		for _, r := range records {
			var client int32
			var n int
			_, err := fmt.Sscan(string(r.Value), &client, &n)
			must(t, err)
			from := [2]int32{client, r.Partition}
			if at, _ := reported.LoadAndDelete(string(r.Value)); at != fmt.Sprint(r.Partition, "@", r.Offset) || n < latest[from] {
				t.Fatalf("%s is at %d@%d after number %d, but is reported at %v", r.Value, r.Partition, r.Offset, latest[from], at)
			}
			latest[from] = n
		}
	}
	for value, at := range reported.Range {
		t.Fatalf("%s is reported at %s, but is not stored", value, at)
	}
	if resent.Load() == 0 {
		t.Error("no batch was resent")
	}
}

// resendUntilStored posts the values with themselves as idempotency keys, to one node after another.
func resendUntilStored(t *testing.T, nodes []string, node int, topic string, values []string, resent *atomic.Int32) batchResponse {
	var body strings.Builder
	for _, value := range values {
		fmt.Fprintf(&body, `{"value":%q,"idempotency_key":%[1]q}`+"\n", value)
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: patience}
	for deadline := time.Now().Add(patience); ; node++ {
		var b batchResponse
		resp, err := client.Post("http://"+nodes[node%len(nodes)]+batchPath(topic), linesType, strings.NewReader(body.String()))
		if err == nil {
			err = json.NewDecoder(resp.Body).Decode(&b)
			resp.Body.Close()
		}
		switch {
		case err == nil && resp.StatusCode == http.StatusOK && len(b.Results) == len(values):
			return b
		case err == nil && resp.StatusCode < http.StatusInternalServerError, time.Now().After(deadline):
			t.Errorf("%s: errors %v and %+v", topic, err, b.Error)
			return batchResponse{}
		}
		resent.Add(1)
		<-time.After(10 * time.Millisecond)
	}
}
