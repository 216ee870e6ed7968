package command

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// A signal during startup exits with 0, so a service manager that cancels a start sees no failure.
// A startup error is still reported.
func TestStopBeforeReadySucceeds(t *testing.T) {
	o := serveOptions{data: filepath.Join(t.TempDir(), "data"), listen: "127.0.0.1:0", http: "127.0.0.1:0"}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 2 { // a new cluster, then an existing one
		if err := serve(ctx, o); err != nil {
			t.Error(err)
		}
	}
	if err := os.RemoveAll(filepath.Join(o.data, "groups", "0000000000000000")); err != nil {
		t.Fatal(err)
	}
	if err := serve(ctx, o); err == nil {
		t.Error("serve succeeded although the metadata group is missing")
	}
}

// An address that cannot be advertised is rejected before anything is created.
func TestAdvertisedAddressIsValidated(t *testing.T) {
	for address, ok := range map[string]bool{
		"broker1.example.com:9092": true, "[::1]:9092": true, ":9092": true, "0.0.0.0:0": true, "localhost:0": true,
		"two words:9092": false, "münchen:9092": false, strings.Repeat("n", 256) + ":9092": false, "tab\t:1": false,
	} {
		l := broker.ListenerConfig{Name: broker.DefaultListener, Listen: "127.0.0.1:0", Advertise: address}
		if _, err := loadListeners(&config.Config{}, l); (err == nil) != ok {
			t.Errorf("--advertise %q: %v", address, err)
		}
	}
}

func mustNotExist(t *testing.T, path string) {
	t.Helper()
	if _, err := os.Lstat(path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Lstat(%s) = %v, want ErrNotExist", path, err)
	}
}

// withBroker runs a broker on dir while do runs.
func withBroker(t *testing.T, dir string, do func(c *rawclient.Client, addr string), assignments ...string) {
	t.Helper()
	withBrokerOptions(t, serveOptions{data: dir, http: "127.0.0.1:0"}, do, assignments...)
}

// withBrokerOptions runs a broker with o, on a free port instead of o.listen, while do runs.
func withBrokerOptions(t *testing.T, o serveOptions, do func(c *rawclient.Client, addr string), assignments ...string) {
	t.Helper()
	// small, because tests hash the whole directory
	settings, err := settings.ParseMap(append(assignments, "disk.reserve.bytes=4096"))
	if err != nil {
		t.Fatal(err)
	}
	addr, err := brokerproc.FreeAddr()
	if err != nil {
		t.Fatal(err)
	}
	o.listen, o.settings = addr, settings
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- serve(ctx, o) }()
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

func TestPortInUseErrorNamesFlag(t *testing.T) {
	held, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer held.Close()
	taken, free := held.Addr().String(), "127.0.0.1:0"
	data := filepath.Join(t.TempDir(), "data")
	for flag, o := range map[string]serveOptions{
		"listen": {data: data, listen: taken, http: free}, "http": {data: data, listen: free, http: taken},
		"peer-listen": {data: data, listen: free, http: free, peers: peerOptions{listen: taken, advertise: taken, founders: []string{taken}}},
	} {
		want := "--" + flag + ": " + taken + " is already in use"
		if err := serve(t.Context(), o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error = %v, want %q", err, want)
		}
	}
	mustNotExist(t, data)
}
