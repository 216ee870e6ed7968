//go:build integration

package apachekafka

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// settings parses a node's properties.
func settings(t *testing.T, c *Cluster, i int) map[string]string {
	t.Helper()
	all := make(map[string]string)
	for line := range strings.Lines(string(c.properties(i))) {
		name, value, ok := strings.Cut(strings.TrimSpace(line), "=")
		if !ok {
			t.Fatalf("invalid property: %q", line)
		}
		all[name] = value
	}
	return all
}

func newUnstarted(t *testing.T, cfg Config) *Cluster {
	t.Helper()
	c := &Cluster{cfg: cfg, processes: make([]*Process, cfg.Nodes)}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	if err := c.assignAddrs(); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestDownloadNeedsJavaAndMaven(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	if _, err := Download(t.Context(), t.TempDir()); err == nil || !strings.Contains(err.Error(), "java (17 or later) and mvn are needed") {
		t.Errorf("without java and mvn: %v", err)
	}
}

func TestProperties(t *testing.T) {
	c := newUnstarted(t, Config{Dir: "/d", Nodes: 3, Set: []string{"min.insync.replicas=2"}})
	got := settings(t, c, 1)
	n := c.nodes[1]
	for name, want := range map[string]string{
		"node.id":                          "2",
		"process.roles":                    "broker,controller",
		"listeners":                        "PLAINTEXT://" + n.kafka + ",REPLICATION://" + n.replication + ",CONTROLLER://" + n.controller,
		"advertised.listeners":             "PLAINTEXT://" + n.kafka + ",REPLICATION://" + n.replication + ",CONTROLLER://" + n.controller,
		"log.dirs":                         filepath.Join("/d", "kafka-2", "data"),
		"default.replication.factor":       "3",
		"offsets.topic.replication.factor": "3",
		"min.insync.replicas":              "2",
		"controller.quorum.voters":         "1@" + c.nodes[0].controller + ",2@" + n.controller + ",3@" + c.nodes[2].controller,
	} {
		if got[name] != want {
			t.Errorf("%s=%s, want %s", name, got[name], want)
		}
	}
	if one := settings(t, newUnstarted(t, Config{Nodes: 1}), 0); one["default.replication.factor"] != "1" {
		t.Errorf("replication factor with one node = %s, want 1", one["default.replication.factor"])
	}
	if addrs := slices.Compact(slices.Sorted(slices.Values(c.Addrs()))); len(addrs) != 3 || c.Addr(1) != n.kafka {
		t.Errorf("addresses %v", addrs)
	}
}

// With links, nodes use the proxies' addresses for brokers and controllers, and clients connect
// directly.
func TestPropertiesWithLinks(t *testing.T) {
	c := newUnstarted(t, Config{Nodes: 2, Links: true})
	got := settings(t, c, 0)
	replication, controllers := c.Links.replication, c.Links.controllers
	for name, want := range map[string]string{
		"advertised.listeners":     "PLAINTEXT://" + c.Addr(0) + ",REPLICATION://" + replication.Addr(0) + ",CONTROLLER://" + controllers.Addr(0),
		"controller.quorum.voters": "1@" + controllers.Addr(0) + ",2@" + controllers.Addr(1),
	} {
		if got[name] != want {
			t.Errorf("%s=%s, want %s", name, got[name], want)
		}
	}
	if strings.Contains(got["listeners"], controllers.Addr(0)) || replication.Addr(0) == controllers.Addr(0) {
		t.Errorf("listeners %s, proxies %s and %s", got["listeners"], replication.Addr(0), controllers.Addr(0))
	}
	c.Links.Isolate(1)
	c.Links.Set(0, 1, brokerproc.Condition{})
	c.Links.Slow(1, brokerproc.Condition{Delay: time.Second})
	c.Links.Heal(1)
	c.Links.Reset(1)
}

func TestProcess(t *testing.T) {
	t.Setenv("PATH", "/usr/bin:/bin") // for sh and sleep
	start := func(script string) *Process {
		p, err := StartProcess(filepath.Join(t.TempDir(), "output"), "sh", "-c", script)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	p := start("echo it goes wrong; exit 3")
	<-p.done
	if p.Output() != "it goes wrong\n" {
		t.Errorf("printed %q", p.Output())
	}
	if err := p.Signal(syscall.SIGTERM); err == nil {
		t.Error("Signal after exit = nil, want an error")
	}
	if err := p.Kill(); err != nil {
		t.Errorf("Kill after exit = %v, want nil", err)
	}

	p = start("exec sleep 60")
	if err := p.Pause(); err != nil {
		t.Error(err)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := p.Terminate(ended); err == nil { // the process is stopped
		t.Error("Terminate of a stopped process = nil, want an error")
	}
	if err := p.Resume(); err != nil {
		t.Error(err)
	}
	<-p.done
	if got := p.cmd.ProcessState.ExitCode(); got != -1 {
		t.Errorf("exit code = %d, want -1", got)
	}
}
