//go:build integration

package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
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

func TestClusterIDFileRejectsAnUnmountedVolume(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	file := filepath.Join(root, "state", "cluster-id")
	data, other, unmounted := filepath.Join(root, "data"), filepath.Join(root, "other"), filepath.Join(root, "unmounted")
	start := func(dir string, args ...string) (id string) {
		t.Helper()
		b := ownBroker(t, brokerproc.Config{Data: dir, Args: args})
		terminate(t, b)
		return regexp.MustCompile(`ready .* cluster=(\S+)`).FindStringSubmatch(b.Output())[1]
	}
	wantRemembered := func(id string) {
		t.Helper()
		if content, err := os.ReadFile(file); err != nil || string(content) != id+"\n" {
			t.Fatalf("the file has %q, %v; want %s", content, err, id)
		}
	}
	wantRefusal := func(dir, file string, wantCode int, text string) {
		t.Helper()
		code, out := runToEnd(t, append(serveArgs(t, dir), "--cluster-id-file", file)...)
		if code != wantCode || !strings.Contains(out, text) || !strings.Contains(out, file) {
			t.Errorf("--data %s: exit code %d, %q; want %d, %q and the file's name", dir, code, out, wantCode, text)
		}
	}

	// A node that ran without the file writes it too.
	id, otherID := start(data), start(other)
	start(data, "--cluster-id-file", file)
	wantRemembered(id)

	before := listing(t, root)
	wantRefusal(unmounted, file, 5, "missing or empty")
	wantRefusal(other, file, exitUsage, "found "+otherID)
	wantRefusal(data, filepath.Join(data, "id"), exitUsage, "is in the data directory")
	wantRefusal(unmounted, testcert.WriteFile(t.TempDir(), "id", nil), exitUsage, "holds no cluster ID")
	if after := listing(t, root); after != before {
		t.Errorf("rejected starts changed files:\n%s\nbefore:\n%s", after, before)
	}

	// After a restore, the flag replaces the file's ID. A node that cannot write it does not serve.
	if err := os.MkdirAll(filepath.Join(file+".tmp", "obstacle"), 0o700); err != nil {
		t.Fatal(err)
	}
	code, out := runToEnd(t, append(serveArgs(t, other), "--cluster-id-file", file, "--cluster-id", otherID)...)
	if code != exitFailure || !strings.Contains(out, "write --cluster-id-file") {
		t.Errorf("with a file that cannot be written: exit code %d, %q", code, out)
	}
	if err := os.RemoveAll(file + ".tmp"); err != nil {
		t.Fatal(err)
	}
	start(other, "--cluster-id-file", file, "--cluster-id", otherID)
	wantRemembered(otherID)

	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	wantRemembered(start(unmounted, "--cluster-id-file", file))
}
