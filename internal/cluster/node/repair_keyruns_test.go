package node

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

func dedupByHeader() map[string]string { return map[string]string{"dedup.by": "header"} }

func shortSegments(cfg *Config) { cfg.Settings.SegmentEntries = 16 }

// sendNumbered submits one batch without a producer ID. Each number is a record's idempotency key,
// and modulo 5 its record key. A negative number gives a record without an idempotency key.
func sendNumbered(t *testing.T, n *Node, topic *metadata.Topic, numbers ...int) partition.Ack {
	t.Helper()
	b := make([]byte, batch.HeaderSize)
	for i, number := range numbers {
		r := kmsg.Record{
			OffsetDelta: int32(i), Key: fmt.Append(nil, number%5), Value: fmt.Appendf(nil, "<%d>", number),
			Headers: []kmsg.Header{{Key: "idempotency-key", Value: fmt.Append(nil, number)}},
		}
		if number < 0 {
			r.Headers = nil
		}
		body := r.AppendTo(nil)[1:] // without the length 0
		b = append(binary.AppendVarint(b, int64(len(body))), body...)
	}
	d := make(done, 1)
	submit(t, n, topic, &partition.Submission{Batch: b, Header: batch.PutHeader(b, int32(len(numbers)), time.Now().UnixMilli()), Done: d, Acks: -1})
	return <-d
}

func numbers(first, next int) (all []int) {
	for number := first; number < next; number++ {
		all = append(all, number)
	}
	return all
}

// wantStored sends the numbers below next one by one, and checks which of them are stored.
func wantStored(t *testing.T, n *Node, topic *metadata.Topic, next int, want []int) {
	t.Helper()
	p, _ := n.Partition(topic.ID, 0)
	var stored []int
	for number := range next {
		end := p.Status().HighWatermark
		if a := sendNumbered(t, n, topic, number); a.Err != nil {
			t.Fatalf("key %d: %v", number, a.Err)
		} else if a.Base == end {
			stored = append(stored, number)
		}
	}
	if !slices.Equal(stored, want) {
		t.Fatalf("of the keys below %d, node %d has stored %v, want %v", next, n.NodeID(), stored, want)
	}
}

func flipRuns(t *testing.T, fs vfs.FS) {
	t.Helper()
	runs := filesOf(t, fs, 1, ".keys")
	if len(runs) == 0 {
		t.Fatal("the partition has no key run")
	}
	for _, name := range runs {
		rewriteFile(t, fs, name, func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
	}
}

// flipInLog flips a bit at a distance from some text, in the segment that has it.
func flipInLog(t *testing.T, fs vfs.FS, text string, distance int) {
	t.Helper()
	for _, name := range filesOf(t, fs, 1, ".log") {
		if at := bytes.Index(content(t, fs, name), []byte(text)); at >= 0 {
			rewriteFile(t, fs, name, func(b []byte) []byte { b[at+distance] ^= 1; return b })
			return
		}
	}
	t.Fatalf("no segment has %q", text)
}

// inKeysFrame is the distance from the value of a batch's first record to the keys frame before it.
const inKeysFrame = -batch.HeaderSize - 15

// runDeduplicated runs test on three nodes with the keys 0 to 29 in a partition that node 1 leads.
func runDeduplicated(t *testing.T, settings map[string]string, configure func(*Config), test func(c *corruptible)) {
	t.Helper()
	inBubble(t, func(t *testing.T) {
		c := &corruptible{testCluster: startClusterWith(t, 3, func(cfg *Config) {
			cfg.Settings.CleanerBackoff, cfg.Settings.LeaderBalanceInterval = time.Second, 2*time.Second
			shortSegments(cfg)
			configure(cfg)
		})}
		defer c.stopAll()
		c.topic = c.createOn("payments", settings, 0, 1, 2)
		c.awaitLeader(0)
		wantStored(t, c.nodes[0], c.topic, 30, numbers(0, 30))
		advance(3 * time.Second)
		test(c)
	})
}

func (c *corruptible) whileDown(i int, change func(fs vfs.FS)) {
	c.t.Helper()
	c.stop(i)
	if change(c.fs[i]); c.start(i) != nil {
		c.t.Fatalf("node %d does not start", i+1)
	}
}

func TestReplicaWithCorruptKeyRunIsRebuilt(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		scrubbed bool
		corrupt  func(c *corruptible)
	}{
		"bad run, found by a lookup": {corrupt: func(c *corruptible) {
			flipRuns(c.t, c.fs[0])
			if a := sendNumbered(c.t, c.nodes[0], c.topic, 3); a.Err == nil {
				c.t.Fatalf("a key of the corrupt run got the response %+v", a)
			}
		}},
		"bad run, found by the scrubber": {scrubbed: true, corrupt: func(c *corruptible) { flipRuns(c.t, c.fs[0]) }},
		"missing run, found at the start": {corrupt: func(c *corruptible) {
			c.whileDown(0, func(fs vfs.FS) { removeFirst(c.t, fs, ".keys") })
		}},
		"missing manifest, found at the start": {corrupt: func(c *corruptible) {
			c.whileDown(0, func(fs vfs.FS) { removeFirst(c.t, fs, prefix.ManifestName) })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			runDeduplicated(t, dedupByHeader(), func(cfg *Config) {
				if test.scrubbed {
					scrubOften(cfg)
				}
			}, func(c *corruptible) {
				p, _ := c.nodes[0].Partition(c.topic.ID, 0)
				if _, err := p.DeleteRecords(c.t.Context(), 25); err != nil { // so that only runs have the old keys
					c.t.Fatal(err)
				}
				advance(5 * time.Second)
				test.corrupt(c)
				c.awaitRebuilt(0)
				c.awaitLeader(0)
				wantStored(c.t, c.nodes[0], c.topic, 32, numbers(30, 32))
			})
		})
	}
}

// One of two replicas cannot be rebuilt, and need not be while its log has the keys.
func TestKeyRunIsPatchedFromOwnLog(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := &corruptible{testCluster: startClusterWith(t, 3, func(cfg *Config) {
			cfg.Settings.LeaderBalanceInterval = 2 * time.Second
			shortSegments(cfg)
		})}
		defer c.stopAll()
		c.topic = c.createOn("payments", dedupByHeader(), 0, 1)
		c.awaitLeader(0)
		wantStored(t, c.nodes[0], c.topic, 30, numbers(0, 30))
		for round, corrupt := range []func(){
			func() { c.whileDown(0, func(fs vfs.FS) { removeFirst(t, fs, ".keys") }) },
			func() { flipRuns(t, c.fs[0]); sendNumbered(t, c.nodes[0], c.topic, 3) },
		} {
			advance(3 * time.Second)
			corrupt()
			advance(20 * time.Second)
			c.awaitFaults(nil, nil)
			c.awaitLeader(0)
			wantStored(t, c.nodes[0], c.topic, 31+round, []int{30 + round})
		}
	})
}

// A keys frame and a batch with gaps are patched like any entry, in a sealed segment and in one
// that keeps the replica from opening.
func TestKeysFramesArePatched(t *testing.T) {
	runDeduplicated(t, dedupByHeader(), scrubOften, func(c *corruptible) {
		for _, keys := range [][]int{{30, 1, 31, 2}, {32, 3, 33, 4}} {
			if a := sendNumbered(c.t, c.nodes[0], c.topic, keys...); a.Err != nil {
				c.t.Fatal(a.Err)
			}
		}
		advance(time.Second)
		logs := contents(c.t, c.fs[0], 1, ".log")
		c.whileDown(0, func(fs vfs.FS) {
			flipInLog(c.t, fs, "<2>", inKeysFrame)
			flipInLog(c.t, fs, "<30>", inKeysFrame)
			flipInLog(c.t, fs, "<31>", 0)
		})
		eventually(c.t, "three patched entries", func() bool { return c.nodes[0].RepairStats().PatchedEntries == 3 })
		c.awaitPatched(0)
		wantPrefixes(c.t, logs, contents(c.t, c.fs[0], 1, ".log"))
		c.awaitLeader(0)
		wantStored(c.t, c.nodes[0], c.topic, 35, []int{34})
	})
}

// openDeduplicated returns a node whose only partition has the keys 0 to 29.
func openDeduplicated(t *testing.T, e Env) (*Node, *metadata.Topic) {
	t.Helper()
	cfg := config
	shortSegments(&cfg)
	n, err := Open(t.Context(), e, cfg)
	if err != nil {
		t.Fatal(err)
	}
	topic, err := n.CreateTopic(t.Context(), NewTopic{Name: "payments", Partitions: 1, Replication: -1, Settings: dedupByHeader()}, false)
	if err != nil {
		t.Fatal(err)
	}
	wantStored(t, n, topic, 30, numbers(0, 30))
	advance(time.Second)
	return n, topic
}

func TestOnlyReplicaWithCorruptKeyRunIsReadOnly(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		mem, logs := memfs.New(), &logtest.Buffer{}
		e := env(t, mem, 1)
		e.Logger = logs.Logger()
		n, topic := openDeduplicated(t, e)
		p, _ := n.Partition(topic.ID, 0)
		if _, err := p.DeleteRecords(t.Context(), 10); err != nil {
			t.Fatal(err)
		}
		advance(time.Second)
		flipRuns(t, mem)
		if a := sendNumbered(t, n, topic, 3); a.Err == nil {
			t.Fatalf("a key of the corrupt run got the response %+v", a)
		}
		for range 2 {
			advance(10 * time.Second)
			if a := sendNumbered(t, n, topic, 99); !errors.Is(a.Err, partition.ErrKeysCorrupt) {
				t.Fatalf("write = %+v, want ErrKeysCorrupt", a)
			}
			if _, offsets := readAll(t, n, topic); len(offsets) == 0 || offsets[0] != 10 || readAt(n, topic, 29) != nil {
				t.Fatalf("the partition serves the offsets %v", offsets)
			}
		}
		if logs.Count("oncemq accept-loss var/data payments/0") != 1 {
			t.Errorf("the log does not say once what to do:\n%s", logs)
		}
		closeNode(t, n)

		plan, err := offline.DiscardCorrupt(offlineEnv(mem, 1), config.Dir, "payments", 0, confirmed, confirmed)
		if loss := plan.Partition.Loss; err != nil || loss.Records() > 0 || loss.Truncates || !slices.Equal(loss.Keys, []raftlog.OffsetRange{{Next: 10}}) {
			t.Fatalf("DiscardCorrupt = %+v, %v, want to lose only the keys below offset 10", loss, err)
		}
		n = open(t, mem, 1)
		defer closeNode(t, n)
		wantStored(t, n, topic, 30, numbers(0, 10))
	})
}

func TestResendOfDiscardedRecordIsStored(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		mem := memfs.New()
		n, topic := openDeduplicated(t, env(t, mem, 1))
		for _, keys := range [][]int{{30, 1}, {31}} {
			if a := sendNumbered(t, n, topic, keys...); a.Err != nil {
				t.Fatal(a.Err)
			}
		}
		closeNode(t, n)
		for name, test := range map[string]struct {
			corrupt func(fs vfs.FS)
			stored  []int
			held    int64 // the keys of a lost head count until they would have expired
		}{
			"old batch":      {func(fs vfs.FS) { flipInLog(t, fs, "<9>", 0) }, numbers(0, 10), 42},
			"old keys frame": {func(fs vfs.FS) { flipInLog(t, fs, "<9>", inKeysFrame) }, numbers(0, 9), 41},
			"new batch":      {func(fs vfs.FS) { flipInLog(t, fs, "<30>", 0) }, numbers(30, 32), 32},
			"new keys frame": {func(fs vfs.FS) { flipInLog(t, fs, "<30>", inKeysFrame) }, numbers(30, 32), 32},
			"first segment and all snapshots": {func(fs vfs.FS) {
				for removeFirst(t, fs, ".log"); len(filesOf(t, fs, 1, ".base")) > 0; {
					removeFirst(t, fs, ".base")
				}
			}, numbers(0, 32), 32},
		} {
			fs := mem.KillClone()
			test.corrupt(fs)
			if _, err := offline.DiscardCorrupt(offlineEnv(fs, 1), config.Dir, "payments", 0, confirmed, confirmed); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			t.Log(name)
			for _, want := range [][]int{test.stored, nil} {
				n := open(t, fs, 1)
				wantStored(t, n, topic, 32, want)
				if p, _ := n.Partition(topic.ID, 0); p.Status().KeysHeld != test.held {
					t.Errorf("%s: %d keys are held, want %d", name, p.Status().KeysHeld, test.held)
				}
				closeNode(t, n)
			}
		}
	})
}

// The last batches fill the memtable, so a run has their keys while only the WAL has their records.
func TestDiscardWALRemovesKeysOfLostRecords(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		mem, cfg := memfs.New(), config
		withSmallWAL(&cfg)
		n, own := openWith(t, mem, cfg), map[string]string{"dedup.by": "header", "max.message.bytes": "2000000"}
		topic, err := n.CreateTopic(t.Context(), NewTopic{Name: "payments", Partitions: 1, Replication: -1, Settings: own}, false)
		if err != nil {
			t.Fatal(err)
		}
		for _, keys := range [][]int{numbers(3, 1<<15), numbers(1<<15, 1<<16), {0}, {1}, {2}} {
			if a := sendNumbered(t, n, topic, keys...); a.Err != nil {
				t.Fatal(a.Err)
			}
		}
		eventually(t, "a key run", func() bool { return n.repair.logs.get(1).log.Prefix().Manifest().KeysEnd == 1<<16 })
		crashed := mem.CrashClone(0, nil)
		closeNode(t, n)
		corruptFrame(t, crashed, "<1>")
		for _, missingRun := range []bool{false, true} {
			fs := crashed.KillClone()
			if missingRun {
				removeFirst(t, fs, ".keys")
			}
			if plan, err := offline.DiscardWAL(offlineEnv(fs, 2), config.Dir, confirmedWAL); err != nil || len(plan.Corrupt) > 0 {
				t.Fatalf("with a missing run %t: DiscardWAL = %+v, %v", missingRun, plan, err)
			}
			n := open(t, fs, 2)
			wantStored(t, n, topic, 5, []int{1, 2})
			wantStored(t, n, topic, 5, nil)
			closeNode(t, n)
		}
	})
}

// Whichever entry was corrupt, a replica that is added after accept-loss stores only the resends of
// lost records. That also holds for a copy of that replica.
func TestNewReplicaHasTheKeysThatAcceptLossKeeps(t *testing.T) {
	t.Parallel()
	for entry, distance := range map[string]int{"batch": 0, "keys frame": inKeysFrame} {
		for number := range 16 {
			t.Run(fmt.Sprint(entry, " ", number), func(t *testing.T) {
				inBubble(t, func(t *testing.T) { replicateAfterLoss(t, fmt.Sprintf("<%d>", number), distance) })
			})
		}
	}
}

func replicateAfterLoss(t *testing.T, text string, distance int) {
	c := &corruptible{testCluster: startClusterWith(t, 3, shortSegments)}
	defer c.stopAll()
	c.topic = c.createOn("payments", dedupByHeader(), 0)
	c.awaitLeader(0)
	wantStored(t, c.nodes[0], c.topic, 30, numbers(0, 30))
	advance(time.Second)

	var lost []int
	c.whileDown(0, func(fs vfs.FS) {
		flipInLog(t, fs, text, distance)
		plan, err := offline.DiscardCorrupt(offlineEnv(fs, 1), config.Dir, "payments", 0, confirmed, confirmed)
		mustSucceed(t, err)
		lost = numbers(0, int(plan.Partition.Loss.Head.Next))
	})

	c.moveTo(2)
	c.moveTo(3)
	wantStored(t, c.nodes[2], c.topic, 30, lost)
}

// moveTo reassigns the partition, and waits until the move has ended.
func (c *corruptible) moveTo(nodes ...int32) {
	n := c.nodes[nodes[0]-1]
	reassign(c.t, n, c.topic, nodes...)
	eventually(c.t, "the move to end", func() bool {
		c.topic, _ = n.Topics().ByID(c.topic.ID)
		p := c.topic.Partitions[0]
		return p.Settled() && slices.Equal(p.Replicas, nodes)
	})
	c.awaitLeader(int(nodes[0] - 1))
}

// runWithoutFirstFrame runs test on an only replica with the keys 0 to 29. Its first batch has a
// record without a key and then the keys 0 and 1, and accept-loss has removed its keys frame.
func runWithoutFirstFrame(t *testing.T, test func(c *corruptible)) {
	inBubble(t, func(t *testing.T) {
		c := &corruptible{testCluster: startClusterWith(t, 3, shortSegments)}
		defer c.stopAll()
		c.topic = c.createOn("payments", dedupByHeader(), 0)
		c.awaitLeader(0)
		mustSucceed(t, sendNumbered(t, c.nodes[0], c.topic, -1, 0, 1).Err)
		wantStored(t, c.nodes[0], c.topic, 30, numbers(2, 30))
		advance(time.Second)

		c.whileDown(0, func(fs vfs.FS) {
			flipInLog(t, fs, "<-1>", inKeysFrame)
			_, err := offline.DiscardCorrupt(offlineEnv(fs, 1), config.Dir, "payments", 0, confirmed, confirmed)
			mustSucceed(t, err)
		})
		test(c)
	})
}

func TestNewReplicaHasAllKeysOfABatchWithoutItsFrame(t *testing.T) {
	runWithoutFirstFrame(t, func(c *corruptible) {
		c.moveTo(2)
		c.moveTo(3)
		wantStored(c.t, c.nodes[2], c.topic, 30, nil)
	})
}

func TestKeyRunOfABatchWithoutItsFrameIsNotPatchedFromTheLog(t *testing.T) {
	runWithoutFirstFrame(t, func(c *corruptible) {
		c.moveTo(1, 2, 3)
		flipRuns(c.t, c.fs[0])
		if a := sendNumbered(c.t, c.nodes[0], c.topic, 0); a.Err == nil {
			c.t.Fatalf("a key of the corrupt run got the response %+v", a)
		}

		advance(30 * time.Second)
		c.moveTo(1)
		wantStored(c.t, c.nodes[0], c.topic, 30, nil)
	})
}

func TestAcceptLossNamesTheCorruptKeysOfABatchWithoutItsFrame(t *testing.T) {
	runWithoutFirstFrame(t, func(c *corruptible) {
		t := c.t
		c.whileDown(0, func(fs vfs.FS) {
			flipRuns(t, fs)
			plan, err := offline.DiscardCorrupt(offlineEnv(fs, 1), config.Dir, "payments", 0, confirmed, confirmed)
			if keys := plan.Partition.Loss.Keys; err != nil || !slices.Equal(keys, []raftlog.OffsetRange{{First: 1, Next: 3}}) {
				t.Fatalf("forgotten keys = %v, %v, want those of offsets 1 and 2", keys, err)
			}
		})
		c.awaitLeader(0)
		wantStored(t, c.nodes[0], c.topic, 30, []int{0, 1})
	})
}

// Compaction has removed the keys frames from which the survivor could write its runs again.
func TestRecoveryWarnsOfForgottenKeys(t *testing.T) {
	settings := dedupByHeader()
	maps.Copy(settings, compactedSoon())
	runDeduplicated(t, settings, func(*Config) {}, func(c *corruptible) {
		c.stopAll()
		flipRuns(c.t, c.fs[2])
		_, err := c.recoverMetadata(2, 1, 2)
		mustSucceed(c.t, err)
		mustSucceed(c.t, c.start(2))

		plan, err := adminOf(c.nodes[2]).PlanRecovery(c.t.Context(), lose(1, 2))
		if err != nil || !plan.MayForgetKeys {
			c.t.Errorf("plan = %+v, %v, want a warning about the keys", plan, err)
		}
	})
}

// The survivor misses the last keys and a change of the settings, and has corrupt runs that nothing
// has read yet.
func TestRecoveredPartitionKeepsTheKeysOfItsRecords(t *testing.T) {
	t.Parallel()
	for name, compacted := range map[string]bool{"plain, with corrupt runs": false, "compacted": true} {
		t.Run(name, func(t *testing.T) {
			settings := dedupByHeader()
			if compacted {
				maps.Copy(settings, compactedSoon())
			}
			runDeduplicated(t, settings, func(*Config) {}, func(c *corruptible) {
				t := c.t
				c.stop(2)
				wantStored(t, c.nodes[0], c.topic, 40, numbers(30, 40))
				c.stopAll()
				if !compacted {
					flipRuns(t, c.fs[2])
				} else if len(filesOf(t, c.fs[2], 1, ".prefix")) == 0 {
					t.Fatal("the survivor has not compacted")
				}
				if _, err := c.recoverMetadata(2, 1, 2); err != nil || c.start(2) != nil {
					t.Fatal(err)
				}
				c.recoverOn(2, "payments forced on 3 from 30", 1, 2)
				n := c.nodes[2]
				if err := n.AlterTopic(t.Context(), c.topic, metadata.Change{Set: metadata.Settings{"min.insync.replicas": "1"}}); err != nil {
					t.Fatal(err)
				}
				c.awaitLeader(2)
				wantStored(t, n, c.topic, 40, numbers(30, 40))

				for i := range 2 {
					if c.fs[i] = memfs.New(); c.start(i) != nil {
						t.Fatalf("node %d does not start", i+1)
					}
				}
				c.awaitLeader(0)
				wantStored(t, c.nodes[0], c.topic, 41, []int{40})
			})
		})
	}
}
