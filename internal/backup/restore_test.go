package backup

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func (n *testNode) committed() int64 {
	n.t.Helper()
	return n.committedIn("orders")
}

func TestRestoreKeepsEverythingInANewCluster(t *testing.T) {
	for _, oldest := range []bool{true, false} {
		n, disk := startFilledNode(t, func(cfg *broker.Config) { cfg.OldestVersion = oldest }), memfs.New()
		change := metadata.Change{Set: metadata.Settings{"log.retention.ms": "-1"}}
		noError(t, errors.Join(n.Node().AlterNodes(t.Context(), metadata.AllNodes, change), n.Node().AlterNodes(t.Context(), 1, change)))
		n.backUp(disk)
		restored, r := startRestored(t, disk)
		wantContents(t, restored, n.contents())
		view := restored.Node().Topics()
		if id := restored.Node().ClusterID(); id != *r.ClusterID || id == n.Node().ClusterID() || view.Version() != metadata.VersionMax {
			t.Fatalf("cluster %s at version %d, want the new cluster %s at the newest version", id, view.Version(), *r.ClusterID)
		}
		if len(settings.Load(view.Settings(metadata.AllNodes))) != 1 || len(view.Settings(1)) != 0 || !slices.Equal(r.DroppedSettings, []int32{1}) {
			t.Fatalf("settings = %v and %v, dropped for %v; want only the cluster's", view.Settings(metadata.AllNodes), view.Settings(1), r.DroppedSettings)
		}
		if got := restored.committed(); got != 7 {
			t.Fatalf("committed offset = %d, want 7", got)
		}
		old, _ := n.Node().ProducerIDFor(t.Context(), security.Anonymous)
		if id, _ := restored.Node().ProducerIDFor(t.Context(), security.Anonymous); id>>32 <= old>>32+skippedBlocksMin {
			t.Fatalf("producer ID %x is too close to the old cluster's %x", id, old)
		}
		restored.produce("orders", 10)
		restored.create("next", 1)
		again := memfs.New()
		restored.backUp(again)
		restored.wantRestores(again)
	}
}

func TestRestoreKeepsTheSecretAndPlacementOfATopic(t *testing.T) {
	n, disk := startFilledNode(t, func(*broker.Config) {}), memfs.New()
	_, err := n.admin.CreateTopic(t.Context(), 2, 1, map[string]*string{"dedup.by": new("header"), "dedup.scope": new("topic")}, "payments")
	noError(t, err)
	before, _ := n.Node().Topics().ByName("payments")
	if before.Settings["secret:dedup.by"] == "" || settings.TopicPlacement(before.Settings) != settings.PlaceTogether {
		t.Fatalf("settings = %v, want a secret and the placement together", before.Settings)
	}

	n.backUp(disk)
	restored, _ := startRestored(t, disk)

	if after, _ := restored.Node().Topics().ByName("payments"); !maps.Equal(after.Settings, before.Settings) {
		t.Errorf("restored settings = %v, want %v", after.Settings, before.Settings)
	}
}

// A restored node that is started without the old settings deletes nothing by a default that they
// contradicted, and neither does a restore of its own backup. A setting that it is given applies.
func TestRestoredNodeInheritsLongerRetention(t *testing.T) {
	const day = 24 * time.Hour
	with := func(name, value string) func(*broker.Config) {
		return func(cfg *broker.Config) { cfg.Settings[name] = value }
	}
	n := startNode(t, memfs.New(), with("log.cleanup.policy", ""), with("transactional.id.expiration.ms", "864000000"))
	for topic, configs := range map[string]map[string]*string{
		"kept": {"retention.ms": new("1")}, "later": {"retention.ms": new("1"), "cleanup.policy": new("delete")},
	} {
		_, err := n.admin.CreateTopic(t.Context(), 1, 1, configs, topic)
		noError(t, err)
	}
	noError(t, n.client.ProduceSync(t.Context(), &kgo.Record{Topic: "kept"}).FirstErr())
	status := func(topic string) partition.Status {
		found, _ := n.Node().Topics().ByName(topic)
		p, _ := n.Node().Partition(found.ID, 0)
		return p.Status()
	}
	awaitEmpty := func(topic string) {
		for s := status(topic); s.LogStart < s.HighWatermark; s = status(topic) {
			<-time.After(time.Millisecond)
		}
	}
	restart := func(changes ...func(*broker.Config)) {
		disk, data := memfs.New(), memfs.New()
		n.backUp(disk)
		r, err := restore(t, disk, data)
		if noError(t, err); r.InheritedSettings["transactional.id.expiration.ms"] != "864000000" || len(r.InheritedSettings) != 2 {
			t.Errorf("inherited settings = %v", r.InheritedSettings)
		}
		n = startNode(t, data, append(changes, with("log.retention.check.interval.ms", "5"))...)

		// The pause after a restore would keep the records too.
		longAgo := metadata.Change{Set: metadata.Settings{metadata.RestoreNote: "0"}}
		noError(t, n.Node().AlterNodes(t.Context(), metadata.AllNodes, longAgo))
	}
	for range 2 {
		restart()
		for range 2 { // a whole retention check lies between the two deletions
			noError(t, n.client.ProduceSync(t.Context(), &kgo.Record{Topic: "later"}).FirstErr())
			awaitEmpty("later")
		}
		cutoff, err := n.Node().TransactionExpiryCutoff(t.Context())
		if noError(t, err); status("kept").LogStart != 0 || time.Since(cutoff) < 9*day {
			t.Fatalf("log start = %d, and transactional IDs from before %v expire", status("kept").LogStart, cutoff)
		}
	}
	restart(with("log.cleanup.policy", "compact,delete"))
	awaitEmpty("kept")
}

func TestRestoreLowersOffsetBeyondTheLog(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	n.commit("orders", 21)
	n.backUp(disk)
	restored, r := startRestored(t, disk)
	if want := []LoweredOffset{{"billing", "orders", 0, 21, 20}}; !slices.Equal(r.Lowered, want) || restored.committed() != 20 {
		t.Fatalf("lowered = %v, committed offset = %d; want %v", r.Lowered, restored.committed(), want)
	}
}

func TestRestoredGroupStartsAtZeroInAnAddedPartition(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	orders, _ := n.Node().Topics().ByName("orders")
	added := int32(len(orders.Partitions))
	noError(t, n.Node().AddPartitions(t.Context(), orders, added+1, nil, false))
	n.backUp(disk)

	restored, _ := startRestored(t, disk)
	offsets, err := restored.admin.FetchOffsets(t.Context(), "billing")
	noError(t, err)
	if o, found := offsets.Lookup("orders", added); !found || o.At != 0 || len(offsets["orders"]) != 2 {
		t.Fatalf("offsets = %+v, want the commit in partition 0, and 0 in partition %d", offsets, added)
	}
}

func wantRejected(t *testing.T, disk vfs.FS, want error, what string) {
	t.Helper()
	data := memfs.New()
	if _, err := restore(t, disk, data); !errors.Is(err, want) {
		t.Fatalf("%s: error = %v, want %v", what, err, want)
	}
	if left := names(t, data, dataDir); len(left) > 0 && !slices.Equal(left, []string{lockName}) {
		t.Fatalf("%s: the data directory has %v", what, left)
	}
}

func TestRestoreRejectsCorruptBackup(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	n.backUp(disk)
	paths := []string{backupDir + "/manifest"}
	for _, name := range names(t, disk, backupDir+"/files") {
		paths = append(paths, backupDir+"/files/"+name)
	}
	for _, path := range paths {
		d := directory{disk.KillClone(), backupDir}
		whole, err := d.readWhole(path)
		noError(t, err)
		for at := 1; at < len(whole); at += 41 {
			flipped := bytes.Clone(whole)
			flipped[at] ^= 0x10
			noError(t, d.write(path, flipped))
			wantRejected(t, d.fs, ErrCorrupt, path+" with a flipped bit")
		}
		noError(t, d.write(path, whole[:len(whole)-2]))
		wantRejected(t, d.fs, ErrCorrupt, path+" truncated")
		noError(t, d.fs.Remove(path))
		wantRejected(t, d.fs, ErrCorrupt, path+" missing")
	}
}

func TestManifestMayHaveOtherLineEnds(t *testing.T) {
	text, err := (&manifest{Format: plainFormat, Cluster: metadata.ID{1}, Run: 7}).encode()
	noError(t, err)
	for _, saved := range [][]byte{bytes.TrimSpace(text), bytes.ReplaceAll(text, []byte("\n"), []byte(" \r\n\n"))} {
		if m, err := decodeManifest(saved); err != nil || m.Run != 7 {
			t.Fatalf("decodeManifest(%q) = %+v, %v", saved, m, err)
		}
	}
}

func TestRestoreRejectsNewerBackup(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	n.backUp(disk)
	changes := map[string]func(d directory, m *manifest, body []byte) []byte{
		"format": func(_ directory, m *manifest, body []byte) []byte {
			m.Format = formatMax + 1
			return body
		},
		"metadata": func(_ directory, _ *manifest, body []byte) []byte {
			return append([]byte(`{"future":[],`), body[1:]...)
		},
		"entry": func(d directory, m *manifest, body []byte) []byte {
			l := &m.Logs[0]
			c := downloader{run: newRun(n.options(d.fs), nil), log: *l}
			noError(t, errors.Join(c.append(raftlog.AppendExported(nil, seglog.Entry{Kind: 99, Version: 1, Term: l.End.Term})), c.closeSegment()))
			l.End.Index++
			return body
		},
	}
	for name, change := range changes {
		d := directory{disk.KillClone(), backupDir}
		m, err := d.readManifest()
		noError(t, err)
		body, err := d.readWhole(d.file(metadataName(m.Run)))
		noError(t, err)
		m.Metadata = content{}
		noError(t, errors.Join(d.stage(m, change(d, m, body)), d.commit()))
		wantRejected(t, d.fs, ErrNewerFormat, name)
	}
}

func TestRestoreRejectsUsedDataDirectory(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	n.backUp(disk)
	used := n.fs.KillClone()
	if _, err := restore(t, disk, used); err == nil || !strings.Contains(err.Error(), "not empty") {
		t.Fatalf("error = %v, want a rejection", err)
	}
	wantContents(t, startNode(t, used), n.contents())
}
