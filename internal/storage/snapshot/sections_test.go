package snapshot

import (
	"encoding/hex"
	"errors"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/testutil/crashtest"
)

// firstSection is the data of section 1 in compactedSnapshot.
const firstSection = "0000000000000001" + "0000000000000002" + "0000000000000003" + "0000000000000004"

var testSchema = Schema{
	1: func(data []byte) error {
		if len(data) > 0 && data[0] == 0xff {
			return errors.New("negative number")
		}
		return nil
	},
	KeyRunsTag: nil,
}

func compactedSnapshot() Snapshot {
	first, _ := hex.DecodeString(firstSection)
	return Snapshot{
		Group: 3, Index: 1, Term: 1, NextOffset: 9, Members: Members{Voters: []uint64{7}},
		Sections: Sections{1: first}, Manifest: []byte("m"), Body: []byte("b"),
	}
}

// sectionsAt is the position of the sections in compactedSnapshot.
const sectionsAt = snapshotHeaderSize + 16 + 16

// These bytes pin the on-disk format.
func TestSnapshotSectionsGoldenBytes(t *testing.T) {
	b := compactedSnapshot().AppendTo(nil)
	want := "0002" + "0001" + "00000020" + firstSection + "0002" + "00000001" + "6d" + "62"
	if got := hex.EncodeToString(b[sectionsAt:]); got != want || b[17] != sectionsFormat {
		t.Fatalf("format %d with\n%s, want format 2 with\n%s", b[17], got, want)
	}
}

func TestInvalidSectionsAreRejected(t *testing.T) {
	const second = sectionsAt + 2 + sectionHeaderBytes + len(firstSection)/2
	decode := func(change func([]byte)) error {
		b := compactedSnapshot().AppendTo(nil)
		change(b)
		_, err := Decode("x", sealSnapshot(b), testSchema)
		return err
	}
	for name, change := range map[string]func([]byte){
		"no section":      func(b []byte) { b[sectionsAt+1] = 0 },
		"missing section": func(b []byte) { b[sectionsAt+1] = 3 },
		"repeated tag":    func(b []byte) { b[second+1] = 1 },
		"short section":   func(b []byte) { b[sectionsAt+7] = 8 },
		"long section":    func(b []byte) { b[second+2] = 0xff },
		"empty section":   func(b []byte) { b[second+5] = 0 },
		"failed check":    func(b []byte) { b[sectionsAt+8] = 0xff },
	} {
		if _, ok := errors.AsType[*CorruptionError](decode(change)); !ok {
			t.Errorf("%s: err = %v, want a *CorruptionError", name, decode(change))
		}
	}
	err := decode(func(b []byte) { b[second+1] = 99 })
	if _, ok := errors.AsType[*seglog.NewerFormatError](err); !ok {
		t.Errorf("unknown tag: err = %v, want a *seglog.NewerFormatError", err)
	}
}

// These bytes pin the on-disk format.
func TestKeySectionGoldenBytes(t *testing.T) {
	snap := compactedSnapshot()
	snap.Sections = Sections{KeyRunsTag: []byte("k")}
	snap.KeysNeeded = 1
	snap.Manifest = nil
	b := snap.AppendTo(nil)
	if got, want := hex.EncodeToString(b[sectionsAt:]), "0001"+"0003"+"00000009"+"0000000000000001"+"6b"+"62"; got != want {
		t.Fatalf("sections = %s, want %s", got, want)
	}
	got, err := Decode("x", b, testSchema)
	if err != nil || string(got.Sections[KeyRunsTag]) != "k" || got.KeysNeeded != 1 || string(got.Body) != "b" {
		t.Fatalf("decoded %+v, %v", got, err)
	}
	for name, change := range map[string][2]int{"short": {7, 7}, "no state": {7, 8}, "negative": {8, 0xff}, "above the log": {8, 1}} {
		b := snap.AppendTo(nil)
		b[sectionsAt+change[0]] = byte(change[1])
		if _, err := Decode("x", sealSnapshot(b), testSchema); !errors.As(err, new(*CorruptionError)) {
			t.Errorf("%s: error = %v, want corruption", name, err)
		}
	}
}

func TestUnreadableSectionsAreNotEncoded(t *testing.T) {
	for name, sections := range map[string]Sections{
		"tag 0":              {0: {1}},
		"the manifest's tag": {manifestTag: {1}},
		"no data":            {1: nil},
	} {
		snap := compactedSnapshot()
		snap.Sections = sections
		crashtest.WantBug(t, name, func() { snap.AppendTo(nil) })
	}
}
