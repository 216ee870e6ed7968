package command

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// A signal during startup exits with 0, so a service manager that cancels a start sees no failure.
// A startup error is still reported.
func TestStopBeforeReadySucceeds(t *testing.T) {
	o := serveFlags{data: filepath.Join(t.TempDir(), "data"), listen: "127.0.0.1:0", http: "127.0.0.1:0"}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 2 { // a new cluster, then an existing one
		if err := runServe(ctx, o); err != nil {
			t.Error(err)
		}
	}
	if err := os.RemoveAll(filepath.Join(o.data, "groups", "0000000000000000")); err != nil {
		t.Fatal(err)
	}
	if err := runServe(ctx, o); err == nil {
		t.Error("serve succeeded although the metadata group is missing")
	}
}

func mustNotExist(t *testing.T, path string) {
	t.Helper()
	if _, err := os.Lstat(path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Lstat(%s) = %v, want ErrNotExist", path, err)
	}
}

// serveFlags is the command line of a broker.
type serveFlags struct {
	data, listen, http, rack string
	pprof                    bool
	peers                    []string // from peerFlags
	settings                 []string // NAME=VALUE
}

func peerFlags(listen string, founders ...string) []string {
	return []string{"--peer-listen", listen, "--founders", strings.Join(founders, ",")}
}

// runServe runs a broker until ctx ends.
func runServe(ctx context.Context, o serveFlags) error {
	args := []string{"--data", o.data, "--listen", o.listen, "--http", o.http, "--rack", o.rack, fmt.Sprint("--pprof=", o.pprof)}
	for _, setting := range o.settings {
		args = append(args, "--set", setting)
	}
	return runIn(ctx, cmdutil.Env{}, "serve", append(args, o.peers...)...)
}

// withBroker runs a broker on dir while do runs.
func withBroker(t *testing.T, dir string, do func(c *rawclient.Client, addr string), assignments ...string) {
	t.Helper()
	cluster := brokertest.Start(t, 1, brokertest.InDir(dir), brokertest.Settings(assignments...))
	defer cluster.StopAll()

	c := connect(t, cluster.Addr(1))
	defer c.Close()
	do(c, cluster.Addr(1))
}

// connect returns a client of a running broker.
func connect(t *testing.T, addr string) *rawclient.Client {
	t.Helper()
	c, err := rawclient.Dial(addr, rawclient.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// withServe runs `oncemq serve` while do runs, for the tests of its flags and its environment. It
// listens on a free port instead of o.listen.
func withServe(t *testing.T, o serveFlags, do func(c *rawclient.Client, addr string), assignments ...string) {
	t.Helper()
	o.settings = append(assignments, "disk.reserve.bytes=4096")
	addr := freeAddr(t)
	o.listen = addr
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- runServe(ctx, o) }()
	c := dial(t, addr, ended)
	do(c, addr)
	_ = c.Close()
	stop()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
}

// dial connects to a starting broker, and fails the test if the broker exits first.
func dial(t *testing.T, addr string, ended <-chan error) *rawclient.Client {
	t.Helper()
	for {
		c, err := rawclient.Dial(addr, rawclient.Options{})
		if err == nil {
			return c
		}
		select {
		case err := <-ended:
			t.Fatalf("serve returned early: %v", err)
		case <-time.After(time.Millisecond):
		}
	}
}

func TestServeReportsItsRack(t *testing.T) {
	withServe(t, serveFlags{data: t.TempDir(), http: "127.0.0.1:0", rack: "r1"}, func(c *rawclient.Client, _ string) {
		m, err := c.Metadata()
		if err != nil {
			t.Fatal(err)
		}
		if rack := m.Brokers[0].Rack; rack == nil || *rack != "r1" {
			t.Errorf("brokers = %+v, want rack r1", m.Brokers)
		}
	})
}

func TestPortInUseErrorNamesFlag(t *testing.T) {
	held := ostest.Listen(t)
	taken, free := held.Addr().String(), "127.0.0.1:0"
	data := filepath.Join(t.TempDir(), "data")
	for flag, o := range map[string]serveFlags{
		"listen": {data: data, listen: taken, http: free}, "http": {data: data, listen: free, http: taken},
		"peer-listen": {data: data, listen: free, http: free, peers: peerFlags(taken, taken)},
	} {
		want := "--" + flag + ": " + taken + " is already in use"
		if err := runServe(t.Context(), o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error = %v, want %q", err, want)
		}
	}
	mustNotExist(t, data)
}

// freeAddr returns a loopback address on which nothing listens.
func freeAddr(t testing.TB) string {
	t.Helper()
	address, err := brokerproc.FreeAddr()
	if err != nil {
		t.Fatal(err)
	}
	return address
}
