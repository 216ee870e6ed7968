package snapshot

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/crashtest"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

func testSnapshots() []Snapshot {
	return []Snapshot{
		{
			Cluster: [16]byte{0xc1, 15: 0xc2}, Group: 3, Index: 1, Term: 1,
			Members: Members{Voters: []uint64{1<<32 | 1}},
			Body:    []byte("body"),
		},
		{
			Group: 1 << 40, Index: 1 << 50, Term: 77, LogStart: 5, NextOffset: 1 << 60,
			Members: Members{
				Voters: []uint64{1, 2, 3}, Learners: []uint64{9}, Outgoing: []uint64{4, 5}, LearnersNext: []uint64{6},
				AutoLeave: true,
			},
			Body: []byte{},
		},
		{Index: 1, Term: 1, Members: Members{Voters: []uint64{7}}, Body: []byte("{}")},
		compactedSnapshot(),
	}
}

// These bytes pin the on-disk format: change them only together with the format number.
func TestSnapshotGoldenBytes(t *testing.T) {
	want := "4f4d514241534531" + "00000050" + "0c2b3b01" + "0001" + "01" + "00" +
		"c10000000000000000000000000000c2" + "0000000000000003" + "0000000000000001" + "00000001" +
		"0001" + "0000000100000001" + "0000" + "0000" + "0000" +
		"0000000000000000" + "0000000000000000" + "626f6479"
	if got := hex.EncodeToString(testSnapshots()[0].AppendTo(nil)); got != want {
		t.Fatalf("got\n%s, want\n%s", got, want)
	}
}

func TestSnapshotRoundTrip(t *testing.T) {
	mem := vfstest.NewDisk(t, testDir)
	var want []raftid.Index
	for _, snap := range testSnapshots() {
		prefix := []byte("before")
		b := snap.AppendTo(slices.Clone(prefix))
		if !bytes.HasPrefix(b, prefix) {
			t.Fatal("AppendTo dropped the prefix")
		}
		got, err := Decode("x", b[len(prefix):], testSchema)
		must(t, err)
		if !reflect.DeepEqual(got, snap) {
			t.Fatalf("Decode = %+v, want %+v", got, snap)
		}
		must(t, Write(mem, testDir, snap))
		got, err = Read(mem, Path(testDir, snap.Index), testSchema)
		must(t, err)
		if !reflect.DeepEqual(got, snap) {
			t.Fatalf("Read = %+v, want %+v", got, snap)
		}
		if !slices.Contains(want, snap.Index) {
			want = append(want, snap.Index)
		}
	}
	for _, name := range []string{"00000000000000000002.log", "2.base", "00000000000000000001.base", "00000000000000000009.base.tmp"} {
		f, err := mem.Create(testDir + "/" + name)
		must(t, err)
		must(t, f.Close())
	}
	indexes, err := List(mem, testDir)
	must(t, err)
	if !slices.Equal(indexes, want) {
		t.Fatalf("List = %v, want %v", indexes, want)
	}
	if got, want := Path("/g", 1), "/g/00000000000000000002.base"; got != want {
		t.Fatalf("Path = %s, want %s", got, want)
	}
}

func TestMembersConvertToConfState(t *testing.T) {
	m := testSnapshots()[1].Members
	c := m.ConfState()
	got := Members{c.GetVoters(), c.GetLearners(), c.GetVotersOutgoing(), c.GetLearnersNext(), c.GetAutoLeave()}
	if !reflect.DeepEqual(got, m) {
		t.Fatalf("ConfState = %+v, want %+v", got, m)
	}
}

// A wrong length is detected too.
func TestDecodeSnapshotDetectsEveryFlippedByte(t *testing.T) {
	for _, snap := range testSnapshots() {
		b := snap.AppendTo(nil)
		for i := range b {
			for _, mask := range []byte{0x01, 0x80, 0xff} {
				flipped := slices.Clone(b)
				flipped[i] ^= mask
				_, err := Decode("g/1.base", flipped, testSchema)
				if corruption, ok := errors.AsType[*CorruptionError](err); !ok || corruption.Path != "g/1.base" {
					t.Fatalf("byte %d ^ %#x: err = %v, want a *CorruptionError", i, mask, err)
				}
			}
		}
		for n := range b {
			if _, err := Decode("x", b[:n], testSchema); err == nil {
				t.Fatalf("a prefix of %d bytes decoded as a snapshot", n)
			}
		}
		if _, err := Decode("x", append(slices.Clone(b), 0), testSchema); err == nil {
			t.Fatal("a trailing byte was not detected")
		}
	}
}

// Invalid values are rejected despite a valid CRC, and encoding them panics.
func TestInvalidSnapshotWithValidCRCIsRejected(t *testing.T) {
	good := testSnapshots()[1]
	for name, change := range map[string]func(*Snapshot){
		"index 0":          func(b *Snapshot) { b.Index = 0 },
		"last index":       func(b *Snapshot) { b.Index = 1<<64 - 1 },
		"no voter":         func(b *Snapshot) { b.Members.Voters = nil },
		"replica ID 0":     func(b *Snapshot) { b.Members.Learners = []uint64{0} },
		"not ascending":    func(b *Snapshot) { b.Members.Outgoing = []uint64{2, 2} },
		"below start":      func(b *Snapshot) { b.NextOffset = b.LogStart - 1 },
		"negative offsets": func(b *Snapshot) { b.LogStart, b.NextOffset = -2, -1 },
	} {
		snap := good
		change(&snap)
		crashtest.WantBug(t, name, func() { snap.AppendTo(nil) })
	}
	for name, change := range map[string]func([]byte){
		"metadata kind": func(b []byte) { b[18] = 2 },
		"auto_leave 2":  func(b []byte) { b[19] = 2 },
		"index 0":       func(b []byte) { copy(b[44:], make([]byte, 8)) },
		"long list":     func(b []byte) { b[56] = 0xff },
		// overlaps the other lists and leaves too few bytes
		"first list": func(b []byte) { b[57] = 8 },
		"no voter":   func(b []byte) { copy(b[56:], make([]byte, 26)) },
	} {
		b := good.AppendTo(nil)
		change(b)
		if _, err := Decode("x", sealSnapshot(b), testSchema); err == nil {
			t.Errorf("%s was not detected", name)
		} else if _, ok := errors.AsType[*CorruptionError](err); !ok {
			t.Errorf("%s: %v", name, err)
		}
	}
	b := good.AppendTo(nil)
	b[17] = 3
	_, err := Decode("x", sealSnapshot(b), testSchema)
	if _, ok := errors.AsType[*seglog.NewerFormatError](err); !ok {
		t.Errorf("format 3: err = %v, want a *seglog.NewerFormatError", err)
	}
}

// sealSnapshot fixes the length and CRC in place.
func sealSnapshot(b []byte) []byte {
	if len(b) >= snapshotHeaderSize {
		copy(b, snapshotMagic)
		n := uint32(len(b) - 12)
		copy(b[8:], []byte{byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n)})
		sum := snapshotCRC(b)
		copy(b[12:], []byte{byte(sum >> 24), byte(sum >> 16), byte(sum >> 8), byte(sum)})
	}
	return b
}

func TestReadSnapshotRejectsWrongFileName(t *testing.T) {
	mem := vfstest.NewDisk(t, testDir)
	must(t, Write(mem, testDir, testSnapshots()[0]))
	other := Path(testDir, 8)
	must(t, mem.Rename(Path(testDir, 1), other))
	_, err := Read(mem, other, testSchema)
	if corruption, ok := errors.AsType[*CorruptionError](err); !ok || !strings.Contains(corruption.Detail, "index 1") {
		t.Fatalf("err = %v, want a *CorruptionError with details", err)
	}
}

// The machine crashes before each operation of replacing a snapshot. Either the old or the new one
// survives intact, and the new one once Write has returned.
func TestWriteSnapshotIsAtomicAtEveryCrash(t *testing.T) {
	older := testSnapshots()[0]
	newer := older
	newer.Body = bytes.Repeat([]byte("new"), 5000)
	mem := vfstest.NewDisk(t, testDir)
	must(t, Write(mem, testDir, older))
	rng := rand.New(rand.NewPCG(1, 1))
	crashes := 0
	crashCheck := func(errfs.Op) {
		for _, percent := range []int{0, 30, 70, 100} {
			crashes++
			clone := mem.CrashClone(percent, rng)
			got, err := Read(clone, Path(testDir, 1), testSchema)
			must(t, err)
			if !reflect.DeepEqual(got, older) && !reflect.DeepEqual(got, newer) {
				t.Fatal("snapshot is neither the old nor the new one")
			}
			must(t, Write(clone, testDir, newer)) // despite leftovers
		}
	}
	must(t, Write(errfs.Wrap(mem, vfstest.Hook(crashCheck)), testDir, newer))
	if crashes < 20 {
		t.Fatalf("only %d crashes", crashes)
	}
	got, err := Read(mem.CrashClone(0, nil), Path(testDir, 1), testSchema)
	must(t, err)
	if !reflect.DeepEqual(got, newer) {
		t.Fatal("snapshot is not durable when Write returns")
	}
}

func TestSnapshotIOCanBeRetriedAfterEveryError(t *testing.T) {
	snap := testSnapshots()[0]
	for _, failure := range []errfs.Injector{errfs.EIO, errfs.ShortWrite(30, syscall.ENOSPC)} {
		for n := 0; ; n++ {
			mem := vfstest.NewDisk(t, testDir)
			injector := errfs.OnIndex(n, failure)
			faulty := errfs.Wrap(mem, injector)
			err := Write(faulty, testDir, snap)
			if err == nil {
				_, err = Read(faulty, Path(testDir, 1), testSchema)
			}
			if err == nil {
				_, err = List(faulty, testDir)
			}
			if !injector.Reached() {
				must(t, err)
				break
			}
			if err == nil || !strings.Contains(err.Error(), testDir) {
				t.Fatalf("%s: err = %v, want an error with the path", injector, err)
			}
			must(t, Write(mem, testDir, snap))
			_, err = Read(mem, Path(testDir, 1), testSchema)
			must(t, err)
		}
	}
}

func FuzzDecodeSnapshot(f *testing.F) {
	for _, snap := range testSnapshots() {
		f.Add(snap.AppendTo(nil))
	}
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		if snap, err := Decode("x", b, testSchema); err == nil && !bytes.Equal(snap.AppendTo(nil), b) {
			t.Fatal("decoding and encoding changed the bytes")
		}
		b = sealSnapshot(slices.Clone(b))
		if snap, err := Decode("x", b, testSchema); err == nil && !bytes.Equal(snap.AppendTo(nil), b) {
			t.Fatal("decoding and encoding changed the sealed bytes")
		}
	})
}

// A corrupt length must not make Read allocate.
func TestReadSnapshotRejectsCorruptLength(t *testing.T) {
	mem := memfs.New()
	must(t, mem.MkdirAll(testDir))
	must(t, Write(mem, testDir, testSnapshots()[0]))
	path := Path(testDir, 1)
	f, err := mem.Open(path)
	must(t, err)
	must(t, f.WriteVAt([][]byte{{0xff, 0xff, 0xff, 0xff}}, 8))
	must(t, f.Close())
	_, err = Read(mem, path, testSchema)
	if corruption, ok := errors.AsType[*CorruptionError](err); !ok || !strings.Contains(fmt.Sprint(corruption), path) {
		t.Fatalf("err = %v, want a *CorruptionError with details", err)
	}
}
