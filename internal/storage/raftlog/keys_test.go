package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// addRun publishes a key run of 250 bytes for the offsets [first, next) in place of remove.
func addRun(t testing.TB, l *Log, first, next batch.Offset, remove ...prefix.File) {
	t.Helper()
	keys := l.prefix.Keys()
	w := keys.NewWriter()
	_, err := w.Write(bytes.Repeat([]byte{byte(first), byte(next)}, 125))
	must(t, err)
	run, err := w.Finish(first, next, 1)
	must(t, err)
	defer run.Release()
	must(t, keys.Publish(prefix.KeyChange{Remove: remove, Add: []*prefix.Run{run}, End: next}))
}

// needKeys replaces the newest snapshot with one that needs the keys before it.
func needKeys(t testing.TB, l *Log) error {
	t.Helper()
	snap, err := readGroupSnapshot(l.cfg, l.snapshots.newest())
	must(t, err)
	snap.Sections = snapshot.Sections{snapshot.KeyRunsTag: []byte("keys")}
	snap.KeysNeeded = snap.NextOffset
	return l.AddSnapshot(snap)
}

// keyedLog returns a log that is not compacted, and whose records below offset 9 are deleted. Its key
// runs end before, across and behind that offset.
func keyedLog(t testing.TB, fsys vfs.FS) *Log {
	t.Helper()
	l := newLog(t, fsys, createState(t, fsys), 1)
	must(t, fsys.SyncDir("/"))
	for offset := range batch.Offset(14) {
		if offset == 9 {
			must(t, l.segments.Roll())
		}
		must(t, l.segments.Append([]seglog.Entry{{Kind: seglog.KindBatch, Term: 1, Data: storedBatch(offset, 1, "v")}}))
	}
	snap := l.LoadedSnapshot()
	snap.Index, snap.LogStart, snap.NextOffset = 10, 9, 9
	must(t, errors.Join(l.segments.Sync(), l.AddSnapshot(snap), l.DropBefore(11)))
	addRun(t, l, 0, 5)
	addRun(t, l, 5, 11)
	addRun(t, l, 11, 14)
	must(t, needKeys(t, l))
	return l
}

func describeKeys(m prefix.Manifest) (s string) {
	for _, f := range m.Runs {
		s += fmt.Sprintf(" run %d-%d", f.First, f.Next)
	}
	if m.KeysEnd > 0 {
		s += fmt.Sprint(" keys to ", m.KeysEnd)
	}
	return s
}

func sent(t testing.TB, l *Log) (OutgoingSnapshot, snapshot.Snapshot) {
	t.Helper()
	out, err := l.PinSnapshot()
	must(t, err)
	b, err := snapshot.Decode("sent", out.Snapshot.GetData(), testSchema)
	must(t, errors.Join(err, CheckManifest(b)))
	return out, b
}

func TestSnapshotNeverLacksItsKeys(t *testing.T) {
	mem := newStateFS(t)
	l := keyedLog(t, mem)
	if l.FirstOffset() != 9 {
		t.Errorf("first offset = %d, want that of the segments", l.FirstOffset())
	}
	_, b := sent(t, l)
	m := l.prefix.Manifest()
	for name, change := range map[string]func(*snapshot.Snapshot){
		"no manifest":    func(b *snapshot.Snapshot) { b.Manifest = nil },
		"too few runs":   func(b *snapshot.Snapshot) { b.Manifest = m.KeysBelow(5).AppendTo(nil) },
		"missing prefix": func(b *snapshot.Snapshot) { b.LogStart-- },
	} {
		changed := b
		if change(&changed); CheckManifest(changed) == nil {
			t.Errorf("%s: CheckManifest accepts the snapshot", name)
		}
	}
	must(t, l.prefix.Keys().Publish(prefix.KeyChange{Remove: m.Runs[1:], End: 8, Cut: true}))
	_, openErr := reopenLog(t, mem.KillClone())
	_, sendErr := l.PinSnapshot()
	for i, err := range []error{openErr, sendErr, needKeys(t, l)} {
		if err == nil || !strings.Contains(err.Error(), "key runs end at 8") || IsCorruption(err) != (i < 2) {
			t.Errorf("operation %d = %v, want missing keys", i, err)
		}
	}
}

func TestSnapshotIsSentWithOnlyWhatItNeeds(t *testing.T) {
	l := keyedLog(t, newStateFS(t))
	publish(t, l, prefix.Change{CleanPoint: 4}, 1) // compaction ended before the log's start
	out, b := sent(t, l)
	m, err := decodeManifest(b)
	if must(t, err); m.Compacted() || describeKeys(m) != " run 0-5 run 5-11 keys to 11" || out.LogStart != 9 || out.Files.Bytes() != 500 {
		t.Errorf("sent %+v from offset %d", m, out.LogStart)
	}
	b.Manifest, b.KeysNeeded = nil, 0 // all keys have expired
	must(t, l.AddSnapshot(b))
	if out, b = sent(t, l); out.Files != nil || string(b.Sections[snapshot.KeyRunsTag]) != "keys" {
		t.Errorf("sent %+v, want key state without files", b)
	}
}

// Each lost round starts the transfer again, from a manifest that a flush or a merge has changed.
func TestTransferEndsWhileRunsChange(t *testing.T) {
	sender, l := keyedLog(t, newStateFS(t)), compactedLog(t, newStateFS(t), 4, 1, 3)
	addRun(t, l, 0, 3)
	keys, copied := l.prefix.Keys(), 0
	for next := batch.Offset(15); copied < 400; next++ {
		out, b := sent(t, sender)
		must(t, l.BeginDownload(b.Manifest))
		addRun(t, sender, 11, next, sender.prefix.Manifest().Runs[2])
		addRun(t, l, next, next+1) // the receiver's own flushes go on
		part := l.MissingFiles().Next
		data, err := out.Files.Read(part, 50)
		must(t, errors.Join(err, l.WriteDownload(part, data)))
		out.Files.Release()
		if copied += len(data); l.MissingFiles().Bytes != int64(500-copied) {
			t.Fatalf("%d bytes are missing after %d of 500", l.MissingFiles().Bytes, copied)
		}
	}
	out, _ := sent(t, sender)
	addRun(t, sender, 0, 11, sender.prefix.Manifest().Runs[:2]...) // the pin keeps them
	rest, err := receiveSnapshot(t, l, out)
	if must(t, err); rest != 100 || describeLog(t, l) != keyedAfter || len(prefixFiles(t, l)) != 2 {
		t.Errorf("%d more bytes gave %q in %v, want 100 for %q", rest, describeLog(t, l), prefixFiles(t, l), keyedAfter)
	}
	if err := keys.Publish(prefix.KeyChange{End: 99}); !errors.Is(err, prefix.ErrSuperseded) {
		t.Errorf("flush from before the install = %v, want ErrSuperseded", err)
	}
}
