package nodetest

import (
	"bytes"
	"fmt"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// FirstWALFile is the path of the WAL's first file.
var FirstWALFile = filepath.Join(Config.Dir, wal.DirName, "00000000")

// WALCrash is a node that has lost power. Topics gap, tail and whole each have offsets 0 and 1 in
// their segment, and 2 to 5 only in the WAL, as is group billing's commit of offset 6 for each.
// Offset 5 of tail is the only batch of producer Once.
type WALCrash struct {
	FS         *memfs.FS
	Topics     map[string]*metadata.Topic
	Main, Once batch.ProducerID
}

// CrashWithWAL builds a WALCrash. It must run in a synctest bubble.
func CrashWithWAL(t *testing.T) WALCrash {
	t.Helper()
	mem := memfs.New()
	cfg := Config
	names := []string{"gap", "tail", "whole"}
	WithSmallWAL(&cfg)
	n := OpenWith(t, mem, cfg)
	c := WALCrash{Topics: map[string]*metadata.Topic{}, Main: ProducerID(t, n), Once: ProducerID(t, n)}
	for _, name := range names {
		c.Topics[name] = Create(t, n, name, 1)
		CommitOffset(t, n, "billing", c.Topics[name], 0, 0)
	}

	for offset := range batch.Sequence(6) {
		if offset == 2 {
			awaitCheckpoint(t, n)
		}

		for _, name := range names {
			synctest.Wait()
			id := c.Main
			sequence := offset
			d := make(Acks, 1)
			if name == "tail" && offset == 5 {
				id = c.Once
				sequence = 0
			}

			Submit(t, n, c.Topics[name], SubmissionOf(t, id, sequence, d, fmt.Sprintf("record %s %d", name, offset)))
			if a := <-d; a.Err != nil {
				t.Fatal(a.Err)
			}
		}
	}

	for _, name := range names {
		CommitOffset(t, n, "billing", c.Topics[name], 0, 6)
	}

	c.FS = mem.CrashClone(0, nil)
	Close(t, n)
	return c
}

// awaitCheckpoint waits for the checkpoint that follows once the records in the WAL have aged.
func awaitCheckpoint(t *testing.T, n *Node) {
	t.Helper()
	before := n.Stats().WAL.Checkpoints
	Advance(2 * time.Minute)
	if n.Stats().WAL.Checkpoints == before {
		t.Fatal("no checkpoint within two minutes")
	}
}

// CorruptFrame flips a bit in the frame that holds text.
func CorruptFrame(t *testing.T, fs vfs.FS, text string) {
	t.Helper()
	RewriteFile(t, fs, FirstWALFile, func(b []byte) []byte {
		b[bytes.Index(b, []byte(text))] ^= 1
		return b
	})
}
