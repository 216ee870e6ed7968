package raftlog

import (
	"encoding/hex"
	"errors"
	"testing"
)

func compactedSnapshot() Snapshot {
	return Snapshot{
		Group: 3, Index: 1, Term: 1, NextOffset: 9, Members: Members{Voters: []uint64{7}},
		Compaction: Compaction{Floor: 1, Mark: 2, Target: 3, MarkTime: 4}, Manifest: []byte("m"), Body: []byte("b"),
	}
}

// sectionsAt is the position of the sections in compactedSnapshot.
const sectionsAt = snapshotHeaderSize + 16 + 16

// These bytes pin the on-disk format.
func TestSnapshotSectionsGoldenBytes(t *testing.T) {
	b := compactedSnapshot().AppendTo(nil)
	want := "0002" + "0001" + "00000020" + "0000000000000001" + "0000000000000002" + "0000000000000003" + "0000000000000004" +
		"0002" + "00000001" + "6d" + "62"
	if got := hex.EncodeToString(b[sectionsAt:]); got != want || b[17] != sectionsFormat {
		t.Fatalf("format %d with\n%s, want format 2 with\n%s", b[17], got, want)
	}
}

func TestInvalidSectionsAreRejected(t *testing.T) {
	const second = sectionsAt + 2 + sectionHeaderBytes + compactionBytes
	decode := func(change func([]byte)) error {
		b := compactedSnapshot().AppendTo(nil)
		change(b)
		_, err := DecodeSnapshot("x", sealSnapshot(b))
		return err
	}
	for name, change := range map[string]func([]byte){
		"no section":      func(b []byte) { b[sectionsAt+1] = 0 },
		"missing section": func(b []byte) { b[sectionsAt+1] = 3 },
		"repeated tag":    func(b []byte) { b[second+1] = 1 },
		"short section":   func(b []byte) { b[sectionsAt+7] = 8 },
		"long section":    func(b []byte) { b[second+2] = 0xff },
		"empty section":   func(b []byte) { b[second+5] = 0 },
		"negative floor":  func(b []byte) { b[sectionsAt+8] = 0xff },
	} {
		if _, ok := errors.AsType[*SnapshotCorruptionError](decode(change)); !ok {
			t.Errorf("%s: err = %v, want a *SnapshotCorruptionError", name, decode(change))
		}
	}
	err := decode(func(b []byte) { b[second+1] = 4 })
	if _, ok := errors.AsType[*NewerFormatError](err); !ok {
		t.Errorf("unknown tag: err = %v, want a *NewerFormatError", err)
	}
}

func TestManifestGenerationLastsAsLongAsItsReplica(t *testing.T) {
	mem := newStateFS(t)
	s := createState(t, mem)
	must(t, s.CreateReplica(4, 70, 1))
	must(t, s.RecordManifest(4, 70, 5))
	must(t, s.RecordManifest(4, 70, 3))
	must(t, s.RecordManifest(4, 69, 9)) // of an earlier replica
	for _, rewrite := range []bool{false, true} {
		if rewrite {
			s.mu.Lock()
			s.rewrite()
			s.mu.Unlock()
		}
		must(t, s.Close())
		s, _ = openState(t, mem, boot1)
		wantGroup(t, s, 4, GroupState{Replica: 70, Live: true, Term: 1, Manifest: 5})
	}
	tombstone, _ := s.tombstone(4)
	must(t, s.record(tombstone))
	must(t, s.CreateReplica(4, 71, 1))
	must(t, s.RecordManifest(4, 70, 6))
	wantGroup(t, s, 4, GroupState{Replica: 71, Live: true, Term: 1})
	must(t, s.Close())
}
