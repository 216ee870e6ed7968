//go:build integration

package node_test

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// copiedPartition is a node that has lost power, and the files that an operator has taken out of the
// directory of its topic "copied". That has a large batch at offset 1, which is synced but above the
// recovery point, and the offsets 2 and 3 only in the WAL. Topic "other" has later frames.
type copiedPartition struct {
	t       *testing.T
	fs      *memfs.FS
	topic   *metadata.Topic
	segment string
	files   map[string][]byte
}

func crashAndTakeFiles(t *testing.T) copiedPartition {
	mem, cfg := memfs.New(), nodetest.Config
	nodetest.WithSmallWAL(&cfg)
	n := nodetest.OpenWith(t, mem, cfg)
	defer nodetest.Close(t, n)
	copied, other, id := nodetest.Create(t, n, "copied", 1), nodetest.Create(t, n, "other", 1), nodetest.ProducerID(t, n)

	send := func(topic *metadata.Topic, sequence int, value string) {
		synctest.Wait()
		d := make(nodetest.Acks, 1)
		nodetest.Submit(t, n, topic, nodetest.SubmissionOf(t, id, batch.Sequence(sequence), d, value))
		nodetest.MustSucceed(t, (<-d).Err)
	}
	send(copied, 0, "copied 0")
	n.Parts().Flushers.AgeWAL()
	n.Parts().Flushers.AgeWAL() // the second call starts a checkpoint of all records so far
	for i, value := range []string{strings.Repeat("x", 100_000), "copied 2", "copied 3"} {
		send(copied, i+1, value)
	}
	for i := range 3 {
		send(other, i, fmt.Sprint("other ", i))
	}

	c := copiedPartition{t: t, fs: mem.CrashClone(0, nil), topic: copied, files: map[string][]byte{}}
	group := raftid.Group(copied.Partitions[0].Group)
	c.segment = nodetest.FilesOf(t, c.fs, group, ".log")[0]
	for _, name := range nodetest.FilesOf(t, c.fs, group, "") {
		c.files[name] = bytes.Clone(nodetest.Content(t, c.fs, name))
		nodetest.MustSucceed(t, c.fs.Remove(name))
	}
	nodetest.MustSucceed(t, c.fs.Remove(filepath.Dir(c.segment)))
	return c
}

// copyBack writes the files to a disk. part returns what arrives of each one, or nil.
func (c copiedPartition) copyBack(fs vfs.FS, part func(name string, whole []byte) []byte) {
	nodetest.MustSucceed(c.t, fs.MkdirAll(filepath.Dir(c.segment)))
	for name, whole := range c.files {
		if b := part(name, whole); b != nil {
			nodetest.MustSucceed(c.t, vfs.ReplaceFile(fs, name, b))
		}
	}
}

func wholeFile(_ string, whole []byte) []byte { return whole }

func (c copiedPartition) wantRecords(fs vfs.FS, want int) {
	c.t.Helper()
	n := nodetest.Open(c.t, fs, 3)
	defer nodetest.Close(c.t, n)
	if _, offsets := nodetest.ReadAll(c.t, n, c.topic); len(offsets) != want {
		c.t.Errorf("the partition serves %v, want %d records", offsets, want)
	}
}

func (c copiedPartition) inspect(fs vfs.FS) offline.GroupInspection {
	found, err := offline.Inspect(nodetest.OfflineEnv(fs, 2), nodetest.Config.Dir)
	nodetest.MustSucceed(c.t, err)
	return found.Groups[1]
}

var incompleteCopies = map[string]func(name string, whole []byte) []byte{
	"half of the segment": func(name string, whole []byte) []byte {
		if strings.HasSuffix(name, ".log") {
			return whole[:len(whole)/2]
		}
		return whole
	},
	"half of the allocated segment": func(name string, whole []byte) []byte {
		if strings.HasSuffix(name, ".log") {
			whole = bytes.Clone(whole)
			clear(whole[len(whole)/2:])
		}
		return whole
	},
	"only the segment": func(name string, whole []byte) []byte {
		if strings.HasSuffix(name, ".log") {
			return whole
		}
		return nil
	},
}

// acceptLossOfOther corrupts the topic "other", and accepts the loss.
func acceptLossOfOther(t *testing.T, fs vfs.FS) {
	found, err := offline.Inspect(nodetest.OfflineEnv(fs, 2), nodetest.Config.Dir)
	nodetest.MustSucceed(t, err)
	nodetest.RewriteFile(t, fs, nodetest.FilesOf(t, fs, found.Groups[2].Group, ".log")[0], func(b []byte) []byte {
		b[30] ^= 1 // in the header, which the WAL does not have
		return b
	})

	_, err = offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 2), nodetest.Config.Dir, "other", 0, nodetest.Confirmed, nodetest.Confirmed)
	nodetest.MustSucceed(t, err)
}

// The WAL has all that the copy lacks, so the partition looks whole after the replay.
func TestCommandKeepsRecordsOfPartitionsThatItLeavesClosed(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := crashAndTakeFiles(t)
		c.copyBack(c.fs, wholeFile)
		acceptLossOfOther(t, c.fs)

		c.copyBack(c.fs, wholeFile)
		c.wantRecords(c.fs, 4)
	})
}

// Whatever is missing of a partition, accept-loss --wal ends, also if it is interrupted first.
func TestDiscardWALWithIncompleteCopySurvivesEveryCrash(t *testing.T) {
	parts := maps.Clone(incompleteCopies)
	parts["nothing"] = func(string, []byte) []byte { return nil }
	for name, part := range parts {
		t.Run(name, func(t *testing.T) {
			nodetest.InBubble(t, func(t *testing.T) {
				c := crashAndTakeFiles(t)
				nodetest.CorruptFrame(t, c.fs, "copied 2")
				c.copyBack(c.fs, part)

				for i, fs := range c.crashesOf(func(fs vfs.FS) error {
					_, err := offline.DiscardWAL(nodetest.OfflineEnv(fs, 2), nodetest.Config.Dir, nodetest.ConfirmedWAL)
					return err
				}) {
					found, err := offline.Inspect(nodetest.OfflineEnv(fs, 2), nodetest.Config.Dir)
					if err == nil && found.WALAdvice != "" {
						_, err = offline.DiscardWAL(nodetest.OfflineEnv(fs, 2), nodetest.Config.Dir, nodetest.ConfirmedWAL)
					}
					if err != nil {
						t.Fatalf("crash %d: %v", i, err)
					}
					nodetest.Close(t, nodetest.Open(t, fs, 2))
				}
			})
		})
	}
}

func TestReplayIntoIncompleteCopyLosesNothing(t *testing.T) {
	replays := map[string]func(*testing.T, vfs.FS){
		"start": func(t *testing.T, fs vfs.FS) {
			nodetest.Close(t, nodetest.Open(t, fs, 2))
		},
		"accept-loss of another partition": acceptLossOfOther,
	}
	for copyName, part := range incompleteCopies {
		for replayName, replay := range replays {
			if copyName == "only the segment" && replayName == "start" {
				continue // a start restores the initial snapshot, and the partition is then whole
			}
			t.Run(copyName+", "+replayName, func(t *testing.T) {
				nodetest.InBubble(t, func(t *testing.T) {
					c := crashAndTakeFiles(t)
					c.copyBack(c.fs, part)
					replay(t, c.fs)
					nodetest.MustSucceed(t, nodetest.ReplayedDir(t, c.fs, 2).Close())

					c.copyBack(c.fs, wholeFile)
					c.wantRecords(c.fs, 4)
				})
			})
		}
	}
}

// Nothing shows whether the lost frame had a record of the partition, so it must not open by itself.
func TestDiscardWALReportsPartitionWhoseFilesAreAway(t *testing.T) {
	for _, test := range []struct {
		name, lostFrame string
		part            func(string, []byte) []byte
		kept            int
	}{
		{name: "no directory", lostFrame: "copied 3", kept: 3},
		{name: "no directory, and nothing lost", lostFrame: "other 0", kept: 4},
		{name: "half of the segment", lostFrame: "copied 3", part: incompleteCopies["half of the segment"], kept: 3},
	} {
		t.Run(test.name, func(t *testing.T) {
			nodetest.InBubble(t, func(t *testing.T) {
				c := crashAndTakeFiles(t)
				nodetest.CorruptFrame(t, c.fs, test.lostFrame)
				if test.part != nil {
					c.copyBack(c.fs, test.part)
				}
				plan, err := offline.DiscardWAL(nodetest.OfflineEnv(c.fs, 2), nodetest.Config.Dir, nodetest.ConfirmedWAL)
				if err != nil || len(plan.Unchecked) != 1 || plan.Unchecked[0].Topic != "copied" {
					t.Fatalf("unchecked = %+v, %v, want the topic copied", plan.Unchecked, err)
				}

				c.copyBack(c.fs, wholeFile)
				nodetest.Close(t, nodetest.Open(t, c.fs, 2))
				if g := c.inspect(c.fs); g.Opens || !g.Loss.Truncates || int(g.Loss.Tail.First) != test.kept {
					t.Fatalf("Inspect = %+v, want an offline partition with a loss from offset %d", g, test.kept)
				}

				for _, fs := range c.crashesOf(func(fs vfs.FS) error {
					_, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 2), nodetest.Config.Dir, "copied", 0, nodetest.Confirmed, nodetest.Confirmed)
					return err
				}) {
					if !c.inspect(fs).Opens {
						again, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 2), nodetest.Config.Dir, "copied", 0, nodetest.Confirmed, nodetest.Confirmed)
						if err != nil || !again.Partition.Loss.Truncates {
							t.Fatalf("repeated DiscardCorrupt = %+v, %v, want a lost end", again.Partition.Loss, err)
						}
					}
					c.wantRecords(fs, test.kept)
				}
			})
		})
	}
}

// crashesOf runs a command, and returns the disk after a power loss at each sync, and at the end.
func (c copiedPartition) crashesOf(command func(vfs.FS) error) (disks []*memfs.FS) {
	c.fs = c.fs.CrashClone(100, rand.New(rand.NewPCG(1, 1))) // makes the copied files durable
	fs := errfs.Wrap(c.fs, nodetest.OnOp(func(op errfs.Op) {
		if op.Kind == errfs.OpSyncDir || op.Kind == errfs.OpSyncData {
			disks = append(disks, c.fs.CrashClone(0, nil))
		}
	}))
	nodetest.MustSucceed(c.t, command(fs))
	return append(disks, c.fs)
}

// The gap of an incomplete copy looks like that of the lost frame, so the plan names the records
// after it as lost. The whole copy must not pass for the repaired log afterward.
func TestCopyThatReplacesSegmentAfterDiscardWALIsReported(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := crashAndTakeFiles(t)
		nodetest.CorruptFrame(t, c.fs, "copied 2")
		c.copyBack(c.fs, incompleteCopies["half of the segment"])
		plan, err := offline.DiscardWAL(nodetest.OfflineEnv(c.fs, 2), nodetest.Config.Dir, nodetest.ConfirmedWAL)
		if err != nil || plan.Partitions[0].Partition.Loss.First() != 1 {
			t.Fatalf("DiscardWAL = %+v, %v, want a loss from offset 1", plan, err)
		}

		c.copyBack(c.fs, wholeFile)
		if g := c.inspect(c.fs); g.Opens {
			t.Errorf("Inspect = %+v, want a corrupt partition", g)
		}
	})
}
