package node_test

import (
	"bytes"
	"encoding/hex"
	"flag"
	"fmt"
	"log/slog"
	mathrand "math/rand/v2"
	"os"
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

var updateFormats = flag.Bool("update", false, "rewrite the dumps in docs/design/formats.md")

const formatsDocument = "../../../docs/design/formats.md"

// fixedClock always returns the same time.
type fixedClock time.Time

func (c fixedClock) Now() time.Time { return time.Time(c) }

// A deterministic node writes a small data directory, and the dumps in docs/design/formats.md must
// equal its files. Any change to the on-disk bytes fails here, as a prompt to review the document.
func TestFormatsDocument(t *testing.T) {
	var fsys *memfs.FS
	// In virtual time the recovery points are not due until everything else is written.
	synctest.Test(t, func(t *testing.T) { fsys = writeExample(t) })
	document, err := os.ReadFile(formatsDocument)
	if err != nil {
		t.Fatal(err)
	}
	want := document
	for _, name := range []string{
		"state-0000000000000001",
		"groups/0000000000000000/00000000000000000002.base",
		"groups/0000000000000000/00000000000000000002.log",
		"groups/0000000000000001/00000000000000000002.base",
		"groups/0000000000000001/00000000000000000002.log",
		"groups/0000000000000001/00000000000000000002.idx",
	} {
		want = replaceDump(t, want, name, hex.Dump(nodetest.Content(t, fsys, path.Join(nodetest.Config.Dir, name))))
	}
	if bytes.Equal(document, want) {
		return
	}
	if !*updateFormats {
		t.Fatalf("the dumps in docs/design/formats.md differ from the written files; if that is intended, update the text and run\n" +
			"go test ./internal/cluster/node -run TestFormatsDocument -update")
	}
	if err := os.WriteFile(formatsDocument, want, 0o644); err != nil {
		t.Fatal(err)
	}
}

// writeExample bootstraps a cluster, creates the topic "payments" and stores one batch
// of two records.
func writeExample(t *testing.T) *memfs.FS {
	fsys, cfg := memfs.New(), nodetest.Config
	cfg.OldestVersion, cfg.Settings.WALBytes, cfg.Settings.Retention = true, 0, 7*day
	n, err := nodetest.TryOpen(t.Context(), node.Env{
		FS: fsys, Random: mathrand.NewChaCha8([32]byte{1}), Boot: [16]byte{0xb0, 0x07},
		Clock:  fixedClock(time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)),
		Logger: slog.New(slog.DiscardHandler),
		Fatal:  func(err error) { t.Errorf("fatal: %v", err) },
	}, cfg)
	if err != nil {
		t.Fatal(err)
	}
	topic := nodetest.Create(t, n, "payments", 1)
	id, err := n.ProducerIDFor(t.Context(), security.Anonymous)
	if err != nil {
		t.Fatal(err)
	}
	sent := rawclient.Idempotent(id, 0, 0, []byte("invoice-1"), []byte("invoice-2"))
	sent.Timestamp = time.Date(2026, 11, 30, 12, 0, 1, 0, time.UTC).UnixMilli()
	raw := sent.Bytes()
	header, fault := batch.CheckProduce(raw)
	if fault != batch.FaultNone {
		t.Fatal(fault)
	}
	replica, ok := n.Partition(topic.ID, 0)
	if !ok {
		t.Fatal("no partition 0")
	}
	acks := make(nodetest.Acks, 1)
	if err := replica.Submit(&partition.Submission{Batch: raw, Header: header, Done: acks}); err != nil {
		t.Fatal(err)
	}
	if ack := <-acks; ack.Err != nil || ack.Base != 0 {
		t.Fatalf("ack = %+v, want offset 0 and no error", ack)
	}
	nodetest.Close(t, n)
	return fsys
}

// replaceDump puts a dump into the document's code block that starts with the file name.
func replaceDump(t *testing.T, document []byte, name, dump string) []byte {
	t.Helper()
	const fence = "```\n"
	begin := fmt.Sprintf("```text\n%s\n", name)
	before, after, ok := strings.Cut(string(document), begin)
	_, after, closed := strings.Cut(after, fence)
	if !ok || !closed {
		t.Fatalf("docs/design/formats.md has no block that starts with\n%s", begin)
	}
	return []byte(before + begin + dump + fence + after)
}
