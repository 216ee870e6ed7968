//go:build integration

package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

func TestClusterIDPinsTheDataDirectory(t *testing.T) {
	t.Parallel()
	const otherID, exitNoCluster = "q1Sh-9_ISia_zwGINzRvyQ", 5
	root := t.TempDir()
	data, empty := filepath.Join(root, "data"), filepath.Join(root, "empty")
	if err := os.Mkdir(empty, 0o700); err != nil {
		t.Fatal(err)
	}
	created := regexp.MustCompile(`created a new cluster.* cluster=(\S+) data=` + regexp.QuoteMeta(data))
	b := ownBroker(t, brokerproc.Config{Data: data})
	terminate(t, b)
	match := created.FindStringSubmatch(b.Output())
	if match == nil {
		t.Fatalf("the first start did not log the new cluster:\n%s", b.Output())
	}
	id := match[1]

	before := listing(t, root)
	for _, c := range []struct {
		data, id string
		code     int
		text     string
	}{
		{filepath.Join(root, "missing", "data"), id, exitNoCluster, "missing or empty"},
		{empty, id, exitNoCluster, "missing or empty"},
		{data, otherID, exitUsage, "found " + id},
		{data, id[1:], exitUsage, "invalid cluster id"},
	} {
		code, out := runToEnd(t, append(serveArgs(t, c.data), "--cluster-id", c.id)...)
		if code != c.code || !strings.Contains(out, c.text) {
			t.Errorf("--data %s --cluster-id %s: exit code %d, %q; want %d, %q", c.data, c.id, code, out, c.code, c.text)
		}
	}
	if after := listing(t, root); after != before {
		t.Errorf("rejected starts changed files:\n%s\nbefore:\n%s", after, before)
	}

	b = ownBroker(t, brokerproc.Config{Data: data, Wrapper: afterShell("export ONCEMQ_CLUSTER_ID=" + id)})
	if code, out := runToEnd(t, append(serveArgs(t, data), "--cluster-id", id)...); code != exitInUse {
		t.Errorf("second process: exit code %d, %q; want %d", code, out, exitInUse)
	}
	terminate(t, b)
	if created.MatchString(b.Output()) {
		t.Errorf("a restart logged a new cluster:\n%s", b.Output())
	}
}
