//go:build soak

package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// awaitHTTP repeats a request to the first node until the response has all of want, and returns it.
func awaitHTTP(t *testing.T, c *brokerproc.Cluster, method, path, body string, want ...string) (text string) {
	t.Helper()
	eventually(t, func() (bool, string) {
		req, err := http.NewRequestWithContext(t.Context(), method, "http://"+c.Config(0).HTTP+"/v1/"+path, strings.NewReader(body))
		noError(t, err)
		req.Header.Set("Content-Type", "application/json")
		resp, err := http.DefaultClient.Do(req)
		noError(t, err)
		defer resp.Body.Close()
		got, err := io.ReadAll(resp.Body)
		noError(t, err)
		text = string(got)
		for _, part := range want {
			if resp.StatusCode != http.StatusOK || !strings.Contains(text, part) {
				return false, fmt.Sprintf("%s %s: %d %.3000s, want %s", method, path, resp.StatusCode, text, part)
			}
		}
		return true, ""
	})
	return text
}

// The HTTP API of the first upgraded node works with leaders and a coordinator of release 0.2.0.
func TestRollbackAndUpgradeServesHTTPBesideSecondRelease(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{
		Nodes: 3, Binary: buildRelease(t, brokerproc.SecondRelease), Set: []string{"offsets.topic.num.partitions=3", noLeaderRebalance},
	})
	restartWith(t, c, 0, oncemq(t))
	awaitNodes(t, c)
	mustRun(t, c.Node(0), "", "topic", "create", "mixed", "--partitions", "3")
	client, err := kgo.NewClient(kgo.SeedBrokers(c.Addrs()...))
	noError(t, err)
	defer client.Close()
	var group string
	attempt := 0
	eventually(t, func() (bool, string) {
		attempt++
		group = fmt.Sprint("script", attempt)
		return kadm.NewClient(client).FindGroupCoordinators(t.Context(), group)[group].NodeID > 1, "no coordinator runs release 0.2.0"
	})
	awaitHTTP(t, c, "GET", "topics?activity=true", "", `"leaderless":0`, `"partition_count":3,"series"`)
	awaitHTTP(t, c, "POST", "topics/mixed/records/batch", `{"records":[{"partition":0,"value":"a"},{"partition":1,"value":"b"},{"partition":2,"value":"c"}]}`, `"offset":0`)
	awaitHTTP(t, c, "GET", "topics/mixed/search?text=c", "", `"value":"c"`, `"cursor":null`)

	readAndCommit := func() {
		t.Helper()
		var page struct{ Commit json.RawMessage }
		noError(t, json.Unmarshal([]byte(awaitHTTP(t, c, "GET", "groups/"+group+"/records?topic=mixed", "", `"a"`, `"b"`, `"c"`)), &page))
		awaitHTTP(t, c, "POST", "groups/"+group+"/offsets", string(page.Commit), `"duplicate"`)
		awaitHTTP(t, c, "GET", "groups?topic=mixed&sort=lag", "", `"lag":0`, `"sum":3`)
	}
	readAndCommit()
	awaitHTTP(t, c, "POST", "groups/"+group+"/reset", `{"topic":"mixed","to":"beginning","execute":true}`, `"new_offset":0`)
	awaitHTTP(t, c, "GET", "topics?sort=lag", "", `"max_lag":3`)
	readAndCommit()
	mustRun(t, c.Node(1), "", "group", "reset", group, "--topic", "mixed", "--to", "beginning", "--execute")
	readAndCommit()
	awaitHTTP(t, c, "DELETE", "groups/"+group, "", `"deleted":true`)

	awaitHTTP(t, c, "GET", "settings", "", `"nodes":[1,2,3]`)
	awaitHTTP(t, c, "GET", "denials", "", "node 2 does not have the operation", "node 3 does not have the operation")
	for _, path := range []string{"acl-mode", "acls", "users", "quotas", "listeners"} {
		awaitHTTP(t, c, "GET", path, "", "{")
	}
}
