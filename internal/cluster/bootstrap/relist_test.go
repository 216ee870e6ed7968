package bootstrap

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

var (
	mistyped  = []string{"h1:9192", "h2:9192", "h3:9129"}
	reordered = []string{"h2:9192", "h1:9192", "h3:9192"}
)

func (f *testNetwork) mustStartWith(fs vfs.FS, self string, list []string) *Identity {
	f.t.Helper()
	i, err := OpenIdentity(f.config(fs, self, list))
	if err != nil {
		f.t.Fatal(err)
	}
	f.set(self, i)
	return i
}

// Founders that waited with a wrong list, or as the wrong entry of it, form the cluster once they
// are restarted with the right one.
func TestCorrectedFounderListFormsCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestNetwork(t, 20)
		disks := []*memfs.FS{memfs.New(), memfs.New(), memfs.New()}
		f.mustStartWith(disks[2], three[1], three)
		f.mustStartWith(disks[1], three[1], mistyped)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := reached(f.mustStartWith(disks[0], three[0], mistyped)).Bootstrap(ctx, f.send); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("Bootstrap with the mistyped list = %v, want a timeout", err)
		}
		mustBootstrap(t, f, disks)
		cluster := f.alive[three[0]].Cluster()
		for at, self := range three {
			if i := f.mustStart(disks[at].CrashClone(0, nil), self); !i.Bootstrapped() || i.Cluster() != cluster {
				t.Errorf("%s after a power loss: cluster = %x, want %x", self, i.Cluster(), cluster)
			}
		}
	})
}

// The cluster counts on a founder that has reported its disk and has not learned the result. A
// start with a mistyped list leaves that disk ID intact, so that the founder can still join.
func TestMistypedListKeepsReportedIdentity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestNetwork(t, 21)
		disk := memfs.New()
		first, third := f.mustStart(memfs.New(), three[0]), f.mustStart(memfs.New(), three[2])
		f.mustStart(disk, three[1])
		if err := errors.Join(reached(first).Bootstrap(t.Context(), f.send), third.Bootstrap(t.Context(), f.send)); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := f.mustStartWith(disk, three[1], mistyped).Bootstrap(ctx, f.send); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("Bootstrap with the mistyped list = %v, want a timeout", err)
		}
		second := f.mustStart(disk, three[1])
		if err := second.Bootstrap(t.Context(), f.send); err != nil || second.Cluster() != first.Cluster() {
			t.Errorf("Bootstrap = %v, cluster = %x, want %x", err, second.Cluster(), first.Cluster())
		}
	})
}

// A founder that has reported itself under a second list no longer has the disk ID that the cluster
// of the first list knows.
func TestFounderCannotReturnToEarlierList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestNetwork(t, 22)
		disk := memfs.New()
		f.mustStart(disk, three[1])
		f.mustStart(memfs.New(), three[2])
		if err := reached(f.mustStart(memfs.New(), three[0])).Bootstrap(t.Context(), f.send); err != nil {
			t.Fatal(err)
		}
		other := []string{"h4:9192", three[1]}
		f.mustStartWith(disk, other[1], other)
		if err := reached(f.mustStartWith(memfs.New(), other[0], other)).Bootstrap(t.Context(), f.send); err != nil {
			t.Fatal(err)
		}
		if err := f.mustStart(disk.CrashClone(0, nil), three[1]).Bootstrap(t.Context(), f.send); !errors.Is(err, ErrEmptied) {
			t.Errorf("Bootstrap with the earlier list = %v, want ErrEmptied", err)
		}
	})
}

// Whichever file operation fails, a founder reports its new identity only once that is durable.
func TestNewIdentityIsDurableBeforeItIsReported(t *testing.T) {
	f := newTestNetwork(t, 23)
	first := f.mustStart(memfs.New(), three[0])
	before := memfs.New()
	f.mustStartWith(before, three[1], mistyped)
	rejections := 0
	for failing := range 40 {
		disk := before.KillClone()
		second, err := f.start(errfs.Wrap(disk, errfs.OnIndex(failing, errfs.Fail(errLost))), three[1])
		if err != nil {
			continue
		}
		resp, err := first.decodeResponse(second.HandleRequest(first.read().encodeRequest(versionMax)), 2)
		if err != nil {
			rejections++
			if resp, err = first.decodeResponse(second.HandleRequest(first.read().encodeRequest(versionMax)), 2); err != nil {
				t.Fatalf("operation %d failed once: second request: %v", failing, err)
			}
		}
		resp.Version = version1 // a blank founder reports the version that it supports, but stores this one
		if got := identityFile(t, disk.CrashClone(0, nil)); !bytes.Equal(got, encodeIdentity(resp)) {
			t.Errorf("operation %d failed once: after a power loss the file has %s, want %s", failing, got, encodeIdentity(resp))
		}
	}
	if rejections == 0 {
		t.Error("no failure hit the write of the identity")
	}
}

// Founders crash and restart with random lists. At most one cluster is created, and no founder that
// knows it takes another identity.
func TestChangingListsWithCrashes(t *testing.T) {
	seeds, changed := *crashSeeds/2, 0
	for seed := range uint64(seeds) {
		synctest.Test(t, func(t *testing.T) {
			f := newTestNetwork(t, seed)
			f.loss = f.rng.below(20, "loss")
			var known clusterLog
			var all sync.WaitGroup
			for _, self := range three {
				all.Go(func() { (&crashingFounder{net: f, self: self, fs: memfs.New(), known: &known}).runWithRandomLists(t) })
			}
			all.Wait()
			if known.sawSecondCluster(false) || len(known.entries) == 0 {
				t.Errorf("seed %d: clusters = %v, want one\n%s", seed, known.entries, f.log)
			}
			changed += strings.Count(f.log.String(), "founder list changed")
		})
	}
	if changed < seeds {
		t.Errorf("%d list changes in %d seeds, want more", changed, seeds)
	}
}

func (l *crashingFounder) runWithRandomLists(t *testing.T) {
	const crashes = 12
	var member *identityRecord // the identity with which this founder knows a cluster
	for n := range crashes + 1 {
		what := fmt.Sprint(l.self, " run ", n)
		list, fs, life := three, vfs.FS(l.fs), 20*time.Second
		if n < crashes {
			list = [][]string{three, reordered}[l.net.rng.below(2, "list of "+what)]
			fs = errfs.Wrap(l.fs, errfs.OnIndex(l.net.rng.below(60, "write of "+what), errfs.Fail(errors.New("killed"))))
			life = l.net.rng.pause(500*time.Millisecond, "life of "+what)
		}
		running, kill := context.WithTimeout(t.Context(), life)
		i, err := OpenIdentity(l.net.config(fs, l.self, list))
		if err == nil {
			l.net.set(l.self, i)
			_ = i.Bootstrap(running, l.net.send) // it may time out, fail to write or be rejected
			<-running.Done()
			l.net.set(l.self, nil)
			record := *i.read()
			if member != nil && !bytes.Equal(encodeIdentity(member), encodeIdentity(&record)) {
				t.Errorf("%s: identity = %+v, want %+v", what, record, *member)
			}
			if record.bootstrapped() {
				member = &record
				l.known.add(l.self, record.Cluster)
			}
		} else if errors.Is(err, ErrFounders) {
			if stored, _ := readIdentity(l.fs, "var/data"); !stored.bootstrapped() || slices.Equal(stored.Founders, list) {
				t.Errorf("%s: %v, although the file has %+v", what, err, stored)
			}
		}
		kill()
		l.crash(false)
	}
}

// No peer can learn of a cluster from a first founder whose own entry is mistyped, although it
// reaches them all. It creates none, so the list can still be corrected.
func TestMistypedFirstFounderCreatesNoCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestNetwork(t, 24)
		disks := []*memfs.FS{memfs.New(), memfs.New(), memfs.New()}
		list := []string{"h1:9129", three[1], three[2]}
		var nodes []*Identity
		for at, self := range list {
			nodes = append(nodes, f.mustStartWith(disks[at], self, list))
		}
		f.set(list[0], nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var all sync.WaitGroup
		for _, i := range nodes {
			all.Go(func() {
				if err := i.Bootstrap(ctx, f.send); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("node %d: Bootstrap = %v, want a timeout", i.Node(), err)
				}
			})
		}
		all.Wait()
		if want := "founder 1 (h1:9129): no other founder has reached this node"; !strings.Contains(f.log.String(), want) {
			t.Errorf("log:\n%swant %q", f.log, want)
		}
		mustBootstrap(t, f, disks)
	})
}
