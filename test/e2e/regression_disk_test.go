//go:build integration

package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The regression of TestRetryAfterKillIsStoredOnce with a short write: a file size limit makes the
// kernel write only part of a batch. The broker exits without acknowledging that batch.
func TestShortWriteIsNotAcknowledged(t *testing.T) {
	t.Parallel()
	for i, size := range []int{100, 1000, 3333, 20_000} {
		blocks := 100 + 17*i // of 512 bytes
		b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Wrapper: afterShell(fmt.Sprint("ulimit -f ", blocks))})
		p := newProducerOn(t, b)
		raw := func(sequence batch.Sequence) []byte {
			payload := fmt.Appendf(nil, "payload %d ", sequence)
			return rawclient.Idempotent(p.id, 0, sequence, append(payload, bytes.Repeat([]byte("."), size)...)).Bytes()
		}
		sequence := batch.Sequence(0)
		for ; sequence < 10_000; sequence++ {
			a, err := p.c.Produce(rawclient.ProduceVersion, p.topic, 0, raw(sequence))
			if err != nil {
				break
			}
			if a.Code != 0 || a.Base != batch.Offset(sequence) {
				t.Fatalf("batch %d: code %d offset %d (%s)", sequence, a.Code, a.Base, a.Text)
			}
		}
		if code, err := waitExit(t, b); err != nil || code == 0 {
			t.Fatalf("after batch %d of %d bytes: broker exit code = %d, %v, want a failure:\n%s", sequence, size, code, err, b.Output())
		}
		b = ownBroker(t, brokerproc.Config{Data: b.Config().Data})
		p.c = dial(t, b)
		for _, s := range []batch.Sequence{sequence, sequence, sequence + 1, sequence - 1} {
			mustStore(t, p.c, p.topic, raw(s), batch.Offset(s))
		}
		log, end, err := p.c.ReadLog(rawclient.FetchVersion, p.topic, 0)
		if err != nil || end != batch.Offset(sequence+2) {
			t.Fatalf("end offset = %d, %v, want %d", end, err, sequence+2)
		}
		for i, b := range log {
			if b.Sequence != batch.Sequence(i) || len(b.Records) != 1 || !bytes.HasPrefix(b.Records[0], fmt.Appendf(nil, "payload %d ", i)) {
				t.Fatalf("offset %d holds sequence %d with %.20q", b.BaseOffset, b.Sequence, b.Records)
			}
		}
	}
}

// Regression test for derived files that a crash corrupted, preventing startup or needing manual
// repair (liftbridge-io/liftbridge issue 411, redpanda-data/redpanda issue 10118, apache/iggy pull
// 3970). The broker starts, rebuilds and logs the file, and keeps its records and producer state.
func TestCorruptDerivedFilesAreRebuilt(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: []string{"log.segment.entries=16", "disk.reserve.bytes=4096"}})
	p := newProducerOn(t, b)
	for i := range batch.Sequence(56) {
		p.store(0, 2*i, 2)
	}
	if err := b.Signal(syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if _, err := waitExit(t, b); err != nil {
		t.Fatal(err)
	}
	for name, files := range derivedFiles(t, b.Config().Data) {
		for _, corruption := range corruptions {
			t.Run(name+" "+corruption.name, func(t *testing.T) {
				data := filepath.Join(t.TempDir(), "data")
				if err := os.CopyFS(data, os.DirFS(b.Config().Data)); err != nil {
					t.Fatal(err)
				}
				for _, file := range files {
					if err := corruption.do(filepath.Join(data, file)); err != nil {
						t.Fatal(err)
					}
				}
				b := ownBroker(t, brokerproc.Config{Data: data, Set: b.Config().Set})
				p := &producer{t: t, c: dial(t, b), id: p.id, expectedLog: &expectedLog{topic: p.topic, records: slices.Clone(p.records)}}
				for i := batch.Sequence(51); i < 56; i++ {
					p.retry(0, 2*i, 2, batch.Offset(2*i))
				}
				p.mustHold(t, p.c, 0)
				p.store(0, 2*56, 1)
				p.mustHold(t, p.c, 0)
				if file := files[len(files)-1]; !strings.Contains(b.Output(), filepath.Base(file)) {
					t.Errorf("broker log does not mention %s:\n%s", file, b.Output())
				}
			})
		}
	}
}

// corruptions are ways to corrupt a file.
var corruptions = []struct {
	name string
	do   func(path string) error
}{
	{"removed", os.Remove},
	{"empty", func(path string) error { return os.Truncate(path, 0) }},
	{"truncated to half", func(path string) error {
		info, err := os.Stat(path)
		if err != nil {
			return err
		}
		return os.Truncate(path, info.Size()/2)
	}},
	{"with a zeroed tail", func(path string) error {
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		clear(content[max(0, len(content)-64):])
		return os.WriteFile(path, content, 0o600)
	}},
}

// derivedFiles returns named sets of rebuildable files: anything but segments, the state file and a
// Raft group's oldest snapshot, at which its log starts. Startup reads the last file of each set.
func derivedFiles(t *testing.T, data string) map[string][]string {
	t.Helper()
	glob := func(pattern string) []string {
		found, err := filepath.Glob(filepath.Join(data, "groups", pattern))
		if err != nil {
			t.Fatal(err)
		}
		for i, path := range found {
			if found[i], err = filepath.Rel(data, path); err != nil {
				t.Fatal(err)
			}
		}
		return found
	}
	metadata, indexes, snapshots := glob("0000000000000000/*.idx"), glob("0000000000000001/*.idx"), glob("0000000000000001/*.base")
	if len(metadata) == 0 || len(indexes) < 4 || len(snapshots) < 4 {
		t.Fatalf("found %d metadata indexes, %d indexes and %d snapshots, want several segments", len(metadata), len(indexes), len(snapshots))
	}
	newest := len(snapshots) - 1
	return map[string][]string{
		"metadata index":            metadata[len(metadata)-1:],
		"oldest index":              indexes[:1],
		"newest index":              indexes[len(indexes)-1:],
		"newest snapshot":           snapshots[newest:],
		"two newest snapshots":      {snapshots[newest-1], snapshots[newest]},
		"all snapshots and indexes": slices.Concat(metadata, snapshots[1:], indexes),
	}
}

// Regression test for a full disk that crashed a node and then the node that took over its load, or
// left clients hanging (redpanda-data/redpanda issues 24492, 2166, 4465 and 13611). Below the
// low-water mark, a new batch gets the retriable KAFKA_STORAGE_ERROR before anything is written.
// Everything else keeps working, including deduplication, and the rejected batch is stored once
// when space is available. `go run ./test/chaos/single --fault full-disk` covers a disk that is
// really full, and `--fault kill --disk 64` adds kills.
func TestLowDiskSpaceRejectsOnlyNewBatches(t *testing.T) {
	t.Parallel()
	data := t.TempDir() + "/data"
	b := ownBroker(t, brokerproc.Config{Data: data})
	p := newProducerOn(t, b)
	p.store(0, 0, 3)
	p.store(0, 3, 2)
	terminate(t, b)

	b = ownBroker(t, brokerproc.Config{Data: data, Set: []string{"disk.low.water.bytes=" + fmt.Sprint(1<<50)}})
	p.c = dial(t, b)
	unknown := p.sibling()
	for range 2 {
		p.rejected(0, 5, 1, codeStorage)
		unknown.rejected(0, 0, 1, codeStorage)
		p.retry(0, 0, 3, 0)
		p.retry(0, 3, 2, 3)
		if a := p.send(0, 6, 1); a.Code == 0 {
			t.Errorf("batch after a sequence gap was stored at %d", a.Base)
		}
		p.mustHold(t, p.c, 0)
	}
	if a := p.send(0, 5, 1); !strings.Contains(strings.ToLower(a.Text), "disk") {
		t.Errorf("error message = %q, want it to mention the disk", a.Text)
	}
	if !strings.Contains(b.Output(), "disk space low") {
		t.Errorf("broker log does not report low disk space:\n%s", b.Output())
	}
	metadata := kmsg.NewPtrMetadataRequest()
	metadata.Version = 9
	metadata.Topics = []kmsg.MetadataRequestTopic{{Topic: &p.topic.Name}}
	if a, err := rawclient.Roundtrip[*kmsg.MetadataResponse](p.c, metadata); err != nil || a.Topics[0].ErrorCode != 0 || a.Topics[0].Partitions[0].ErrorCode != 0 {
		t.Errorf("metadata: %+v, %v", a, err)
	}
	if start, err := p.c.DeleteRecords(p.topic, 0, 3); err != nil || start != 3 {
		t.Errorf("DeleteRecords: log start offset = %d, %v, want 3", start, err)
	}
	p.mustHold(t, p.c, 3)
	terminate(t, b)

	b = ownBroker(t, brokerproc.Config{Data: data})
	p.c, unknown.c = dial(t, b), dial(t, b)
	p.store(0, 5, 1)
	p.retry(0, 5, 1, 5)
	unknown.store(0, 0, 1)
	p.mustHold(t, p.c, 3)
}
