package backup

import (
	"bytes"
	"errors"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/sectiontest"
)

func TestRestoreKeepsEverySection(t *testing.T) {
	n := startNode(t, memfs.New())
	n.create("orders", 1)
	n.produce("orders", 20)
	topic, _ := n.Node().Topics().ByName("orders")
	dir := (&target{dir: dataDir}).groupDir(raftid.Group(topic.Partitions[0].Group))

	// The leader reads a backup's snapshots from its files, so the sections are put there.
	want := sectiontest.Example(t).Encode()
	indexes, err := snapshot.List(n.fs, dir)
	if err != nil || len(indexes) < 2 {
		t.Fatalf("snapshots = %v, %v, want at least two", indexes, err)
	}
	for _, index := range indexes {
		snap, err := snapshot.Read(n.fs, snapshot.Path(dir, index), sections.Schema)
		noError(t, err)
		snap.Sections = want
		noError(t, snapshot.Write(n.fs, dir, snap))
	}

	copied, restored := memfs.New(), memfs.New()
	n.backUp(copied)
	_, err = restore(t, copied, restored)
	noError(t, err)

	for _, index := range indexes {
		snap, err := snapshot.Read(restored, snapshot.Path(dir, index), sections.Schema)
		noError(t, err)
		sectiontest.WantEqual(t, snap.Sections, want)
	}
}

func TestReaderVerifiesEverySection(t *testing.T) {
	read := func(tag snapshot.Tag, data []byte) error {
		snap := snapshot.Snapshot{
			Index:    1,
			Members:  snapshot.Members{Voters: []uint64{7}},
			Sections: snapshot.Sections{tag: data},
			Body:     dedupe.New(dedupe.RulesVersion, 0).AppendTo(nil),
		}
		file := withLength(snap.AppendTo(nil))
		s := segment{Start: position{Index: 1}, content: content{Bytes: int64(len(file))}}
		_, err := decodeSnapshot(bytes.NewReader(file), s)
		return err
	}

	for tag, data := range sectiontest.Example(t).Encode() {
		noError(t, read(tag, data))
		if read(tag, data[:len(data)-1]) == nil {
			t.Errorf("section %d is accepted without its last byte", tag)
		}
	}
	if err := read(900, []byte("later")); !errors.As(err, new(*seglog.NewerFormatError)) {
		t.Errorf("unknown section: error = %v, want a *seglog.NewerFormatError", err)
	}
}
