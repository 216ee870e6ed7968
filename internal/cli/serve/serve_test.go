package serve

import (
	"runtime/debug"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/sys/offheap"
)

func TestLargeArraysOutsideTheHeapTakeOnlyTheBallastsGarbage(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		configured    int
		live, offHeap int64
		want          int
	}{
		{100, 0, 0, 100},
		{100, 80 * mib, 128 * mib, 100},
		{100, 80 * mib, 148 * mib, 75},
		{100, 80 * mib, 1000 * mib, 35},
		{200, 80 * mib, 1000 * mib, 70},
		{100, 1040 * mib, 1000 * mib, 95},
		{1, 0, 1000 * mib, 1},
	} {
		if got := gcPercent(c.configured, c.live, c.offHeap); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

// Only the default addresses stand for both loopbacks. An IP address that is given means itself.
func TestDefaultAddressesUseBothLoopbacks(t *testing.T) {
	for environment, want := range map[string]string{
		"":                             "localhost:9092 127.0.0.1:9092 localhost:9644",
		"ONCEMQ_ADVERTISE=a:1":         "localhost:9092 a:1 localhost:9644",
		"ONCEMQ_LISTEN=127.0.0.1:9092": "127.0.0.1:9092  localhost:9644",
		"ONCEMQ_HTTP=127.0.0.1:9644":   "localhost:9092 127.0.0.1:9092 127.0.0.1:9644",
	} {
		flags := Command(Process{}).Flags()
		cfg, err := config.Load(flags, strings.Fields(environment), readConfigFile)
		if err != nil {
			t.Fatal(err)
		}
		value := func(flag string) string { return flags.Lookup(flag).Value.String() }
		o := serveOptions{listen: value("listen"), advertise: value("advertise"), http: value("http")}
		o.useBothLoopbacks(cfg)
		if got := o.listen + " " + o.advertise + " " + o.http; got != want {
			t.Errorf("%s: listen, advertise and http = %q, want %q", environment, got, want)
		}
	}
}

func TestPeerAdvertiseResolvesToFounderEntry(t *testing.T) {
	three := []string{"a:9192", "[::1]:9192", "10.0.0.3:9192"}
	for _, x := range []struct {
		o    peerOptions
		want string
	}{
		{peerOptions{}, ""},
		{peerOptions{listen: "a:9192", founders: three}, "a:9192"},
		{peerOptions{listen: "[::1]:9192", founders: three}, "[::1]:9192"},
		{peerOptions{listen: ":9192", advertise: "10.0.0.3:9192", founders: three}, "10.0.0.3:9192"},
		{peerOptions{listen: "d:9192", founders: three, join: three}, "d:9192"},
		{peerOptions{listen: "127.0.0.1:9192,d:9192"}, "d:9192"},
		// with port mapping
		{peerOptions{listen: "0.0.0.0:1", advertise: "a:9192", founders: three}, "a:9192"},
		{peerOptions{listen: "a:9192", founders: three[:1]}, "a:9192"},
		{peerOptions{listen: "a:9192", founders: []string{"b:9192", " a:9192 "}}, "a:9192"},
	} {
		if o, err := x.o.validate(false, (&config.Config{}).Source); err != nil || o.advertise != x.want {
			t.Errorf("%+v: %q, %v", x.o, o.advertise, err)
		}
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

func TestRuntimeLimitFollowsPlanUnlessSet(t *testing.T) {
	const before = 1 << 50
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(before))
	for _, c := range []struct {
		variable    string
		limit, want int64
	}{{"", 0, before}, {"off", 1000 << 20, before}, {"1GiB", 1000 << 20, before}, {"", 1000 << 20, 860<<20 + heapBallastBytes}} {
		t.Setenv("GOMEMLIMIT", c.variable)
		manageHeap(memlimit.Plan{Limit: c.limit})()
		if got := debug.SetMemoryLimit(before); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestArraysOutsideTheHeapLowerTheRuntimeLimit(t *testing.T) {
	stop, limits := make(chan struct{}), make(chan int64, 2)
	defer close(stop)
	go followOffHeap(stop, func(offHeap int64) { limits <- memlimit.Plan{Limit: 1000 << 20}.Runtime(offHeap) })

	for i, allocate := range []func(int) (offheap.Array, error){offheap.New, offheap.NewBuffer} {
		array, err := allocate(10 << 20)
		if err != nil {
			t.Fatal(err)
		}
		defer array.Free()
		if got, want := <-limits, int64(850-10*i)<<20; got != want {
			t.Errorf("limit = %d, want %d", got, want)
		}
	}
}
