package main

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/test/internal/harness"
)

const (
	// runWatchInterval is the time between two listings of the key runs.
	runWatchInterval = time.Second
	// longKeyedRun is the duration from which merges and transfers of key runs are required.
	longKeyedRun = 2 * time.Minute
)

// runWatch observes the key runs in the data directories.
type runWatch struct {
	sizes           map[string]int64 // by path up to the run's first offset
	written, merged int
}

// run lists the runs until ctx is done. Runs are immutable, so a larger one with the same first
// offset is the result of a merge.
func (w *runWatch) run(ctx context.Context, dir string) {
	w.sizes = make(map[string]int64)
	for ; ctx.Err() == nil; delay.Sleep(ctx, runWatchInterval) {
		_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error { // files come and go meanwhile
			if err == nil && strings.HasSuffix(path, ".keys") {
				if info, err := entry.Info(); err == nil {
					first, _, _ := strings.Cut(entry.Name(), "-")
					w.see(filepath.Join(filepath.Dir(path), first), info.Size())
				}
			}
			return nil
		})
	}
}

func (w *runWatch) see(start string, size int64) {
	switch before, known := w.sizes[start]; {
	case !known:
		w.written++
	case size > before:
		w.merged++
	}
	w.sizes[start] = size
}

// readBack reads what the log still has, to be compared with what the consumer saw under faults.
func (k *keyedTopic) readBack(ctx context.Context) {
	if n := len(k.tail.Records); n == 0 || k.tail.Records[n-1].Value != lastKey {
		k.c.Violate("%s: the consumer got only to offset %d", k.name, k.tail.End)
		// The run was cut short, and the unread records must not count as lost.
		ctx, cancel := context.WithTimeout(ctx, k.c.Timeout/4)
		defer cancel()
		if rest := k.read(ctx, kgo.NewOffset().At(int64(k.tail.End))); len(rest.Records) > 0 {
			k.tail.Records, k.tail.End = append(k.tail.Records, rest.Records...), rest.End
		}
		k.history.Read(k.tail)
		return
	}
	k.history.Read(k.tail)
	ctx, cancel := context.WithTimeout(ctx, k.c.Timeout)
	defer cancel()
	read := k.read(ctx, kgo.NewOffset().AtStart())
	if read.End != k.tail.End {
		k.c.Violate("%s: read back up to offset %d, want %d", k.name, read.End, k.tail.End)
	} else if !k.compacted {
		read.Start = read.Records[0].Offset
	}
	k.history.Read(read)
}

// checkReplica requires the runs of a stopped replica to have exactly one row for each record below
// their end, whether or not the replica ever led.
func (k *keyedTopic) checkReplica(dir string) error {
	store, err := openPrefix(dir)
	if err != nil {
		return err
	}
	runs, end := store.Keys().Hold()
	var got, want []batch.Offset
	for _, run := range runs {
		if err := keyindex.ReadRun(run, func(row keyindex.Row) error { got = append(got, row.Offset); return nil }); err != nil {
			return err
		}
	}
	for _, r := range k.tail.Records {
		if r.Offset < end {
			want = append(want, r.Offset)
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		return fmt.Errorf("%d key runs with %d rows do not match the %d records below offset %d", len(runs), len(got), len(want), end)
	}
	return nil
}

// checkKeyed checks and reports the topics of --keys, and fails a run that has not exercised them.
func (c *chaosTest) checkKeyed() (sum history.Result) {
	long := c.cfg.duration >= longKeyedRun
	for _, k := range c.keyed {
		result := k.history.CheckOrdered()
		sum = harness.Plus(sum, result)
		duplicates, gaps, transfers := k.acks.Load()-int64(result.Records), int(k.tail.End)-result.Records, k.transfers()
		fmt.Fprintf(c.Out, "%s: %d keys stored, %d duplicates acknowledged, %d with a negative offset, %d offsets in gaps; "+
			"%d producers killed, %d replicas moved, %d transfers of runs\n",
			k.name, result.Records, duplicates, k.unplaced.Load(), gaps, k.kills.Load(), k.moves, transfers)
		if k.unplaced.Load() == 0 || gaps == 0 {
			c.Fail("inconclusive: %s needs batches of only duplicates, and mixed batches", k.name)
		}
		if long && c.cfg.nodes >= 3 && transfers == 0 {
			c.Fail("inconclusive: no key run of %s was transferred", k.name)
		}
	}
	fmt.Fprintf(c.Out, "key runs seen: %d written, %d merged\n", c.runs.written, c.runs.merged)
	if c.runs.written == 0 || long && c.runs.merged == 0 {
		c.Fail("inconclusive: too few key runs were written or merged")
	}
	return sum
}

// transfers counts the snapshots with files that the topic's leaders have logged.
func (k *keyedTopic) transfers() (n int) {
	for node := range k.c.nodes.Nodes() {
		log, err := os.ReadFile(k.c.brokers.Config(node).Data + ".log")
		if err != nil {
			k.c.Fail("count the transfers: %v", err)
		}
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, "sending snapshot with") && strings.Contains(line, k.name) {
				n++
			}
		}
	}
	return n
}
