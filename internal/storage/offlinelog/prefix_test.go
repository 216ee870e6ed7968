package offlinelog

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// compactedOffsets are the records of newCompactedGroup.
var compactedOffsets = []batch.Offset{2, 4, 5, 7, 10, 12, 13, 14, 15, 16, 17, 18, 19, 20}

// newCompactedGroup returns a closed group with log start 2, clean point 14, the prefix files 1-5,
// 7-10 and 12-13, and segments that start at offsets 12, 15 and 18.
func newCompactedGroup(t *testing.T) *closedGroup {
	t.Helper()
	p, _ := newTrimmed(t, 7, 2)
	cfg := p.on(t, p.disk, boot1)
	l, _, err := raftlog.OpenGroup(cfg)
	must(t, err)
	p.publish(t, l.Prefix(), 14, []batch.Offset{1, 2, 4, 5}, []batch.Offset{7, 10}, []batch.Offset{12, 13})
	must(t, errors.Join(l.DropBefore(p.firsts[4]), l.Close(), cfg.State.Close()))
	p.disk = p.disk.CrashClone(100, p.crashRNG)
	p.names = slices.Sorted(maps.Keys(vfstest.ReadDir(t, p.disk, cfg.Dir)))
	return p
}

// publish adds prefix files with batches of one record at the given offsets.
func (p *closedGroup) publish(t *testing.T, store *prefix.Store, cleanPoint batch.Offset, files ...[]batch.Offset) {
	t.Helper()
	pass := store.BeginPass()
	defer pass.Close()
	change := prefix.Change{Start: 2, CleanPoint: cleanPoint}
	for _, offsets := range files {
		w := pass.NewWriter()
		for _, offset := range offsets {
			must(t, w.Append(replicatest.Stored(offset, p.term, "a record")))
		}
		f, err := w.Finish()
		must(t, err)
		change.Add = append(change.Add, f)
	}
	must(t, pass.Publish(change))
}

// prefixFile returns the name of the prefix file that starts at an offset.
func (p *closedGroup) prefixFile(first batch.Offset) string {
	return p.names[slices.IndexFunc(p.names, func(name string) bool { return strings.HasPrefix(name, fmt.Sprintf("%020d-", first)) })]
}

// servedOffsets opens a group and returns its log start and the offsets of its records.
func servedOffsets(t *testing.T, cfg raftlog.Config, what string) (start batch.Offset, offsets []batch.Offset) {
	t.Helper()
	l, _, err := raftlog.OpenGroup(cfg)
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	defer l.Close()
	m := l.Prefix().Manifest()
	start = max(logStartOf(t, l), m.Start)
	must(t, l.Prefix().EachBatch(start, math.MaxInt64, func(h batch.Header, _ []byte) error {
		offsets = append(offsets, h.BaseOffset)
		return nil
	}))
	endsShort := start < m.CleanPoint && (len(m.Files) == 0 || m.Files[len(m.Files)-1].Next < m.CleanPoint)
	if endsShort || m.CleanPoint > l.Segments().NextOffset() || l.FirstOffset() > start {
		t.Fatalf("%s: prefix %+v does not fit segments %+v and log start %d", what, m, l.Segments().Segments(), start)
	}
	for offset := max(start, m.CleanPoint); offset < l.Segments().NextOffset(); offset++ {
		offsets = append(offsets, offset)
	}
	return start, offsets
}

// checkCompactedLoss checks that a repaired group serves exactly what is outside the announced loss.
func checkCompactedLoss(t *testing.T, cfg raftlog.Config, loss Loss, what string) {
	t.Helper()
	start, got := servedOffsets(t, cfg, what)
	if after := Inspect(cfg); after.Err != nil || after.Salvageable || len(after.Prefix.Findings) > 0 {
		t.Fatalf("%s: Inspect after DiscardCorrupt = %+v, want a healthy group", what, after)
	}
	kept := loss.Kept()
	want := slices.DeleteFunc(slices.Clone(compactedOffsets), func(o batch.Offset) bool {
		return o < kept.First || o >= kept.Next || slices.ContainsFunc(loss.Gaps, func(g OffsetRange) bool { return g.First <= o && o < g.Next })
	})
	got = slices.DeleteFunc(got, func(o batch.Offset) bool { return o < 2 }) // if every record of the log start is lost
	if !slices.Equal(got, want) || start != kept.First {
		t.Fatalf("%s: serves %v from offset %d, want %v after the loss %+v", what, got, start, want, loss)
	}
}

// compactedCase is a corruption of newCompactedGroup, and the loss that it causes.
type compactedCase struct {
	name string
	disk *memfs.FS
	gaps []OffsetRange
	kept OffsetRange
}

func (p *closedGroup) compactedCases(t *testing.T) []compactedCase {
	remove := func(names ...string) *memfs.FS {
		disk := p.disk.KillClone()
		for _, name := range names {
			must(t, disk.Remove(filepath.Join(p.cfg.Dir, name)))
		}
		return disk.CrashClone(100, p.crashRNG)
	}
	flip := func(name string, at int) *memfs.FS {
		return p.change(t, name, func(b []byte) []byte { b[(at+len(b))%len(b)] ^= 1; return b })
	}
	segment := func(n int) string { return filepath.Base(p.path(p.firsts[n], ".log")) }
	all := OffsetRange{2, 21}
	return []compactedCase{
		{"bad block", flip(p.prefixFile(1), 100), []OffsetRange{{2, 6}}, all},
		{"missing file", remove(p.prefixFile(7)), []OffsetRange{{7, 11}}, all},
		{"missing manifest", remove(prefix.ManifestName), nil, all},
		{"corrupt entry below the clean point", flip(segment(4), seglog.HeaderBytes+65), nil, all},
		{"corrupt entry above the clean point", flip(segment(4), -3), []OffsetRange{{14, 15}}, all},
		{"missing segments and file", remove(segment(4), segment(5), p.prefixFile(12)), []OffsetRange{{12, 18}}, all},
		{"all files missing", remove(p.prefixFile(1), p.prefixFile(7), p.prefixFile(12)), nil, OffsetRange{14, 21}},
		{"corrupt tail", flip(segment(6), seglog.HeaderBytes+65), nil, OffsetRange{2, 18}},
		{"no log after the clean point", p.withoutLogAfter(t, 4), nil, OffsetRange{2, 14}},
	}
}

// withoutLogAfter returns a disk on which segment n has no entry, and nothing follows it.
func (p *closedGroup) withoutLogAfter(t *testing.T, n int) *memfs.FS {
	disk := p.change(t, filepath.Base(p.path(p.firsts[n], ".log")), func(b []byte) []byte { return b[:seglog.HeaderBytes] })
	for _, first := range p.firsts[n+1:] {
		for _, suffix := range []string{".log", ".idx", snapshot.Suffix} {
			must(t, disk.Remove(p.path(first, suffix)))
		}
	}
	return disk.CrashClone(100, p.crashRNG)
}

// atEachCrash returns an injector that calls check with the disks that a crash before each write may
// leave.
func (p *closedGroup) atEachCrash(mem *memfs.FS, check func(*memfs.FS, [16]byte, errfs.Op)) errfs.Injector {
	return vfstest.Hook(func(op errfs.Op) {
		if !slices.Contains([]errfs.Kind{errfs.OpRead, errfs.OpList, errfs.OpSize, errfs.OpOpen, errfs.OpClose}, op.Kind) {
			check(mem.CrashClone(50*p.crashRNG.IntN(2), p.crashRNG), boot2, op)
			check(mem.KillClone(), boot1, op)
		}
	})
}

// A repair of the prefix alone keeps the producer state, which raised watermarks would weaken.
func TestDiscardInPrefixOnlyAppendsTheLostRange(t *testing.T) {
	p := newCompactedGroup(t)
	disk := p.compactedCases(t)[0].disk
	before := vfstest.ReadDir(t, disk, p.cfg.Dir)
	must(t, discardAsPlanned(p.on(t, disk, boot1)))
	after := vfstest.ReadDir(t, disk, p.cfg.Dir)
	for name, content := range before {
		if name == p.prefixFile(1) {
			name += vfs.QuarantineSuffix
		}
		if name != prefix.ManifestName && filepath.Ext(name) != ".idx" && !strings.HasPrefix(after[name], content) {
			t.Errorf("%s has changed", name)
		}
	}

	l, _, err := raftlog.OpenGroup(p.on(t, disk, boot1))
	must(t, err)
	defer l.Close()
	if last := l.Segments().LastIndex(); last != p.last()+1 || lastBeforeLostRange(l) != p.last() {
		t.Errorf("the log ends at %d, want only the lost range after %d", last, p.last())
	}
}

func TestDiscardRepairsRandomCorruptionOfCompactedGroup(t *testing.T) {
	p, repaired := newCompactedGroup(t), 0
	for seed := range uint64(2 * *mangleSeeds) {
		disk := p.disk.KillClone()
		what := fmt.Sprintf("seed %d:%s", seed, mangle(t, disk, p.cfg.Dir, rand.New(rand.NewPCG(seed, 78))))
		i := p.inspect(t, disk, boot1)
		l, _, err := raftlog.OpenGroup(p.on(t, disk.KillClone(), boot1))
		if (err == nil) != (i.Err == nil) {
			t.Fatalf("%s: Inspect error = %v, OpenGroup error = %v", what, i.Err, err)
		} else if err == nil {
			must(t, l.Close())
		}
		// Without the manifest, nothing shows that a file is missing.
		undetectable := i.Prefix.ManifestLost && slices.ContainsFunc(strings.Split(what, " removed ")[1:], func(s string) bool {
			return strings.HasSuffix(strings.Fields(s)[0], ".prefix")
		})
		if undetectable || i.Err == nil && len(i.Log.Findings)+len(i.Prefix.Findings) == 0 {
			continue
		}
		cfg := p.on(t, disk, boot1)
		if err := discardAsPlanned(cfg); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		checkCompactedLoss(t, cfg, i.Loss, what)
		repaired++
	}
	if repaired < *mangleSeeds {
		t.Errorf("only %d groups were repaired", repaired)
	}
}

// A reader that steps over errors gets every record that accept-loss would keep, and an error for
// every gap.
func TestReadOnlyLogServesThePrefix(t *testing.T) {
	p := newCompactedGroup(t)
	for _, c := range p.compactedCases(t) {
		l, err := OpenReadOnly(p.on(t, c.disk, boot1))
		must(t, err)
		if l.LogStart != 2 || l.End < c.kept.Next {
			t.Fatalf("%s: offsets %d to %d, want %v", c.name, l.LogStart, l.End, c.kept)
		}
		for _, offset := range compactedOffsets {
			read, err := l.Read(nil, offset, 1, true)
			h, _ := batch.ParseHeader(read)
			_, corrupt := errors.AsType[*seglog.CorruptionError](err)
			lost := offset < c.kept.First || offset >= c.kept.Next || slices.ContainsFunc(c.gaps, func(g OffsetRange) bool { return g.First <= offset && offset < g.Next })
			if served := err == nil && h.BaseOffset == offset; !served && (!lost || !corrupt) {
				t.Errorf("%s: read at %d = offset %d, %v", c.name, offset, h.BaseOffset, err)
			}
		}
	}
}

// withPrefixAhead returns a group whose log ends at offset 21 and whose prefix ends at 30, as after an
// install.
func withPrefixAhead(t *testing.T) *closedGroup {
	p := newCompactedGroup(t)
	cfg := p.on(t, p.disk, boot1)
	l, _, err := raftlog.OpenGroup(cfg)
	must(t, err)
	p.publish(t, l.Prefix(), 30, []batch.Offset{16, 20, 21, 25}, []batch.Offset{29})
	must(t, errors.Join(l.Close(), cfg.State.Close()))
	p.names = slices.Sorted(maps.Keys(vfstest.ReadDir(t, p.disk, cfg.Dir)))
	return p
}

func TestForceCutsThePrefixInsideItsIntent(t *testing.T) {
	p := withPrefixAhead(t)
	check := func(disk *memfs.FS, boot [16]byte, op errfs.Op) {
		l, _, err := raftlog.OpenGroup(p.on(t, disk, boot))
		must(t, err)
		defer l.Close()
		m, want := l.Prefix().Manifest(), []batch.Offset{30, 30}
		if termOf(l) > raftlog.ForcedTermJump {
			want = []batch.Offset{12, 12}
		}
		if got := []batch.Offset{m.CleanPoint, m.Files[len(m.Files)-1].Next}; !slices.Equal(got, want) || l.Prefix().Verify(nil) != nil {
			t.Fatalf("before %v: in term %d the clean point and the end of the files are %v, want %v", op, termOf(l), got, want)
		}
	}
	must(t, raftlog.ForceSoleVoter(p.on(t, errfs.Wrap(p.disk, p.atEachCrash(p.disk, check)), boot1), 0))
	_, got := servedOffsets(t, p.on(t, p.disk.CrashClone(0, nil), boot2), "forced")
	if want := compactedOffsets; !slices.Equal(got, want) {
		t.Fatalf("offsets = %v, want %v", got, want)
	}
}

// An intent that cannot be completed would keep the replica from ever opening.
func TestForceRejectsACorruptPrefixBeforeItsIntent(t *testing.T) {
	p := withPrefixAhead(t)
	cfg := p.on(t, p.change(t, p.prefixFile(7), func(b []byte) []byte { b[100] ^= 1; return b }), boot1)
	_, corrupt := errors.AsType[*seglog.CorruptionError](raftlog.ForceSoleVoter(cfg, 0))
	if pending := Inspect(cfg).PendingIntent; !corrupt || pending != "" {
		t.Fatalf("corruption reported: %t; pending intent: %q", corrupt, pending)
	}
}

func TestRaiseWatermarksCutsThePrefix(t *testing.T) {
	p := withPrefixAhead(t)
	cfg := p.on(t, p.disk, boot1)
	must(t, RaiseWatermarks(cfg))
	if _, got := servedOffsets(t, cfg, "raised"); slices.Max(got) != 20 {
		t.Fatalf("offsets = %v, want none beyond the log", got)
	}
}

func TestPrefixLeavesWithItsReplica(t *testing.T) {
	p := newCompactedGroup(t)
	for _, aside := range []bool{false, true} {
		disk := p.disk.KillClone()
		cfg := p.on(t, disk, boot1)
		if aside {
			before := vfstest.ReadDir(t, disk, cfg.Dir)
			must(t, raftlog.SetAside(cfg, cfg.Dir+".aside"))
			if !maps.Equal(vfstest.ReadDir(t, disk, cfg.Dir+".aside"), before) {
				t.Fatal("not all files were set aside")
			}
		} else {
			must(t, raftlog.DeleteGroups(t.Context(), []raftlog.Config{cfg})[0])
		}
		cfg.Identity.Replica++
		must(t, raftlog.CreateGroup(cfg, p.snap(1)))
		cfg = raftlog.Config{FS: disk.CrashClone(0, nil), Dir: cfg.Dir, Identity: cfg.Identity}
		cfg.State, _ = openState(t, cfg.FS, boot2)
		if _, got := servedOffsets(t, cfg, "next replica"); len(got) > 0 || Inspect(cfg).Prefix.Generation != 0 {
			t.Fatalf("set aside %t: the next replica has offsets %v or a manifest", aside, got)
		}
	}
}

// All records of a compacted partition may be in its prefix, and its segment empty.
func TestCreateKeepsAPrefixWithoutReplicaRecord(t *testing.T) {
	p, disk := newCompactedGroup(t), vfstest.NewDisk(t, stateDir)
	must(t, disk.MkdirAll(p.cfg.Dir))
	name := p.prefixFile(1)
	vfstest.Write(t, disk, filepath.Join(p.cfg.Dir, name), []byte(vfstest.ReadDir(t, p.disk, p.cfg.Dir)[name]))
	err := raftlog.CreateGroup(logConfig(disk, createState(t, disk)), p.snap(1))
	if _, kept := vfstest.ReadDir(t, disk, p.cfg.Dir)[name]; !kept || !raftlog.IsCorruption(err) {
		t.Fatalf("CreateGroup = %v, file kept: %t; want corruption", err, kept)
	}
}
