package sections_test

import (
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/testutil/sectiontest"
)

// These are the bytes of cluster version 3. They must never change.
const (
	goldenPlain = "" +
		"4f4d5142415345310000004d6178d9730001010000000000000000000000000000000000000000000000000300000000" +
		"0000000100000001000100000000000000070000000000000000000000000000000000000000000962"
	goldenFull = "" +
		"4f4d51424153453100000116bfa8536a0002010000000000000000000000000000000000000000000000000300000000" +
		"000000010000000100010000000000000007000000000000000000000000000000000000000000090004000100000020" +
		"00000000000000010000000000000002000000000000000300000000000000040002000000016d000300000060000000" +
		"000000000800000000000000000000000000000000000000000000000000000000000000000000000000000000000000" +
		"0000000000020000000000000036ee800000000000000000000000000000000a00ffffffffffffffff00000000000400" +
		"00002e000000010000000000000000000000000000000500060000000000000000000000070000000000000000000000" +
		"0062"
)

func snapshotWith(encoded snapshot.Sections) snapshot.Snapshot {
	return snapshot.Snapshot{
		Group:      3,
		Index:      1,
		Term:       1,
		Members:    snapshot.Members{Voters: []uint64{7}},
		NextOffset: 9,
		Sections:   encoded,
		Body:       []byte("b"),
	}
}

func TestSectionsGoldenBytes(t *testing.T) {
	example := sectiontest.Example(t)
	released := sections.State{Compaction: example.Compaction, Keys: example.Keys, Transactions: example.Transactions}
	full := snapshotWith(released.Encode())
	full.KeysNeeded = 8
	full.Manifest = []byte("m")
	plain := snapshotWith(sections.State{}.Encode())

	for want, snap := range map[string]snapshot.Snapshot{goldenPlain: plain, goldenFull: full} {
		encoded := snap.AppendTo(nil)
		if got := hex.EncodeToString(encoded); got != want {
			t.Fatalf("encoded\n%s, want\n%s", got, want)
		}

		read, err := snapshot.Decode("golden", encoded, sections.Schema)
		if err != nil {
			t.Fatal(err)
		}
		state, err := sections.Decode(read.Sections)
		if err != nil {
			t.Fatal(err)
		}
		read.Sections = state.Encode()
		if got := hex.EncodeToString(read.AppendTo(nil)); got != want {
			t.Errorf("decoded and encoded again\n%s, want\n%s", got, want)
		}
	}
}

func TestUnknownSectionIsANewerFormat(t *testing.T) {
	encoded := sectiontest.Example(t).Encode()
	encoded[900] = []byte("later")

	_, err := snapshot.Decode("x", snapshotWith(encoded).AppendTo(nil), sections.Schema)
	if _, ok := errors.AsType[*seglog.NewerFormatError](err); !ok {
		t.Errorf("Decode = %v, want a *seglog.NewerFormatError", err)
	}
}

func TestInvalidCompactionSectionIsCorruption(t *testing.T) {
	for want, data := range map[string][]byte{
		"compaction state has 8 bytes, expected 32": make([]byte, 8),
		"empty section":                        sections.Compaction{}.AppendTo(nil),
		"invalid floor -1, mark 0 or target 0": sections.Compaction{Floor: -1}.AppendTo(nil),
		"invalid floor 0, mark -1 or target 0": sections.Compaction{Mark: -1}.AppendTo(nil),
		"invalid floor 0, mark 0 or target -1": sections.Compaction{Target: -1}.AppendTo(nil),
	} {
		_, err := snapshot.Decode("x", snapshotWith(snapshot.Sections{1: data}).AppendTo(nil), sections.Schema)
		if got, ok := errors.AsType[*snapshot.CorruptionError](err); !ok || got.Detail != want {
			t.Errorf("Decode = %v, want the corruption %q", err, want)
		}
	}
}

func TestTruncatedSectionsAreRejected(t *testing.T) {
	for tag, data := range sectiontest.Example(t).Encode() {
		if _, err := sections.Decode(snapshot.Sections{tag: data[:len(data)-1]}); err == nil {
			t.Errorf("section %d is accepted without its last byte", tag)
		}
	}
}

func TestEverySectionIsDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/design/formats.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "| Tag | Section |")
	table, _, _ = strings.Cut(table, "\n\n")

	for tag := range sections.Schema {
		if !strings.Contains(table, fmt.Sprintf("\n| %d |", tag)) {
			t.Errorf("docs/design/formats.md has no row for section %d", tag)
		}
	}
}
