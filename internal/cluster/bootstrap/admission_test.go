package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// withOlderRelease returns a RequestFunc with which one node rejects requests above a version.
func (f *testNetwork) withOlderRelease(older string, version int) RequestFunc {
	return func(ctx context.Context, address string, request []byte) ([]byte, error) {
		if req, err := decodeRequest(request); err == nil && address == older && req.Version > version {
			return fmt.Appendf(nil, `{"version":1,"refused":"question: it is of a newer version of oncemq: %d"}`, req.Version), nil
		}
		return f.send(ctx, address, request)
	}
}

func TestOlderReleaseAmongFoundersKeepsItsVersion(t *testing.T) {
	for old := versionMin; old < versionMax; old++ {
		synctest.Test(t, func(t *testing.T) {
			f := newTestNetwork(t, 32)
			first := reached(f.mustStart(memfs.New(), three[0]))
			f.mustStart(memfs.New(), three[1])
			f.mustStart(memfs.New(), three[2])

			err := first.Bootstrap(t.Context(), f.withOlderRelease(three[2], old))
			if err != nil || int(first.Version()) != old {
				t.Errorf("Bootstrap = %v at version %d, want version %d", err, first.Version(), old)
			}
		})
	}
}

// A founder that does not support versionMin neither helps to create a cluster nor admits a node.
func TestTooOldFounderIsWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestNetwork(t, 30)
		send := f.withOlderRelease(three[2], versionMin-1)
		first := reached(f.mustStart(memfs.New(), three[0]))
		f.mustStart(memfs.New(), three[1])
		f.mustStart(memfs.New(), three[2])
		cfg := f.config(memfs.New(), "h4:9192", nil)
		cfg.Join = three[2:]
		joiner, err := OpenIdentity(cfg)
		if err != nil {
			t.Fatal(err)
		}

		for _, i := range []*Identity{first, joiner} {
			var waiting string
			i.cfg.OnWaiting = func(reason string) { waiting = reason }
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			err := i.Bootstrap(ctx, send)
			if cancel(); err == nil || !strings.Contains(waiting, "upgrade them together") {
				t.Errorf("Bootstrap = %v while %q, want it to wait for an upgrade", err, waiting)
			}
		}
	})
}

// An invalid application is rejected before a member decides on it.
func TestInvalidApplicationIsRejected(t *testing.T) {
	f := newTestNetwork(t, 32)
	cfg := f.config(memfs.New(), "h:1", []string{"h:1"})
	cfg.Admit = func(Application) (Admission, error) { return Admission{}, errors.New("not\nnow") }
	member, err := OpenIdentity(cfg)
	if err == nil {
		err = member.Bootstrap(t.Context(), f.send)
	}
	if err != nil {
		t.Fatal(err)
	}
	for want, change := range map[string]func(*Application){
		"not\uFFFDnow":        func(*Application) {},
		"member of cluster":   func(a *Application) { a.Cluster[0]++ },
		"invalid node 0":      func(a *Application) { a.Disk = metadata.ID{} },
		"node 2147483648":     func(a *Application) { a.Node = 1 << 31 },
		`peer address "h2:0"`: func(a *Application) { a.Address = "h2:0" },
	} {
		a := Application{Cluster: member.Cluster(), Disk: metadata.ID{1}, Address: "h2:1"}
		change(&a)
		_, err := parseResponse(member.HandleRequest(mustMarshal(request{identityRecord{Version: version2, Disk: metadata.ID{1}}, &a})))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: err = %v, want %q", a, err, want)
		}
	}
}
