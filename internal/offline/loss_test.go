//go:build integration

package offline_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	mathrand "math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/repairadvice"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/lossrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// These tests apply one check, wantOrdinary, after each command that gives up records.

// A ledger has one batch of one record at each offset below ledgerEnd. Its log starts at
// ledgerStart, and it is compacted below ledgerClean if its kind says so.
const ledgerStart, ledgerClean, ledgerEnd = 2, 20, 64

// ledgerProbe stands for the offset of a record that is no part of the history.
const ledgerProbe = 1000

// ledgerKind is a kind of topic.
type ledgerKind struct{ keyed, compacted bool }

func forEachLedgerKind(t *testing.T, test func(*testing.T, ledgerKind)) {
	t.Parallel()
	for _, kind := range []ledgerKind{{}, {keyed: true}, {compacted: true}, {keyed: true, compacted: true}} {
		t.Run(fmt.Sprintf("%+v", kind), func(t *testing.T) {
			nodetest.InBubble(t, func(t *testing.T) { test(t, kind) })
		})
	}
}

// ledger is a partition with a known history, in a cluster of three nodes.
type ledger struct {
	*nodetest.Cluster
	ledgerKind
	topic *metadata.Topic
	// producers has the producer of each offset. One has written the offsets in ledgerSpread,
	// another all other even offsets, and each of the rest one odd offset.
	producers []batch.ProducerID
	served    []batch.Offset
}

// ledgerSpread are the offsets of a producer whose window reaches across the whole ledger.
var ledgerSpread = []batch.Offset{10, 22, 40, 58}

// sequenceAt returns the sequence of the batch at an offset.
func sequenceAt(offset batch.Offset) uint32 {
	switch before, spread := slices.BinarySearch(ledgerSpread, offset); {
	case spread:
		return uint32(before)
	case offset%2 == 0:
		return uint32(offset/2) - uint32(before)
	}
	return 0
}

// ledgerGroups are the offsets that consumer groups have committed.
var ledgerGroups = []batch.Offset{0, ledgerStart, 11, 25, 50, ledgerEnd}

func groupAt(offset batch.Offset) string { return fmt.Sprintf("at-%02d", offset) }

func ledgerConfig(cfg *node.Config) {
	nodetest.ShortSegments(cfg)
	cfg.Settings.CleanerBackoff, cfg.Settings.OffsetsPartitions = time.Second, 1
}

// newLedger writes a ledger on the given nodes. before, if set, runs before each record.
func newLedger(t *testing.T, kind ledgerKind, before func(*ledger, batch.Offset), places ...int32) *ledger {
	t.Helper()
	l := &ledger{Cluster: nodetest.StartClusterWith(t, 3, ledgerConfig), ledgerKind: kind}
	settings := map[string]string{"min.insync.replicas": "1"}
	if kind.keyed {
		maps.Copy(settings, nodetest.DedupByHeader())
	}
	if kind.compacted {
		maps.Copy(settings, nodetest.CompactedSoon())
	}
	l.topic = l.CreateOn("payments", settings, places...)
	n := l.Node(places[0])
	nodetest.Eventually(t, "a leader", func() bool { return l.leads(places[0]) })
	p, _ := n.Partition(l.topic.ID, 0)
	for offset := range batch.Offset(ledgerEnd) {
		switch {
		case offset == ledgerClean && kind.compacted:
			nodetest.Eventually(t, "compaction", func() bool { return p.Cleaning().CleanPoint == ledgerClean })
			lags := metadata.Settings{"min.compaction.lag.ms": "86400000", "max.compaction.lag.ms": "86400000"}
			nodetest.MustSucceed(t, n.AlterTopic(t.Context(), l.topic, metadata.Change{Set: lags}))
			nodetest.Advance(time.Second)
		case offset == ledgerEnd-4:
			_, err := p.DeleteRecords(t.Context(), ledgerStart)
			nodetest.MustSucceed(t, err)
			l.commitGroups()
			nodetest.Advance(3 * time.Second)
		}
		if before != nil {
			before(l, offset)
		}
		if l.producers = append(l.producers, nodetest.ProducerID(t, n)); slices.Contains(ledgerSpread, offset) {
			l.producers[offset] = l.producers[ledgerSpread[0]]
		} else if offset%2 == 0 {
			l.producers[offset] = l.producers[0]
		}
		if a := l.send(n, offset, l.producers[offset]); a.Err != nil || a.Base != offset {
			t.Fatalf("record %d: %+v", offset, a)
		}
	}
	nodetest.Advance(time.Second)
	l.served = l.read(n)
	return l
}

func (l *ledger) commitGroups() {
	offsets, err := l.Node(1).InternalTopic(l.T.Context(), metadata.OffsetsTopic)
	nodetest.MustSucceed(l.T, err)
	for _, offset := range ledgerGroups {
		nodetest.CommitOffset(l.T, l.Node(l.Leader(offsets, 0)), groupAt(offset), l.topic, 0, int64(offset))
	}
}

// send submits the record of an offset. It has its own record key, except that the tombstone at
// offset 16 deletes the key of offset 6.
func (l *ledger) send(n *nodetest.Node, offset batch.Offset, producer batch.ProducerID) partition.Ack {
	r := kmsg.Record{
		Key: fmt.Appendf(nil, "key %d", offset), Value: fmt.Appendf(nil, "<%d>", offset),
		Headers: []kmsg.Header{{Key: "idempotency-key", Value: fmt.Append(nil, offset)}},
	}
	if offset == 16 {
		r.Key, r.Value = []byte("key 6"), nil
	}
	body := r.AppendTo(nil)[1:] // without the length 0
	b := append(binary.AppendVarint(make([]byte, batch.HeaderSize), int64(len(body))), body...)
	h := batch.PutHeader(b, 1, time.Now().UnixMilli())
	if producer >= 0 {
		clear(b[43:57]) // producer ID, epoch and sequence
		binary.BigEndian.PutUint64(b[43:], uint64(producer))
		binary.BigEndian.PutUint32(b[53:], sequenceAt(offset))
		binary.BigEndian.PutUint32(b[17:], crc32.Checksum(b[21:], crc32.MakeTable(crc32.Castagnoli)))
		h, _ = batch.CheckProduce(b)
	}
	d := make(nodetest.Acks, 1)
	nodetest.Submit(l.T, n, l.topic, &partition.Submission{Batch: b, Header: h, Done: d, Acks: -1})
	return <-d
}

// read returns the offsets that a consumer gets, after checking their values.
func (l *ledger) read(n *nodetest.Node) (offsets []batch.Offset) {
	p, _ := n.Partition(l.topic.ID, 0)
	for at := p.Status().LogStart; at < p.Status().HighWatermark; {
		b, err := p.Read(nil, at, 1, true)
		h, ok := batch.ParseHeader(b)
		if err != nil || !ok {
			l.T.Fatalf("read at offset %d: %d bytes, %v", at, len(b), err)
		}
		for r, err := range record.All(b[batch.HeaderSize:h.Size], h) {
			if string(r.Value) == fmt.Sprintf("<%d>", ledgerProbe) {
				continue
			}
			if err != nil || r.Offset != 16 && string(r.Value) != fmt.Sprintf("<%d>", r.Offset) {
				l.T.Fatalf("offset %d has the value %q, %v", r.Offset, r.Value, err)
			}
			offsets = append(offsets, r.Offset)
		}
		at = h.NextOffset()
	}
	return offsets
}

// fork returns a copy of a stopped ledger.
func (l *ledger) fork() *ledger {
	other := *l
	other.Cluster = nodetest.NewCluster(l.T, 3)
	other.Configure = l.Configure
	for _, id := range l.IDs() {
		other.SetDisk(id, l.CopyOf(id))
	}
	return &other
}

// namedLoss is what a command has told the operator.
type namedLoss struct {
	what          string
	records, keys []offlinelog.OffsetRange
	// groups are the committed offsets that were moved, or that the operator is to move.
	groups map[string]batch.Offset
	// noProducers is set if no snapshot fits the remaining records, so their producers are
	// forgotten.
	noProducers bool
}

func within(ranges []offlinelog.OffsetRange, offset batch.Offset) bool {
	return slices.ContainsFunc(ranges, func(r offlinelog.OffsetRange) bool { return r.First <= offset && offset < r.Next })
}

// wantOrdinary checks the partition that a command has left on the node from. It has lost only what
// was named, can be backed up and moved to the node to, and both replicas deduplicate exactly the
// records that remain. It stops the cluster.
func (l *ledger) wantOrdinary(loss namedLoss, from, to int32) {
	t := l.T
	t.Helper()
	defer l.StopAll()
	t.Log(loss.what)
	nodetest.Eventually(t, loss.what+": a leader", func() bool { return l.leads(from) })
	want := slices.DeleteFunc(slices.Clone(l.served), func(o batch.Offset) bool { return within(loss.records, o) })
	if got := l.read(l.Node(from)); !slices.Equal(got, want) {
		t.Fatalf("%s: the partition serves %v, want %v", loss.what, got, want)
	}
	p, _ := l.Node(from).Partition(l.topic.ID, 0)
	status, groups := p.Status(), map[string]batch.Offset{}
	// Only a lost end takes its counts with it, unless no snapshot is left.
	if want := (keyrules.Counts{Stored: int64(status.HighWatermark)}); l.keyed && !loss.noProducers && status.KeyTotals != want {
		t.Errorf("%s: totals = %+v, want %+v", loss.what, status.KeyTotals, want)
	}
	for _, offset := range ledgerGroups {
		// A group below the old log start was out of range before.
		if moved := min(max(offset, status.LogStart), status.HighWatermark); moved != offset && offset >= l.served[0] {
			groups[groupAt(offset)] = moved
		}
	}
	if !maps.Equal(loss.groups, groups) {
		t.Errorf("%s: the groups %v are moved, want %v", loss.what, loss.groups, groups)
	}
	if err := l.backUp(memfs.New()); err != nil {
		t.Errorf("%s: backup: %v", loss.what, err)
	}

	l.moveReplicas(loss.what, from, to)
	l.wantSameState(loss.what, from, to)
	l.moveReplicas(loss.what, to)
	l.wantLostRange(loss.what, to, loss.lostRange(status.HighWatermark))
	if got := l.read(l.Node(to)); !slices.Equal(got, want) {
		t.Fatalf("%s: the new replica serves %v, want %v", loss.what, got, want)
	}
	l.wantResendsStored(loss, l.Node(to))
	l.wantTruthfulRetries(loss, l.Node(to), status.HighWatermark)
}

// wantTruthfulRetries retries a window of which a part may be lost. No retry is acknowledged with a
// lost record, and one of a remaining batch gets its offset, unless a later batch is lost. end is
// where the log ended after the loss.
func (l *ledger) wantTruthfulRetries(loss namedLoss, n *nodetest.Node, end batch.Offset) {
	l.T.Helper()
	lost := func(offset batch.Offset) bool { return within(loss.records, offset) }
	for i, offset := range ledgerSpread {
		a := l.send(n, offset, l.producers[offset])
		recognized := a.Err == nil && a.Decision.Outcome == dedupe.Duplicate && a.Base == offset
		mayFail := a.Err != nil && slices.ContainsFunc(ledgerSpread[i:], lost)
		storedAgain := a.Err == nil && a.Decision.Outcome == dedupe.Append && a.Base >= end
		truthful := mayFail || recognized && !lost(offset) || storedAgain && lost(offset)
		if !truthful && !loss.noProducers {
			l.T.Errorf("%s: the retry of record %d (lost: %t) gets %+v", loss.what, offset, lost(offset), a)
		}
	}
}

func (l *ledger) moveReplicas(what string, places ...int32) {
	l.T.Helper()
	var nodes []int32
	for _, nodeID := range places {
		nodes = append(nodes, l.Node(nodeID).NodeID())
	}
	n, id := l.Node(places[0]), metadata.PartitionID{Topic: l.topic.ID}
	nodetest.Eventually(l.T, fmt.Sprint(what, ": a move to ", nodes), func() bool {
		p, _ := n.Topics().Placement(id)
		move := metadata.Move{PartitionID: id, Nodes: nodes, Revision: p.Revision, Pinned: true}
		return n.Admin.Reassign(l.T.Context(), []metadata.Move{move}) == nil
	})
	nodetest.Eventually(l.T, fmt.Sprint(what, ": the replicas are on ", nodes), func() bool {
		p, _ := n.Topics().Placement(id)
		return p.Settled() && slices.ContainsFunc(places, l.leads)
	})
}

func (l *ledger) leads(id int32) bool {
	p, open := l.Node(id).Partition(l.topic.ID, 0)
	return open && p.Status().Ready
}

// wantSameState writes a record after a pause, which makes the replicas compare their state.
func (l *ledger) wantSameState(what string, places ...int32) {
	l.T.Helper()
	nodetest.Advance(time.Minute)
	nodetest.MustSucceed(l.T, l.send(l.Node(places[slices.IndexFunc(places, l.leads)]), ledgerProbe, -1).Err)
	nodetest.Advance(time.Second)
	var states []string
	for _, id := range places {
		p, _ := l.Node(id).Partition(l.topic.ID, 0)
		s := p.Status()
		if s.Diverged || s.ChecksumComparison.Offset != s.HighWatermark-1 {
			l.T.Errorf("%s: the last comparison on node %d is %+v", what, id, s.ChecksumComparison)
		}
		states = append(states, fmt.Sprintf("%d producers, %d keys, %+v", s.Producers, s.KeysHeld, s.Compaction))
	}
	if len(slices.Compact(states)) > 1 {
		l.T.Errorf("%s: the replicas have the states %q", what, states)
	}
}

// wantResendsStored checks that a record is stored again if and only if it is lost, or may be if
// its key or its producer was named as forgotten. It retries the batches at odd offsets, and
// resends the other records of a keyed topic without a producer.
func (l *ledger) wantResendsStored(loss namedLoss, n *nodetest.Node) {
	l.T.Helper()
	p, _ := n.Partition(l.topic.ID, 0)
	var stored, want []batch.Offset
	for offset := range batch.Offset(ledgerEnd) {
		producer := l.producers[offset]
		if offset%2 == 0 && !l.keyed {
			continue
		} else if offset%2 == 0 {
			producer = -1
		}
		end := p.Status().HighWatermark
		a := l.send(n, offset, producer)
		if a.Err != nil {
			l.T.Fatalf("%s: resend of record %d: %+v", loss.what, offset, a)
		}
		if a.Base == end {
			stored = append(stored, offset)
		}
		forgotten := within(loss.keys, offset) || !l.keyed
		if producer >= 0 {
			forgotten = forgotten && loss.noProducers
		}
		if within(loss.records, offset) || forgotten && a.Base == end {
			want = append(want, offset)
		}
	}
	if !slices.Equal(stored, want) {
		l.T.Errorf("%s: the resends of %v are stored, want %v", loss.what, stored, want)
	}
}

// ledgerSource reads a cluster for a backup.
type ledgerSource struct {
	*nodetest.Cluster
	backup.Source // for transactions, which these clusters do not have
}

func (s ledgerSource) node(id int32) *nodetest.Node {
	running := s.Running()
	return running[slices.IndexFunc(running, func(n *nodetest.Node) bool { return id == backup.AnyNode || n.NodeID() == id })]
}

func (s ledgerSource) ReadMetadata(ctx context.Context, a adminapi.ReadMetadataArguments) (adminapi.Chunk, error) {
	return s.node(backup.AnyNode).ReadMetadata(ctx, a)
}

func (s ledgerSource) DescribeLog(ctx context.Context, node int32, a adminapi.DescribeLogArguments) (adminapi.LogRange, error) {
	return s.node(node).DescribeLog(ctx, a)
}

func (s ledgerSource) ReadLog(ctx context.Context, node int32, a adminapi.ReadLogArguments) (adminapi.Chunk, error) {
	return s.node(node).ReadLog(ctx, a)
}

func (l *ledger) backUp(to vfs.FS) error {
	_, err := backup.Run(l.T.Context(), backup.Options{
		FS: to, Dir: "backup", Source: ledgerSource{Cluster: l.Cluster}, Timeout: 10 * time.Second,
		Now: time.Now, After: time.After, Progress: &backup.Progress{},
	})
	return err
}

// wantSound checks a stopped node as check-data does.
func (l *ledger) wantSound(what string, id int32) {
	l.T.Helper()
	found, err := offline.Inspect(nodetest.OfflineEnv(l.Disk(id), l.Boot(id)), nodetest.Config.Dir)
	nodetest.MustSucceed(l.T, err)
	for _, g := range found.Groups {
		if !g.Opens || g.Salvageable || len(g.Findings)+len(g.Unfinished) > 0 {
			l.T.Fatalf("%s: Inspect = %+v, want a sound partition", what, g)
		}
	}
}

// ledgerFault is a place of corruption in a replica.
type ledgerFault struct {
	name        string
	needs       ledgerKind
	corrupt     func(*testing.T, vfs.FS)
	noProducers bool
}

func (k ledgerKind) has(needs ledgerKind) bool {
	return (k.keyed || !needs.keyed) && (k.compacted || !needs.compacted)
}

func inRecords(offsets ...int) func(*testing.T, vfs.FS) {
	return func(t *testing.T, fs vfs.FS) {
		for _, offset := range offsets {
			nodetest.FlipInLog(t, fs, fmt.Sprintf("<%d>", offset), 0)
		}
	}
}

func withoutFiles(suffix string) func(*testing.T, vfs.FS) {
	return func(t *testing.T, fs vfs.FS) {
		for _, name := range nodetest.FilesOf(t, fs, 1, suffix) {
			nodetest.MustSucceed(t, fs.Remove(name))
		}
	}
}

// withoutStart removes the snapshot of the first segment, which a log that was repaired at cluster
// version 2 may lack.
func withoutStart(t *testing.T, fs vfs.FS) { nodetest.RemoveFirst(t, fs, ".base") }

var ledgerFaults = []ledgerFault{
	{name: "a sealed segment", corrupt: inRecords(31)},
	{name: "the last record", corrupt: inRecords(ledgerEnd - 1)},
	{name: "both ends", corrupt: inRecords(24, ledgerEnd-1)},
	{name: "a missing segment", corrupt: func(t *testing.T, fs vfs.FS) {
		nodetest.MustSucceed(t, fs.Remove(nodetest.FilesOf(t, fs, 1, ".log")[1]))
	}},
	{name: "the first snapshot", corrupt: withoutStart, needs: ledgerKind{compacted: true}},
	{name: "all snapshots", corrupt: withoutFiles(".base"), needs: ledgerKind{compacted: true}, noProducers: true},
	{name: "a keys frame", needs: ledgerKind{keyed: true}, corrupt: func(t *testing.T, fs vfs.FS) { nodetest.FlipInLog(t, fs, "<30>", nodetest.InKeysFrame-4) }},
	{name: "the key runs", corrupt: nodetest.FlipRuns, needs: ledgerKind{keyed: true}},
	{name: "the prefix", corrupt: withoutFiles(".prefix"), needs: ledgerKind{compacted: true}},
	{name: "the manifest", corrupt: withoutFiles(prefix.ManifestName), needs: ledgerKind{compacted: true}},
}

func (f ledgerFault) named(plan offline.DiscardPlan) namedLoss {
	loss := plan.Partition.Loss
	named := namedLoss{
		what: f.name, records: append([]offlinelog.OffsetRange{loss.Head, loss.Tail}, loss.Gaps...), keys: loss.Keys,
		groups: map[string]batch.Offset{}, noProducers: f.noProducers,
	}
	for _, g := range plan.Groups {
		named.groups[g.Name] = g.Resume
	}
	return named
}

func (l *ledger) acceptLoss(fs vfs.FS, boot byte) (offline.DiscardPlan, error) {
	return offline.DiscardCorrupt(nodetest.OfflineEnv(fs, boot), nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed)
}

func TestAcceptLossLeavesOrdinaryPartition(t *testing.T) {
	forEachLedgerKind(t, func(t *testing.T, kind ledgerKind) {
		// Half of the kinds get membership entries and checksums, which a new snapshot must fit.
		intact := newLedger(t, kind, func(l *ledger, offset batch.Offset) {
			if replicas := map[batch.Offset][]int32{30: {1, 2}, 33: {1}}[offset]; replicas != nil && kind.keyed != kind.compacted {
				l.moveReplicas("history", replicas...)
			} else if offset == 32 {
				nodetest.Advance(time.Minute)
			}
		}, 1)
		intact.StopAll()
		for _, fault := range ledgerFaults {
			if !kind.has(fault.needs) {
				continue
			}
			l := intact.fork()
			fault.corrupt(t, l.Disk(1))
			plan, err := l.acceptLoss(l.Disk(1), 0)
			if err != nil {
				t.Errorf("%s: %v", fault.name, err)
				continue
			}
			l.wantSound(fault.name, 1)
			l.StartAll()
			l.wantOrdinary(fault.named(plan), 1, 2)
		}
	})
}

// A log without a snapshot at its start is reported, served, and repaired without a loss.
func TestMissingFirstSnapshotIsReportedAndRepaired(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		l := newLedger(t, ledgerKind{keyed: true}, nil, 1)
		defer l.StopAll()
		p, _ := l.Node(1).Partition(l.topic.ID, 0)
		_, err := p.DeleteRecords(t.Context(), ledgerClean)
		nodetest.MustSucceed(t, err)
		nodetest.Advance(time.Second)
		l.served = l.read(l.Node(1))
		l.Stop(1)
		withoutStart(t, l.Disk(1))
		found, err := offline.Inspect(nodetest.OfflineEnv(l.Disk(1), 0), nodetest.Config.Dir)
		nodetest.MustSucceed(t, err)
		if !slices.ContainsFunc(found.Groups, func(g offline.GroupInspection) bool { return g.Opens && g.Salvageable && len(g.Findings) == 1 }) {
			t.Errorf("Inspect = %+v, want one finding in a partition that opens", found.Groups)
		}
		l.CollectLogs()
		nodetest.MustSucceed(t, l.Start(1))
		if nodetest.Eventually(t, "a leader", func() bool { return l.leads(1) }); l.Log(1).Count("oncemq accept-loss") != 1 {
			t.Errorf("the log does not say once what to do:\n%s", l.Log(1))
		}
		if got := l.read(l.Node(1)); !slices.Equal(got, l.served) {
			t.Errorf("the partition serves %v, want %v", got, l.served)
		}
		nodetest.Eventually(t, "the status names accept-loss", func() bool {
			return repairadvice.ForPartition(l.topic, 0, l.Node(1).Leaders(), l.Node(1).Up) == repairadvice.AcceptLoss(l.topic.Name, 0, 1)
		})
		l.Stop(1)
		plan, err := l.acceptLoss(l.Disk(1), 0)
		if loss := plan.Partition.Loss; err != nil || loss.Records() > 0 || loss.Truncates || len(loss.Keys) > 0 {
			t.Fatalf("DiscardCorrupt = %+v, %v, want no loss", loss, err)
		}
		nodetest.MustSucceed(t, l.Start(1))
		l.wantOrdinary(namedLoss{what: "repaired"}, 1, 2)
	})
}

// The process or the machine stops before an operation. The repeated command names the same loss
// and the same groups, and leaves the same files.
func TestInterruptedAcceptLossNamesTheSameLoss(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		intact, rng := newLedger(t, ledgerKind{keyed: true, compacted: true}, nil, 1), mathrand.New(mathrand.NewPCG(1, 1))
		intact.StopAll()
		for n, fault := range ledgerFaults {
			l := intact.fork()
			fault.corrupt(t, l.Disk(1))
			mem := l.Disk(1).(*memfs.FS).CrashClone(100, rng) // makes all of it durable
			l.SetDisk(1, mem)
			var crashed [][2]*memfs.FS // by boot
			plan, err := l.acceptLoss(errfs.Wrap(mem, nodetest.OnOp(func(op errfs.Op) {
				if !slices.Contains([]errfs.Kind{errfs.OpRead, errfs.OpList, errfs.OpSize, errfs.OpOpen, errfs.OpClose}, op.Kind) {
					crashed = append(crashed, [2]*memfs.FS{mem.KillClone(), mem.CrashClone(50, rng)})
				}
			})), 0)
			nodetest.MustSucceed(t, err)
			want, files := fmt.Sprint(fault.named(plan)), l.derivedFiles()
			for i := n % *nodetest.Stride; i < len(crashed); i += *nodetest.Stride {
				for boot, fs := range crashed[i] {
					what := fmt.Sprintf("%s, crash %d of %d, boot %d", fault.name, i, len(crashed), boot)
					l.SetDisk(1, fs)
					l.SetBoot(1, byte(boot))
					again, err := l.acceptLoss(fs, byte(boot))
					// Only the last step, which follows the report, leaves nothing to repeat.
					finished := err != nil && strings.Contains(err.Error(), "not corrupt") && i >= len(crashed)-3
					if got := fmt.Sprint(fault.named(again)); !finished && (err != nil || got != want) {
						t.Fatalf("%s: the loss is %s, %v, want %s", what, got, err, want)
					}
					if l.wantSound(what, 1); l.derivedFiles() != files {
						t.Fatalf("%s: the files are\n%s\nwant\n%s", what, l.derivedFiles(), files)
					}
				}
			}
		}
	})
}

// derivedFiles describes the snapshots, the prefix and the key runs of the replica on node 1.
func (l *ledger) derivedFiles() string {
	var text strings.Builder
	for _, name := range nodetest.FilesOf(l.T, l.Disk(1), 1, ".base") {
		fmt.Fprintf(&text, "%s %08x\n", name, crc32.ChecksumIEEE(nodetest.Content(l.T, l.Disk(1), name)))
	}
	found, err := offline.Inspect(nodetest.OfflineEnv(l.Disk(1), l.Boot(1)), nodetest.Config.Dir)
	nodetest.MustSucceed(l.T, err)
	p := found.Groups[slices.IndexFunc(found.Groups, func(g offline.GroupInspection) bool { return g.Group == 1 })]
	fmt.Fprintf(&text, "offsets %d to %d, prefix %x, keys below %d:", p.LogStart, p.Next, p.PrefixDigest, p.Prefix.KeysEnd)
	for _, run := range p.Prefix.Runs {
		fmt.Fprintf(&text, " %d from %d", run.Records, run.First)
	}
	return text.String()
}

func TestSkipCorruptLeavesOrdinaryPartition(t *testing.T) {
	forEachLedgerKind(t, func(t *testing.T, kind ledgerKind) {
		original, intact := newLedger(t, kind, nil, 1), memfs.New()
		nodetest.MustSucceed(t, original.backUp(intact))
		original.StopAll()
		for _, fault := range []struct {
			needs ledgerKind
			// The files that end with one of these, or contain it, are corrupt.
			texts       []string
			noProducers bool
		}{
			{texts: []string{"<31>"}},
			{texts: []string{"<63>"}},
			{texts: []string{"<24>", "<63>"}},
			{texts: []string{".keys"}, needs: ledgerKind{keyed: true}},
			{texts: []string{".prefix"}, needs: ledgerKind{compacted: true}},
		} {
			if !kind.has(fault.needs) {
				continue
			}
			l, copied := original.fork(), intact.KillClone()
			names, err := copied.List("backup/files")
			nodetest.MustSucceed(t, err)
			for _, name := range names {
				nodetest.RewriteFile(t, copied, "backup/files/"+name, func(b []byte) []byte {
					if slices.ContainsFunc(fault.texts, func(s string) bool { return strings.HasSuffix(name, s) || bytes.Contains(b, []byte(s)) }) {
						b[len(b)/2] ^= 1
					}
					return b
				})
			}
			l.wantOrdinary(l.restore(copied, fmt.Sprint(fault.texts)), 1, 2)
		}
	})
}

// restore replaces the cluster with a restored node and one that joins it.
func (l *ledger) restore(from vfs.FS, what string) namedLoss {
	l.T.Helper()
	l.ShrinkTo(2)
	l.SetDisk(1, memfs.New())
	l.SetDisk(2, memfs.New())
	r, err := backup.Restore(l.T.Context(), backup.RestoreOptions{
		BackupFS: from, Dir: "backup", FS: l.Disk(1), Data: nodetest.Config.Dir, SkipCorrupt: true, Random: rand.Reader, Progress: &backup.Progress{},
	})
	nodetest.MustSucceed(l.T, err)
	ranges := func(skipped []backup.SkippedRecords) (ranges []offlinelog.OffsetRange) {
		for _, s := range skipped {
			ranges = append(ranges, offlinelog.OffsetRange{First: batch.Offset(s.From), Next: batch.Offset(s.To)})
		}
		return ranges
	}
	l.wantSound(what, 1)
	l.Configure = func(cfg *node.Config) {
		ledgerConfig(cfg)
		if cfg.Founders = nil; cfg.PeerAddress != l.Address(1) {
			cfg.Join = l.Addresses(1)
		}
	}
	nodetest.MustSucceed(l.T, l.Start(1))
	loss := namedLoss{what: what, records: ranges(r.Skipped), keys: ranges(r.ForgottenKeys), groups: map[string]batch.Offset{}}
	for _, offset := range ledgerGroups {
		if now := batch.Offset(committedOffsets(l.T, l.Node(1), "payments", groupAt(offset))[0]); now != offset {
			loss.groups[groupAt(offset)] = now
		}
	}
	nodetest.MustSucceed(l.T, l.Start(2))
	return loss
}

// The survivor misses the last records, and has corruption that nothing has read yet.
func TestRecoverLeavesOrdinaryPartition(t *testing.T) {
	forEachLedgerKind(t, func(t *testing.T, kind ledgerKind) {
		intact := newLedger(t, kind, func(l *ledger, offset batch.Offset) {
			if offset == ledgerEnd-4 {
				l.Stop(3)
			}
		}, 1, 2, 3)
		intact.StopAll()
		for _, fault := range []ledgerFault{
			{name: "no corruption", corrupt: func(*testing.T, vfs.FS) {}},
			{name: "the first snapshot", corrupt: withoutStart},
			{name: "the key runs", corrupt: nodetest.FlipRuns, needs: ledgerKind{keyed: true}},
		} {
			if !kind.has(fault.needs) {
				continue
			}
			l := intact.fork()
			fault.corrupt(t, l.Disk(3))
			_, err := l.RecoverMetadata(3, 1, 2)
			nodetest.MustSucceed(t, err)
			nodetest.MustSucceed(t, l.Start(3))
			r, err := l.Node(3).Admin.Recover(t.Context(), nodetest.Lose(1, 2))
			nodetest.MustSucceed(t, err)
			row := r.Partitions[slices.IndexFunc(r.Partitions, func(p adminapi.RecoveredPartition) bool { return p.Topic == "payments" })]
			loss := namedLoss{what: fault.name, groups: map[string]batch.Offset{}}
			loss.records = []offlinelog.OffsetRange{{First: batch.Offset(*row.NextOffset), Next: ledgerEnd}}
			if fault.needs.keyed { // the node logs these
				loss.keys = []offlinelog.OffsetRange{{Next: ledgerStart}}
				if kind.compacted {
					loss.keys[0].Next = ledgerClean
				}
			}
			for _, g := range r.Groups {
				loss.groups[g.Group] = batch.Offset(g.NextOffset)
			}
			l.Leader(l.topic, 0)
			l.SetDisk(1, memfs.New())
			nodetest.MustSucceed(t, l.Start(1))
			l.wantOrdinary(loss, 3, 1)
		}
	})
}

// Both replicas are corrupt. accept-loss on the chosen one is interrupted, and must not pass for
// the recovery that is still due. Neither must the high term that the first round leaves to the
// second.
func TestInterruptedAcceptLossOnKeptSurvivor(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		for round := range 2 {
			m.AwaitSettled(2, 3)
			topic := m.Topic()
			m.StopAll()
			nodetest.CorruptBatch(t, m.Disk(2), topic, 1)
			nodetest.CorruptBatch(t, m.Disk(3), topic, 1)
			m.MustRestart(1, 2, 3)
			r, err := m.Node(1).Admin.Recover(t.Context(), adminapi.RecoverArguments{Keep: []adminapi.KeptReplica{{Topic: "payments", Node: 2}}})
			if err != nil || r.Count != 1 {
				t.Fatalf("round %d: Recover = %+v, %v, want one partition", round, r, err)
			}
			m.Stop(2)
			errBroken := errors.New("broken pipe")
			_, err = offline.DiscardCorrupt(nodetest.OfflineEnv(m.Disk(2), m.Boot(2)), nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, func(offline.DiscardPlan) error {
				return errBroken
			})
			if !errors.Is(err, errBroken) {
				t.Fatalf("round %d: DiscardCorrupt = %v, want the error of the report", round, err)
			}
			m.Restart(2)
			m.WantFollowed(r.Partitions[0].Remedy, "accept-loss")
			m.Written = 1
		}
		m.AwaitSettled(2, 3)
	})
}

// A backup must be able to tell that any partition may have lost records with the write-ahead log.
func TestDiscardWALMakesTermsJump(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.CrashWithWAL(t)
		nodetest.CorruptFrame(t, c.FS, "gap 3")
		_, err := offline.DiscardWAL(nodetest.OfflineEnv(c.FS, 2), nodetest.Config.Dir, nodetest.ConfirmedWAL)
		nodetest.MustSucceed(t, err)
		nodetest.Close(t, nodetest.Open(t, c.FS, 2))
		dir := nodetest.ReplayedDir(t, c.FS, 2)
		defer dir.Close()
		for name, topic := range c.Topics {
			if recorded, _ := dir.State.Group(raftid.Group(topic.Partitions[0].Group)); recorded.Term <= raftlog.ForcedTermJump {
				t.Errorf("%s is in term %d, want a jump", name, recorded.Term)
			}
		}
	})
}

// The replay that replaces snapshots offline gives the bytes that the replicas write.
func TestOfflineReplayMatchesTheReplicas(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		l := newLedger(t, ledgerKind{keyed: true}, nil, 1)
		defer l.StopAll()
		set := metadata.Settings{"message.timestamp.type": "LogAppendTime", "dedup.window.ms": "60000", "dedup.window.min.ms": "60000"}
		nodetest.MustSucceed(t, l.Node(1).AlterTopic(t.Context(), l.topic, metadata.Change{Set: set}))
		l.moveReplicas("two replicas", 1, 2)
		l.Stop(1)
		nodetest.MustSucceed(t, l.Start(1))
		nodetest.Eventually(t, "a leader", func() bool { return l.leads(1) || l.leads(2) })
		both := []int32{1, 2}
		n := l.Node(both[slices.IndexFunc(both, l.leads)])
		for i := range batch.Offset(100) { // duplicates at first, and then more producers than a partition keeps
			if nodetest.MustSucceed(t, l.send(n, 2*i+1, nodetest.ProducerID(t, n)).Err); i == 40 {
				nodetest.Advance(16 * time.Minute)
			}
		}
		nodetest.Advance(time.Second)
		l.StopAll()
		segment := nodetest.FilesOf(t, l.Disk(1), 1, ".log")[0]
		header, _, err := seglog.ReadHeader(l.Disk(1), segment)
		nodetest.MustSucceed(t, err)
		cfg := seglog.Config{FS: l.Disk(1), Dir: filepath.Dir(segment), Identity: header.Identity}

		snapshots := map[raftid.Index]snapshot.Snapshot{}
		for _, name := range nodetest.FilesOf(t, cfg.FS, 1, ".base") {
			snap, err := snapshot.Read(cfg.FS, name, sections.Schema)
			nodetest.MustSucceed(t, err)
			snapshots[snap.Index] = snap
		}
		state, err := lossrules.Rules{}.Load(snapshots[slices.Min(slices.Collect(maps.Keys(snapshots)))])
		nodetest.MustSucceed(t, err)
		seen, compared := map[seglog.Kind]bool{}, map[seglog.Kind]bool{}
		_, err = seglog.Inspect(cfg, seglog.OpenOptions{
			Visit: func(index raftid.Index, e seglog.Entry, h batch.Header) error {
				seen[e.Kind] = true
				nodetest.MustSucceed(t, state.Apply(e, h))
				if snap, ok := snapshots[index]; ok {
					var replayed snapshot.Snapshot
					state.Encode(&replayed)
					if !bytes.Equal(replayed.Body, snap.Body) || !maps.EqualFunc(replayed.Sections, snap.Sections, bytes.Equal) {
						t.Fatalf("the replay differs from the snapshot at index %d", index)
					}
					maps.Copy(compared, seen)
				}
				return nil
			},
		})
		nodetest.MustSucceed(t, err)
		for _, kind := range []seglog.Kind{seglog.KindClock, seglog.KindEvict, seglog.KindLeaderChange, seglog.KindKeySettings, seglog.KindDuplicates} {
			if !compared[kind] {
				t.Errorf("no entry of kind %d precedes a snapshot", kind)
			}
		}
	})
}
