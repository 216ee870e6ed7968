package bootstrap

import (
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"hash/fnv"
	"log/slog"
	mathrand "math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

var crashSeeds = flag.Int("bootstrap.seeds", 60, "number of seeds in the crash tests")

var three = []string{"h1:9192", "h2:9192", "h3:9192"}

// seededRand is a seeded random source. The result of below depends on the virtual time and a
// label, not on the order in which goroutines call it.
type seededRand struct {
	seed uint64
	mu   sync.Mutex
	rng  *mathrand.Rand
}

func (d *seededRand) Read(p []byte) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range p {
		p[i] = byte(d.rng.Uint32())
	}
	return len(p), nil
}

func (d *seededRand) below(n int, what string) int {
	h := fnv.New64a()
	fmt.Fprint(h, d.seed, time.Now().UnixNano(), what)
	return mathrand.New(mathrand.NewPCG(h.Sum64(), d.seed)).IntN(n)
}

func (d *seededRand) pause(most time.Duration, what string) time.Duration {
	return time.Duration(d.below(int(most), what))
}

func newSeededRand(seed uint64) *seededRand {
	return &seededRand{seed: seed, rng: mathrand.New(mathrand.NewPCG(seed, 6))}
}

// testNetwork connects founders in memory.
type testNetwork struct {
	t    testing.TB
	rng  *seededRand
	loss int // percentage of requests, and of responses, that are lost
	log  *logtest.Buffer

	mu    sync.Mutex
	alive map[string]*Identity
}

func newTestNetwork(t testing.TB, seed uint64) *testNetwork {
	return &testNetwork{t: t, rng: newSeededRand(seed), log: &logtest.Buffer{}, alive: map[string]*Identity{}}
}

func (f *testNetwork) config(fs vfs.FS, self string, list []string) IdentityConfig {
	return IdentityConfig{
		FS: fs, Dir: "var/data", Random: newSeededRand(uint64(f.rng.below(1<<62, "ids of "+self))), Self: self, Founders: list,
		Logger: slog.New(slog.NewTextHandler(f.log, nil)).With("self", self),
		Admit:  func(Application) (Admission, error) { return Admission{}, ErrEmptied },
	}
}

func (f *testNetwork) start(fs vfs.FS, self string) (*Identity, error) {
	i, err := OpenIdentity(f.config(fs, self, three))
	if err == nil {
		f.set(self, i)
	}
	return i, err
}

func (f *testNetwork) mustStart(fs vfs.FS, self string) *Identity {
	f.t.Helper()
	i, err := f.start(fs, self)
	if err != nil {
		f.t.Fatal(err)
	}
	return i
}

func (f *testNetwork) set(self string, i *Identity) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.alive[self] = i
}

// reached gives a first founder the request from a peer without which it creates no cluster.
func reached(first *Identity) *Identity {
	peer := *first.read()
	peer.Node = 2
	first.HandleRequest(peer.encodeRequest(versionMax))
	return first
}

var errLost = errors.New("lost")

func (f *testNetwork) send(ctx context.Context, address string, request []byte) ([]byte, error) {
	f.mu.Lock()
	i := f.alive[address]
	f.mu.Unlock()
	what := address + string(request)
	if i == nil || f.rng.below(100, "question to "+what) < f.loss {
		return nil, errLost
	}
	delay.Sleep(ctx, f.rng.pause(20*time.Millisecond, "way to "+what))
	if err := context.Cause(ctx); err != nil {
		return nil, err
	}
	resp := i.HandleRequest(request)
	if f.rng.below(100, "response to "+what) < f.loss {
		return nil, errLost
	}
	delay.Sleep(ctx, f.rng.pause(100*time.Millisecond, "way from "+what))
	return resp, context.Cause(ctx)
}

func TestBootstrapAgreesOnCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestNetwork(t, 1)
		disks := []*memfs.FS{memfs.New(), memfs.New(), memfs.New()}
		var nodes []*Identity
		for at, self := range three {
			nodes = append(nodes, f.mustStart(disks[at], self))
		}
		var all sync.WaitGroup
		for _, i := range nodes {
			all.Go(func() {
				if err := i.Bootstrap(t.Context(), f.send); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		for at, i := range nodes {
			if i.Cluster() != nodes[0].Cluster() || i.Cluster() == [16]byte{} || i.Node() != uint32(at+1) || !i.Bootstrapped() {
				t.Errorf("node %d: cluster = %x, want %x", i.Node(), i.Cluster(), nodes[0].Cluster())
			}
			for _, peer := range i.Peers() {
				if other := nodes[peer.Node-1]; peer.Address != three[peer.Node-1] || peer.Disk != other.Disk() || other == i {
					t.Errorf("node %d has wrong peer %+v", i.Node(), peer)
				}
			}
			again := f.mustStart(disks[at].CrashClone(0, nil), three[at])
			if again.Cluster() != i.Cluster() || again.Disk() != i.Disk() || len(again.Peers()) != 2 {
				t.Errorf("node %d after a crash: cluster = %x, disk = %x, want them unchanged", i.Node(), again.Cluster(), again.Disk())
			}
		}
	})
}

// crashingFounder runs one founder through seeded kills, power losses and disk losses.
type crashingFounder struct {
	net   *testNetwork
	self  string
	fs    *memfs.FS
	known *clusterLog
}

// clusterLog records, in order, which founder learned which cluster ID.
type clusterLog struct {
	mu      sync.Mutex
	entries []observation
}

type observation struct {
	self    string
	cluster [16]byte
}

func (k *clusterLog) add(self string, cluster [16]byte) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.entries = append(k.entries, observation{self, cluster})
}

// sawSecondCluster reports whether two clusters existed. An ID that only the first founder knew
// before its disk was emptied does not count.
func (k *clusterLog) sawSecondCluster(mayEmpty bool) bool {
	for at, one := range k.entries {
		for _, later := range k.entries[at:] {
			if later.cluster != one.cluster && (one.self != three[0] || !mayEmpty) {
				return true
			}
		}
	}
	return false
}

func (l *crashingFounder) run(ctx context.Context, crashes int, mayEmpty bool) (*Identity, error) {
	delay.Sleep(ctx, l.net.rng.pause(10*time.Millisecond, "start of "+l.self))
	if err := context.Cause(ctx); err != nil {
		return nil, err
	}
	for n := 0; ; n++ {
		running, kill := context.WithCancel(ctx)
		fs, restart := vfs.FS(l.fs), n < crashes
		if restart {
			// The process is killed at a random operation or time.
			fs = errfs.Wrap(l.fs, errfs.OnIndex(l.net.rng.below(20, "write of "+l.self), errfs.Fail(errors.New("killed"))))
			time.AfterFunc(l.net.rng.pause(time.Second, "life of "+l.self), kill)
		}
		i, err := l.net.start(fs, l.self)
		if err == nil {
			err = i.Bootstrap(running, l.net.send)
		}
		kill()
		if i != nil && i.Bootstrapped() {
			l.known.add(l.self, i.Cluster())
		}
		if errors.Is(err, ErrEmptied) || err == nil && !restart || ctx.Err() != nil {
			return i, err
		}
		l.net.set(l.self, nil)
		delay.Sleep(ctx, l.net.rng.pause(300*time.Millisecond, "death of "+l.self))
		if err := context.Cause(ctx); err != nil {
			return i, err
		}
		l.crash(mayEmpty)
	}
}

func (l *crashingFounder) crash(mayEmpty bool) {
	rng := mathrand.New(mathrand.NewPCG(uint64(l.net.rng.below(1<<30, "crash of "+l.self)), 1))
	switch draw := l.net.rng.below(10, "end of "+l.self); {
	case draw < 4:
		l.fs = l.fs.KillClone()
	case draw == 9 && mayEmpty:
		l.fs = memfs.New()
	default:
		l.fs = l.fs.CrashClone(50, rng)
	}
}

// Despite crashes, at most one cluster is created, and all founders learn it.
func TestBootstrapWithCrashes(t *testing.T) {
	for seed := range uint64(*crashSeeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { bootstrapWithCrashes(t, seed) }) })
	}
}

func bootstrapWithCrashes(t *testing.T, seed uint64) {
	f := newTestNetwork(t, seed)
	f.loss = f.rng.below(40, "loss")
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	var known clusterLog
	var all sync.WaitGroup
	// only one, or every node that knows the cluster might lose it
	mayEmpty, emptied := seed%2 == 1, three[f.rng.below(3, "emptied")]
	for _, self := range three {
		l := &crashingFounder{net: f, self: self, fs: memfs.New(), known: &known}
		crashes := f.rng.below(8, "crashes of "+self)
		all.Go(func() {
			if i, err := l.run(ctx, crashes, mayEmpty && self == emptied); err != nil && !mayEmpty {
				t.Errorf("%s: %v", self, err)
			} else if err == nil && !i.Bootstrapped() {
				t.Errorf("%s does not know the cluster", self)
			}
		})
	}
	all.Wait()
	if known.sawSecondCluster(mayEmpty) || len(known.entries) < 3 && !mayEmpty {
		t.Errorf("clusters = %v, want one that all know\n%s", known.entries, f.log)
	}
}

// mustBootstrap bootstraps a cluster of three.
func mustBootstrap(t *testing.T, f *testNetwork, disks []*memfs.FS) {
	t.Helper()
	var all sync.WaitGroup
	for at, self := range three {
		i := f.mustStart(disks[at], self)
		all.Go(func() {
			if err := i.Bootstrap(t.Context(), f.send); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
}

// Nodes with different founder lists form no cluster, and each logs both lists.
func TestMismatchedFounderListsAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestNetwork(t, 4)
		for _, self := range three[:2] {
			f.mustStart(memfs.New(), self)
		}
		third, err := OpenIdentity(f.config(memfs.New(), three[2], reordered))
		if err != nil {
			t.Fatal(err)
		}
		f.set(three[2], third)
		var all sync.WaitGroup
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for _, i := range f.alive {
			all.Go(func() {
				if err := i.Bootstrap(ctx, f.send); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("node %d: Bootstrap = %v, want a timeout", i.Node(), err)
				}
			})
		}
		all.Wait()
		for _, self := range three {
			logged := false
			for line := range strings.Lines(f.log.String()) {
				logged = logged || strings.Contains(line, "self="+self) &&
					strings.Contains(line, strings.Join(three, ",")) && strings.Contains(line, strings.Join(reordered, ","))
			}
			if !logged {
				t.Errorf("%s did not log both lists:\n%s", self, f.log)
			}
		}
	})
}

// This is the first case in the package comment: a node ignores a response that was in flight while
// it reported being blank to a different first founder.
func TestStaleResponseOfReplacedFirstFounderIsIgnored(t *testing.T) {
	f := newTestNetwork(t, 5)
	first := reached(f.mustStart(memfs.New(), three[0]))
	second := f.mustStart(memfs.New(), three[1])
	f.mustStart(memfs.New(), three[2])
	if err := first.Bootstrap(t.Context(), f.send); err != nil {
		t.Fatal(err)
	}
	emptied := memfs.New()
	stale := true
	send := func(ctx context.Context, address string, request []byte) ([]byte, error) {
		if address != three[0] {
			return nil, errLost
		}
		if !stale {
			return f.send(ctx, address, request)
		}
		stale = false
		resp := first.HandleRequest(request)
		replacement := reached(f.mustStart(emptied, three[0]))
		return resp, replacement.Bootstrap(ctx, f.send)
	}
	if err := second.Bootstrap(t.Context(), send); err != nil {
		t.Fatal(err)
	}
	if second.Cluster() == first.Cluster() {
		t.Error("node adopted the cluster of the replaced first founder")
	}
}

// After a failed write the file's content is unknown, so the node must not report it.
func TestRequestsAreRejectedAfterFailedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestNetwork(t, 9)
		f.mustStart(memfs.New(), three[0])
		second := f.mustStart(memfs.New(), three[1])
		f.mustStart(memfs.New(), three[2])
		second.failed = errLost
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := reached(f.alive[three[0]]).Bootstrap(ctx, f.send); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Bootstrap = %v, want a timeout", err)
		}
	})
}

// Messages that no founder could send are rejected with a reason.
func TestInvalidMessagesAreRejected(t *testing.T) {
	f := newTestNetwork(t, 11)
	first, second := f.mustStart(memfs.New(), three[0]), f.mustStart(memfs.New(), three[1])
	change := func(r identityRecord, how func(*identityRecord)) []byte {
		how(&r)
		return mustMarshal(r)
	}
	long := append(second.read().encodeRequest(versionMax), make([]byte, identityBytesMax)...)
	for _, c := range []struct {
		request []byte
		want    string
	}{
		{long, "request of"},
		{nil, "unexpected end"},
		{[]byte(`{"version":99}`), "by a newer version of oncemq: 99"},
		{[]byte(`{"version":1,"color":1}`), "unknown field"},
		{change(*second.read(), func(r *identityRecord) { r.Node = 4 }), "node 4 of 3 founders"},
		{change(*second.read(), func(r *identityRecord) { r.Version, r.Node = versionMin, 1 }), "two nodes were started as founder 1"},
		{change(*second.read(), func(r *identityRecord) { r.Version, r.Founders = versionMin, three[:2] }), "founder lists differ"},
		{second.read().encodeRequest(versionMin - 1), "upgrade them together"},
	} {
		_, err := second.decodeResponse(first.HandleRequest(c.request), 1)
		if err == nil || !strings.Contains(err.Error(), "request rejected") || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%.100q: err = %v, want %s", c.request, err, c.want)
		}
	}
	disks := []metadata.ID{{1}, {2}, {3}}
	for _, c := range []struct {
		resp []byte
		want string
	}{
		{long, "response of"},
		{[]byte("{"), "malformed response"},
		{change(*second.read(), func(r *identityRecord) { r.Disk = metadata.ID{} }), "invalid response"},
		{change(*second.read(), func(r *identityRecord) { r.Node = 3 }), "identifies as founder 3"},
		{change(*second.read(), func(r *identityRecord) { r.Founders = three[:2] }), "founder lists differ"},
		{change(*second.read(), func(r *identityRecord) { r.Cluster, r.Disks = metadata.ID{1}, disks[:2] }), "2 disks for 3"},
	} {
		if _, err := first.decodeResponse(c.resp, 2); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%.100q: err = %v, want %s", c.resp, err, c.want)
		}
	}
}

// A first founder restored from a copy older than the bootstrap creates no second cluster.
func TestRolledBackFirstFounderIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestNetwork(t, 12)
		disks := []*memfs.FS{memfs.New(), memfs.New(), memfs.New()}
		f.mustStart(disks[0], three[0])
		earlier := disks[0].KillClone()
		mustBootstrap(t, f, disks)
		if err := reached(f.mustStart(earlier, three[0])).Bootstrap(t.Context(), f.send); !errors.Is(err, ErrEmptied) {
			t.Errorf("Bootstrap = %v, want ErrEmptied", err)
		}
	})
}

func TestBootstrapResumesAfterFullDisk(t *testing.T) {
	fs := memfs.New()
	f := newTestNetwork(t, 13)
	setFile(t, fs, "ballast", make([]byte, 4096))
	fs.SetCapacity(4096)
	cfg := f.config(fs, "h:1", []string{"h:1"})
	if _, err := OpenIdentity(cfg); !vfs.IsDiskFull(err) {
		t.Fatalf("OpenIdentity = %v, want a full disk", err)
	}
	fs.SetCapacity(0)
	i, err := OpenIdentity(cfg)
	if err != nil {
		t.Fatal(err)
	}
	fs.SetCapacity(4096)
	if err := i.Bootstrap(t.Context(), f.send); !vfs.IsDiskFull(err) || i.Bootstrapped() {
		t.Fatalf("Bootstrap = %v, want a full disk", err)
	}
	fs.SetCapacity(0)
	if err := i.Bootstrap(t.Context(), f.send); err != nil || !i.Bootstrapped() || len(i.Peers()) > 0 {
		t.Fatal(err)
	}
}

// FuzzMessages checks that invalid requests and responses are rejected without a panic.
func FuzzMessages(f *testing.F) {
	n := newTestNetwork(f, 10)
	first, second := n.mustStart(memfs.New(), three[0]), n.mustStart(memfs.New(), three[1])
	request := second.read().encodeRequest(versionMax)
	f.Add(request)
	f.Add(first.HandleRequest(request))
	f.Add([]byte(`{"version":1,"refused":"no"}`))
	f.Add([]byte(`{"version":2}`))
	f.Add(binary.BigEndian.AppendUint64(nil, 1))
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := decodeRequest(b); err == nil && (r.check() != nil || len(b) > identityBytesMax) {
			t.Errorf("accepted %q", b)
		}
		if _, err := first.decodeResponse(first.HandleRequest(b), 1); err != nil && !strings.Contains(err.Error(), "request rejected") {
			t.Errorf("cannot decode the node's own response: %v", err)
		}
		if r, err := first.decodeResponse(b, 2); err == nil && (r.Node != 2 || r.check() != nil) {
			t.Errorf("accepted %+v", r)
		}
	})
}
