package bootstrap

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// The data directory of a cluster opens only with its original founder list and position.
func TestDirectoryMustMatchFounders(t *testing.T) {
	alone := memfs.New()
	if err := alone.MkdirAll("var/data"); err != nil {
		t.Fatal(err)
	}
	setFile(t, alone, "var/data/"+statePrefix+"0000000000000001", nil)
	member := memfs.New()
	f := newTestNetwork(t, 6)
	second := f.mustStart(member, three[1])
	joined := *second.read() // before it has a state file
	joined.Cluster, joined.Disks = metadata.ID{1}, []metadata.ID{{1}, joined.Disk, {3}}
	setIdentityFile(t, member, encodeIdentity(&joined))
	for _, c := range []struct {
		name, self string
		fs         vfs.FS
		list       []string
		want       string
	}{
		{"standalone directory", three[0], alone, three, "is the data directory of a single-node cluster"},
		{"another node's directory", three[2], member, three, "belongs to founder 2"},
		{"different list", three[1], member, three[:2], "belongs to founder 2"},
		{"not in the list", "h4:9192", memfs.New(), three, "h4:9192 is not in"},
		{"no list", three[0], memfs.New(), nil, "--peer-listen needs --founders or --join"},
		{"founder as a single node", "", member, nil, "must be started with that list"},
		{"twice in the list", three[0], memfs.New(), []string{three[0], three[0]}, "twice"},
		{"no port", "h1", memfs.New(), []string{"h1"}, "missing port"},
		{"port 0", "h1:0", memfs.New(), []string{"h1:0"}, "port"},
		{"no host", ":1", memfs.New(), []string{":1"}, "host name of 0 bytes"},
		{"too many", "h:1", memfs.New(), many(FoundersMax + 1), "16 founders"},
	} {
		_, err := OpenIdentity(f.config(c.fs, c.self, c.list))
		if !errors.Is(err, ErrFounders) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: err = %v, want %s", c.name, err, c.want)
		}
	}
	if _, err := OpenIdentity(f.config(memfs.New(), "h:1", many(FoundersMax))); err != nil {
		t.Error(err)
	}
	for _, fs := range []vfs.FS{alone, memfs.New()} {
		if _, err := OpenIdentity(f.config(fs, "", nil)); err != nil {
			t.Errorf("single node: %v", err)
		}
	}
}

func many(n int) []string {
	var list []string
	for i := range n {
		list = append(list, fmt.Sprintf("h:%d", i+1))
	}
	return list
}

func identityFile(t testing.TB, fs vfs.FS) []byte {
	t.Helper()
	return vfstest.Read(t, fs, "var/data/identity")
}

func setIdentityFile(t testing.TB, fs vfs.FS, b []byte) {
	t.Helper()
	setFile(t, fs, "var/data/identity", b)
}

func setFile(t testing.TB, fs vfs.FS, name string, b []byte) {
	t.Helper()
	if err := vfs.ReplaceFile(fs, name, b); err != nil {
		t.Fatal(err)
	}
}

// Every flipped byte, truncation, invalid record and foreign version is detected.
func TestCorruptIdentityIsDetected(t *testing.T) {
	fs := memfs.New()
	f := newTestNetwork(t, 7)
	f.mustStart(fs, three[0])
	whole := identityFile(t, fs)
	for at := range whole {
		for _, b := range [][]byte{whole[:at], append(append([]byte(nil), whole[:at]...), append([]byte{whole[at] ^ 1}, whole[at+1:]...)...)} {
			setIdentityFile(t, fs, b)
			if _, err := f.start(fs, three[0]); !errors.Is(err, ErrCorrupt) {
				t.Fatalf("%q: %v", b, err)
			}
		}
	}
	record, err := decodeIdentity("identity", whole)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		change func(r *identityRecord)
		want   error
	}{
		{func(r *identityRecord) { r.Version = versionMax + 1 }, ErrNewerFormat},
		{func(r *identityRecord) { r.Admitted = 2 }, ErrCorrupt},
		{func(r *identityRecord) { r.Version = 0 }, ErrCorrupt},
		{func(r *identityRecord) { r.Node = 4 }, ErrCorrupt},
		{func(r *identityRecord) { r.Disk = metadata.ID{} }, ErrCorrupt},
		{func(r *identityRecord) { r.Started = true }, ErrCorrupt},
		{func(r *identityRecord) { r.Cluster = metadata.ID{1} }, ErrCorrupt},
		{func(r *identityRecord) { r.Cluster, r.Disks = metadata.ID{1}, []metadata.ID{{1}, {2}, {3}} }, ErrCorrupt},
	} {
		changed := *record
		c.change(&changed)
		setIdentityFile(t, fs, encodeIdentity(&changed))
		if _, err := f.start(fs, three[0]); !errors.Is(err, c.want) {
			t.Errorf("%+v: err = %v, want %v", changed, err, c.want)
		}
	}
}

// A founder that has lost its state file or its cluster ID does not start.
func TestLostStateIsCorruption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := memfs.New()
		f := newTestNetwork(t, 8)
		i := reached(f.mustStart(fs, three[0]))
		blank := identityFile(t, fs)
		f.mustStart(memfs.New(), three[1])
		f.mustStart(memfs.New(), three[2])
		if err := i.Bootstrap(t.Context(), f.send); err != nil {
			t.Fatal(err)
		}
		f.mustStart(fs, three[0]) // the state file was never created
		for range 2 {
			if err := i.MarkStarted(); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := f.start(fs, three[0]); !errors.Is(err, ErrCorrupt) {
			t.Errorf("without a state file: %v, want ErrCorrupt", err)
		}
		state, err := fs.Create("var/data/state-0000000000000001")
		if err != nil {
			t.Fatal(err)
		}
		if err := state.Close(); err != nil {
			t.Fatal(err)
		}
		f.mustStart(fs, three[0])
		setIdentityFile(t, fs, blank)
		if _, err := f.start(fs, three[0]); !errors.Is(err, ErrCorrupt) {
			t.Errorf("without the cluster ID: %v, want ErrCorrupt", err)
		}
	})
}

// A node reads its identity to respond to peers and clients, so a slow write must not hold up a
// read. A change must not show before it is durable either.
func TestIdentityIsReadableDuringEachWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var duringSync func()
		disk := errfs.Wrap(memfs.New(), errfs.On(errfs.OpSyncDir, vfstest.Hook(func(errfs.Op) {
			if duringSync != nil {
				duringSync()
			}
		})))
		if err := disk.MkdirAll("var/data"); err != nil {
			t.Fatal(err)
		}

		f := newTestNetwork(t, 9)
		cfg := f.config(disk, "", nil)
		cfg.OldestVersion = true
		i, err := OpenIdentity(cfg)
		if err != nil {
			t.Fatal(err)
		}

		for _, write := range []func() error{
			func() error { return i.Bootstrap(t.Context(), f.send) },
			i.MarkStarted,
			i.MarkGrown,
			func() error { return i.Finalize(metadata.VersionMax, i.Cluster(), cfg.Random) },
			func() error { return i.Fork("staging") },
		} {
			before := i.read()
			duringSync = func() {
				if got := i.read(); got != before {
					t.Errorf("during the write: identity = %+v, want %+v", got, before)
				}
			}
			if err := write(); err != nil || i.read() == before {
				t.Errorf("write = %v, want a change of %+v", err, before)
			}
		}
	})
}
