package nodesim

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// In these episodes the operator follows docs/operate.md. Each ends with the loss of all nodes and a
// restore, so that the checker judges what the backup holds.

const (
	// backupHost is the machine whose dataDir holds the backup. It runs no broker.
	backupHost nodeID = 200
	// partitionFiles is in the path of all files of a backup but its manifest and its metadata.
	partitionFiles = "-"
)

// backUpIncrementally updates a backup under load, while the leaders change. A key of one
// partition must hold in another after the restore.
func (s *drill) backUpIncrementally() {
	s.addKeyedTopic()
	r := s.createRaced(fmt.Sprint(racedTopic, s.serial.Add(1)), topicScope, s.everywhere(3)...)
	key := r.store(0, 0).value
	r.store(1, key)
	b := s.newBackup()
	for range 3 {
		victim := s.d.node()
		s.end(s.anyEnding(), victim)
		s.startAll(victim)
		pause(s.d.between(0, 4*time.Second))
		b.run(nil)
	}
	b.restore(false)
	clear(r.leaders) // the client restarts
	r.store(1, key)
	r.store(2, key)
	r.readAll()
}

// flipBitInBackup requires that the next run repairs an older file, or else reports it.
func (s *drill) flipBitInBackup() {
	s.addKeyedTopic()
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
	var earlier []loss
	s.record(func(h *history) { earlier = h.losses })
	s.corruptOnlyReplica(t, pick(s.d, allHarms...), pick(s.d, oldRecords, ""))
	if !s.repair() {
		return
	}
	if s.d.chance(50) {
		s.fill(&writer{drillTopic: t}) // the log grows past the end of the backup again
	}
	b.finish(backup.ErrDiverged)
	s.note("the accepted loss no longer excuses any record")
	s.record(func(h *history) { h.losses = earlier })
	s.topics = append(s.topics, t)
	b.restore(false)
}

// restoreCorruptBackup ends in restore --skip-corrupt, which must lose only what it lists.
func (s *drill) restoreCorruptBackup() {
	s.addKeyedTopic()
	b := s.newBackup()
	pause(s.d.between(0, 4*time.Second))
	b.finish(nil)
	for range 1 + s.d.IntN(3) {
		s.corrupt(backupHost, pick(s.d, allHarms...), nil, partitionFiles)
	}
	b.restore(true)
}

// addKeyedTopic gives the clients a topic with idempotency keys and several segments, which readerGroup
// has read.
func (s *drill) addKeyedTopic() {
	t := s.create("receipts", topicSpec{replicas: s.everywhere(1), configs: map[string]string{"dedup.by": "header"}})
	s.fillAndConsume(t)
	s.stopClients()
	s.topics = append(s.topics, t)
	s.startClients()
}

// drillBackup is the backup on backupHost. It implements backup.Source.
type drillBackup struct {
	*drill
	asOf     time.Duration // when the last successful run began
	failures atomic.Int64  // selects the member that stands for backup.AnyNode
}

// newBackup makes a backup in a new directory.
func (s *drill) newBackup() *drillBackup {
	s.machines[backupHost] = &machine{disk: memfs.New()}
	b := &drillBackup{drill: s}
	b.finish(nil)
	return b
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
	summary, err := backup.Run(context.Background(), backup.Options{
		FS: errfs.Wrap(m.disk, crash), Dir: dataDir, Source: b, Timeout: 30 * time.Second,
		Now: m.clock.Now, After: time.After, Progress: &backup.Progress{},
	})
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

// restore loses all nodes, and restores the backup as a cluster of three. The operator has not saved
// the static settings, and by the defaults all records have expired.
func (b *drillBackup) restore(skipCorrupt bool) {
	pause(b.d.between(0, 2*time.Second)) // the clients write records that the backup lacks
	b.stopClients()
	b.end(byPowerCut, b.members...)
	clear(b.suspects)
	for _, id := range b.members {
		b.machines[id].disk = memfs.New()
	}
	b.note("the operator restores the backup")
	env := b.offlineEnv(1)
	restored, err := backup.Restore(context.Background(), backup.RestoreOptions{
		BackupFS: b.machines[backupHost].disk, Dir: dataDir, FS: env.FS, Data: dataDir, SkipCorrupt: skipCorrupt,
		Random: b.random, Boot: env.Boot, Progress: &backup.Progress{},
	})
	if err != nil {
		b.violate(deadEnd, "restore: %v", err)
		return
	}
	how := pick(b.d, byKill, byPowerCut)
	b.boot(1, how, remains(b.machines[1].disk, how, b.d.fork()))
	b.confirmRestore(restored)
	b.members, b.settings, b.machines[1].configure = nodes[:1], defaultRetention, alone
	if !b.repair() {
		return
	}
	pause(2 * time.Second) // retention runs
	for _, t := range b.topics {
		t.leaders = slices.Repeat([]leadership{{leader: 1}}, len(t.leaders)) // the clients restart
		b.checkPosition(t)
	}
	b.verify(b.topics...)
	b.grow(defaultRetention)
	for _, p := range restored.Backup.Partitions { // earlier episodes have left topics without clients
		if p.Partition == 0 && p.Topic != metadata.OffsetsTopic {
			b.setReplicationFactor(p.Topic, len(nodes))
		}
	}
	if b.repair() {
		b.end(bySignal, 1)
		b.verify(b.topics...)
	}
}

// confirmRestore records what a restore may lose: the records that it lists, and those that were
// acknowledged since the last successful run began.
func (b *drillBackup) confirmRestore(restored backup.Restored) {
	for _, r := range restored.Skipped {
		b.counts["backup: records skipped by a restore"] += int(r.To - r.From)
		b.confirm(r.Topic, r.Partition, r.From, r.To)
	}
	b.record(func(h *history) {
		for _, p := range restored.Backup.Partitions {
			h.losses = append(h.losses, loss{since: b.asOf, at: b.now(), topic: p.Topic, partition: p.Partition, next: math.MaxInt64})
		}
	})
	b.commitsInDoubt = true
}

func (b *drillBackup) ReadMetadata(_ context.Context, a adminapi.ReadMetadataArguments) (adminapi.Chunk, error) {
	return callSource(b, backup.AnyNode, adminapi.ReadMetadata, a)
}

func (b *drillBackup) DescribeLog(_ context.Context, to int32, a adminapi.DescribeLogArguments) (adminapi.LogRange, error) {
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
