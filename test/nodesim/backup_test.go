//go:build integration

package nodesim

import (
	"context"
	"errors"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// In these episodes the operator follows docs/operate.md. Most end with the loss of all nodes and a
// restore, so that the checker judges what the backup holds.

const (
	// backupHost is the machine whose dataDir holds the backup. It runs no broker.
	backupHost nodeID = 200
	// partitionFiles is in the path of all files of a backup but its manifest and its metadata.
	partitionFiles = "-"
	prefixManifest = "prefix.manifest"
)

// overtakenCut is the error of a backup that could not keep transactions whole in five attempts,
// because compaction removed the entries that it still needed. The drills compact every second.
var overtakenCut = regexp.MustCompile(`keep transactions whole: .* deletes records faster`)

// backUpIncrementally updates a backup under load, while the leaders change.
func (s *drill) backUpIncrementally() {
	s.addConsumedTopic()
	b := s.newBackup()
	for range 3 {
		victim := s.anyMember()
		s.end(s.anyEnding(), victim)
		s.startAll(victim)
		pause(s.d.between(0, 4*time.Second))
		b.run(nil)
	}
	b.restore(false)
}

// flipBitInBackup requires that the next run repairs an older file, or else reports it.
func (s *drill) flipBitInBackup() {
	s.addConsumedTopic()
	b := s.newBackup()
	s.corrupt(backupHost, flippedBit, nil, pick(s.d, partitionFiles, partitionFiles, ""))
	pause(s.d.between(0, 4*time.Second))
	if !b.finish(backup.ErrCorrupt) {
		b = s.newBackup()
	}
	b.restore(false)
}

// backUpAfterLoss requires that a backup keeps the records that accept-loss gives up later.
func (s *drill) backUpAfterLoss() {
	t := s.createOnlyReplica()
	b := s.newBackup()
	var earlier history
	s.record(func(h *history) { earlier = *h })
	s.corruptOnlyReplica(t, pick(s.d, allHarms...), pick(s.d, oldRecords, ""))
	if !s.repair() {
		return
	}
	if s.d.chance(50) {
		s.fill(t) // the log grows past the end of the backup again
	}
	updated := b.finish(backup.ErrDiverged)
	s.note("the accepted loss no longer excuses any record")
	s.record(func(h *history) {
		for _, l := range h.losses[len(earlier.losses):] {
			excuseLogStart(h.ops, l)
		}

		h.losses = earlier.losses
		h.undone = earlier.undone
		h.tears = earlier.tears

		// A backup keeps lost records, but it follows the cluster in forgetting idempotency keys.
		if !updated {
			h.duplicates = earlier.duplicates
		}
	})
	s.topics = append(s.topics, t)
	b.restore(false)
}

// excuseLogStart moves the log start back in the reads that have seen it raised by a loss. They were
// right until a restore undid the loss. The rules still apply to the records that they returned.
func excuseLogStart(ops []*op, l loss) {
	for _, o := range ops {
		sawLoss := o.kind == fetch && o.topic == l.topic && o.partition == l.partition && o.end >= l.at
		if sawLoss && l.first < o.logStart && o.logStart <= l.next {
			o.logStart = l.first
		}
	}
}

// restoreCorruptBackup ends in restore --skip-corrupt, which must lose only what it lists.
func (s *drill) restoreCorruptBackup() {
	s.addConsumedTopic()
	b := s.newBackup()
	pause(s.d.between(0, 4*time.Second))
	if s.d.chance(70) {
		s.stopClients() // the restore must then list whatever it loses
	}
	b.finish(nil)

	// Only the newest segment costs the end of a log, and with it the markers of earlier records.
	if s.d.chance(70) {
		s.corrupt(backupHost, flippedBit, nil, b.newestSegment(s.topics[len(s.topics)-1]))
	}
	for range 1 + s.d.IntN(3) {
		s.corrupt(backupHost, pick(s.d, allHarms...), nil, partitionFiles)
	}
	b.restore(true)
}

// corruptDuringBackup harms an only replica whose node still keeps the files that a backup has read,
// although compaction has replaced them since.
func (s *drill) corruptDuringBackup() {
	t := s.createOnlyReplica()
	b := s.newBackup()
	s.fill(t)

	// Only compaction and idempotency keys give a partition a manifest.
	within := ""
	if _, ok := imageOf(s.machines[t.spec.replicas[0][0]].disk)[dataDir+s.directoryOf(t)+prefixManifest]; ok && s.d.chance(70) {
		within = prefixManifest
	}
	s.corruptOnlyReplica(t, pick(s.d, allHarms...), within)
	s.replicate(t)
	b.finish(backup.ErrDiverged)
}

// addConsumedTopic gives the clients a topic with several segments, which readerGroup has read.
func (s *drill) addConsumedTopic() {
	t := s.createWith(s.feature, "receipts", topicSpec{replicas: s.anyPlacement(2)})
	s.fillAndConsume(t)
	s.addClients(t)
	if t.queue != nil && s.d.chance(70) {
		pause(reportEvery)
	}
}

// drillBackup is the backup on backupHost. It implements backup.Source.
type drillBackup struct {
	*drill
	asOf     time.Duration // when the last successful run began
	failures atomic.Int64  // selects the member that stands for backup.AnyNode
	// downtime passes between the loss of the nodes and the restore, which brings undelete back.
	downtime time.Duration
	undelete []backup.Undeletion
}

// newBackup makes a backup in a new directory.
func (s *drill) newBackup() *drillBackup {
	s.addMachine(backupHost, memfs.New())
	b := &drillBackup{drill: s}
	b.finish(nil)
	return b
}

// newestSegment returns the name of the backup's last segment of partition 0 of a topic.
func (b *drillBackup) newestSegment(t *drillTopic) (newest string) {
	group := path.Base(b.directoryOf(t))
	for name := range imageOf(b.machines[backupHost].disk) {
		if strings.Contains(name, group) && path.Ext(name) == ".segment" {
			newest = max(newest, name)
		}
	}
	return newest
}

// finish repeats run until it is not interrupted, and reports whether it has succeeded.
func (b *drillBackup) finish(allowed error) bool {
	for {
		if succeeded, interrupted := b.run(allowed); !interrupted {
			return succeeded
		}
	}
}

// run runs `oncemq backup`, which may fail with the allowed error. The command then is killed or
// loses power, either at a random write or after its last.
func (b *drillBackup) run(allowed error) (succeeded, interrupted bool) {
	d, m, began := b.d.fork(), b.machines[backupHost], b.now()
	how, interrupts := pick(d, byKill, byPowerCut), d.chance(40)
	crash := &interrupter{d: d.fork(), crash: func() *memfs.FS { return remains(m.disk, how, d) }}
	options := backup.Options{
		FS: errfs.Wrap(m.disk, crash), Dir: dataDir, Source: b, Timeout: 30 * time.Second,
		Now: m.clock.Now, After: time.After, Progress: &backup.Progress{},
	}
	summary, err := backup.Run(context.Background(), options)
	if err != nil && overtakenCut.MatchString(err.Error()) {
		b.counts["backup: repeated without cleaners"]++
		b.alter(allBrokers, "log.cleaner.threads", "0")
		summary, err = backup.Run(context.Background(), options)
		b.alter(allBrokers, "log.cleaner.threads", "1")
	}

	b.note("the backup that began at %s ends with error %v", seconds(began), err)
	switch {
	case err != nil && !errors.Is(err, allowed):
		b.violate(deadEnd, "backup: %v", err)
	case interrupts && crash.left != nil:
		b.note("the command %s before it is done", how)
		b.counts["backup: interrupted"]++
		m.disk = crash.left
		return false, true
	case err != nil:
		b.counts["backup: rejected"]++
	default:
		b.counts["backup: completed"]++
		b.counts["backup: corrupt files replaced"] += len(summary.CorruptFiles)
		b.asOf = began
	}
	m.disk = crash.crash()
	return err == nil, false
}

// restore loses all nodes, and restores the backup as a cluster of three. Each topic must return to
// its replication factor without a command.
func (b *drillBackup) restore(skipCorrupt bool) {
	factors := b.replicationFactors()
	if b.restoreAlone(skipCorrupt) {
		b.growBack(factors)
	}
}

// growBack joins two nodes to the restored one.
func (b *drillBackup) growBack(factors map[string]int) {
	b.joinSingleNode(defaultRetention)
	if !b.repair() {
		return
	}
	b.checkFactors(factors)
	b.verify(b.topics...)

	// The other nodes must be able to serve everything.
	for _, topic := range slices.Sorted(maps.Keys(factors)) {
		if factors[topic] < len(nodes) {
			b.setReplicationFactor(topic, len(nodes))
		}
	}
	if b.repair() {
		b.end(bySignal, 1)
		b.verify(b.topics...)
	}
}

// replicationFactors returns the fewest replicas that a partition of each topic has.
func (s *drill) replicationFactors() map[string]int {
	s.awaitStart(1)
	factors := map[string]int{}
	for _, t := range s.machines[1].process.Load().broker.Load().Node.Topics().All() {
		factors[t.Name] = len(s.members)
		for _, p := range t.Partitions {
			factors[t.Name] = min(factors[t.Name], p.ReplicationFactor())
		}
	}
	return factors
}

func (s *drill) checkFactors(want map[string]int) {
	if got := s.replicationFactors(); !maps.Equal(got, want) {
		s.violate(factorForgotten, "the topics have %v replicas, want %v", got, want)
	}
}

// restoreAlone loses all nodes, and restores the backup on node 1. The operator has not saved the
// static settings, and by the defaults all records have expired.
func (b *drillBackup) restoreAlone(skipCorrupt bool) bool {
	pause(b.d.between(0, 2*time.Second)) // the clients write records that the backup lacks
	b.stopClients()
	b.end(byPowerCut, b.members...)
	clear(b.suspects)
	for _, id := range b.members {
		b.machines[id].disk = b.newDisk()
	}
	pause(b.downtime)
	b.note("the operator restores the backup")
	env := b.offlineEnv(1)
	restored, err := backup.Restore(context.Background(), backup.RestoreOptions{
		BackupFS: b.machines[backupHost].disk, Dir: dataDir, FS: env.FS, Data: dataDir, SkipCorrupt: skipCorrupt,
		Undelete: b.undelete, Random: b.random, Boot: env.Boot, Progress: &backup.Progress{},
	})
	if err != nil {
		b.violate(deadEnd, "restore: %v", err)
		return false
	}
	how := pick(b.d, byKill, byPowerCut)
	b.boot(1, how, remains(b.machines[1].disk, how, b.d.fork()))
	b.confirmRestore(restored, b.asOf)
	b.doubtOffsets()
	b.members, b.settings, b.machines[1].configure = nodes[:1], defaultRetention, alone

	b.startAll(1)
	b.awaitStart(1)
	if b.downtime == 0 {
		b.endRetentionPause()
	}
	pause(2 * time.Second) // retention runs
	for _, t := range b.topics {
		t.forgetLeaders()
		if t.bookings != nil {
			t.bookings.forgetLeaders()
		}
		b.checkPosition(t)
	}
	return !b.hasFailed()
}

// endRetentionPause backdates the first start of the restored node, so that only the inherited settings
// keep its records.
func (b *drillBackup) endRetentionPause() {
	n := b.machines[1].process.Load().broker.Load().Node
	change := metadata.Change{Set: metadata.Settings{metadata.RestoreNote: "0"}}
	b.eventually("retention resumes", func() bool { return n.AlterNodes(context.Background(), metadata.AllNodes, change) == nil })
}

// forgetLeaders restarts the clients of a restored topic, whose leader epochs may be lower now.
func (t *drillTopic) forgetLeaders() {
	t.leaders = slices.Repeat([]leadership{{leader: 1}}, len(t.leaders))
}

func (b *drillBackup) ReadMetadata(_ context.Context, a adminapi.ReadMetadataArguments) (adminapi.Chunk, error) {
	return callSource(b, backup.AnyNode, adminapi.ReadMetadata, a)
}

func (b *drillBackup) DescribeLog(_ context.Context, to int32, a adminapi.DescribeLogArguments) (adminapi.LogRange, error) {
	// A share group's topic is copied late, so that it has finished records whose dead letters the
	// backup lacks.
	if slices.ContainsFunc(b.queued, func(t *drillTopic) bool { return t.topic.id == a.Topic }) {
		pause(time.Second)
	}
	return callSource(b, to, adminapi.DescribeLog, a)
}

func (b *drillBackup) ReadLog(_ context.Context, to int32, a adminapi.ReadLogArguments) (adminapi.Chunk, error) {
	return callSource(b, to, adminapi.ReadLog, a)
}

func (b *drillBackup) PauseCommits(context.Context) (adminapi.Pause, error) {
	return callSource(b, backup.AnyNode, adminapi.PauseCommits, struct{}{})
}

func (b *drillBackup) ResumeCommits(_ context.Context, p adminapi.Pause) error {
	_, err := callSource(b, backup.AnyNode, adminapi.ResumeCommits, p)
	return err
}

func (b *drillBackup) DescribeEnds(_ context.Context, to int32, a adminapi.DescribeEndsArguments) (adminapi.Ends, error) {
	return callSource(b, to, adminapi.DescribeEnds, a)
}

// callSource makes a call of backup.Source. It pauses first, so that the cluster writes, rolls and
// compacts during a run.
func callSource[A, R any](b *drillBackup, to int32, operation adminapi.Operation[A, R], arguments A) (R, error) {
	pause(50 * time.Millisecond)
	if to != backup.AnyNode {
		return operate(b.drill, nodeID(to), operation, arguments)
	}
	failures := b.failures.Load()
	result, err := operate(b.drill, b.members[int(failures)%len(b.members)], operation, arguments)
	if err != nil {
		b.failures.CompareAndSwap(failures, failures+1)
	}
	return result, err
}
