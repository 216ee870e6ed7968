//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// work is something that a cluster does beside its payments.
type work struct {
	name, title   string
	onKafka       bool     // Kafka has an equivalent
	hasThroughput bool     // the work writes or reads as fast as it may
	underQuota    bool     // the work runs only on this build, and its quotas are deleted afterwards
	isControl     bool     // the work is no broker's, and runs only beside this build
	set           []string // if not nil, replaces the settings of OnceMQ's nodes
	prepare       []step   // not measured
	do            step     // returns when the work has ended
}

type step func(*paymentCluster, context.Context) error

var quietWork = work{name: "quiet", title: "nothing", onKafka: true, do: (*paymentCluster).doNothing}

// works returns the works in an order in which most find the topic filled. Those that restart nodes
// come late, because they leave Kafka with cold JVMs. The mirror comes last, because it leaves the
// 50 partitions of __consumer_offsets behind.
func works() []work {
	type c = paymentCluster
	filled := []step{(*c).ensureFilled}
	return slices.Concat([]work{quietWork}, controls(), []work{
		{name: "large", title: "a producer writes 1 MB batches to 6 partitions", onKafka: true, hasThroughput: true,
			prepare: []step{(*c).replaceOtherForLargeBatches}, do: (*c).produceLarge},
		{name: "large-quota", title: "that producer has a quota of 16 MiB/s", hasThroughput: true, underQuota: true,
			prepare: []step{(*c).replaceOtherForLargeBatches, (*c).setQuotas}, do: (*c).produceUnderQuota},
		{name: "bulk", title: "a producer writes 256 KiB batches to 1 partition", onKafka: true, hasThroughput: true,
			prepare: []step{(*c).replaceOther}, do: (*c).produceBulk},
		{name: "replay", title: "a consumer replays the topic", onKafka: true, hasThroughput: true,
			prepare: filled, do: (*c).replay},
		{name: "replay-quota", title: "that consumer has a quota of 16 MiB/s", hasThroughput: true, underQuota: true,
			prepare: []step{(*c).ensureFilled, (*c).setQuotas}, do: (*c).replayUnderQuota},
		{name: "backup", title: "`oncemq backup`",
			prepare: []step{(*c).ensureFilled, (*c).removeBackups}, do: (*c).backUp},
		{name: "restore", title: "`oncemq restore`",
			prepare: []step{(*c).prepareRestore}, do: (*c).restore},
		{name: "scrub", title: "the scrubber reads a sixteenth of the topic", set: []string{"log.scrub.interval.ms=100"},
			prepare: filled, do: (*c).scrub},
		{name: "delete", title: "the topic is deleted", onKafka: true,
			prepare: filled, do: (*c).deleteOther},
		{name: "retention", title: "retention deletes a segment", onKafka: true,
			prepare: filled, do: (*c).expireSegment},
		{name: "compaction", title: "the topic is compacted", onKafka: true,
			prepare: []step{(*c).refill}, do: (*c).compact},
		{name: "merge", title: "key runs are merged",
			prepare: []step{(*c).prepareMerge}, do: (*c).merge},
		{name: "catch-up", title: "a node returns and catches up", onKafka: true,
			prepare: []step{(*c).replaceOther, (*c).stopLastNode, (*c).fill}, do: (*c).returnLastNode},
		{name: "rebuild", title: "a node with an empty disk is rebuilt", onKafka: true,
			prepare: []step{(*c).ensureFilled, (*c).stopLastNode, (*c).emptyLastDisk}, do: (*c).returnLastNode},
		{name: "rolling", title: "all nodes restart in turn", onKafka: true,
			prepare: filled, do: (*c).restartInTurn},
		{name: "mirror", title: "a mirror catches up",
			prepare: []step{(*c).deleteOther, (*c).prepareSource}, do: (*c).mirror},
	})
}

func (c *paymentCluster) doNothing(ctx context.Context) error { return pause(ctx, 2*c.cfg.duration) }

func runCommand(ctx context.Context, binary string, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, awaitTimeout)
	defer cancel()

	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s %s: %w\n%s", filepath.Base(binary), args[0], err, &stderr)
	}
	return nil
}

func (c *paymentCluster) bootstrap() string { return strings.Join(c.brokers.endpoint().addrs, ",") }

func (c *paymentCluster) backupDir() string { return filepath.Join(c.scratch, "backup") }

func (c *paymentCluster) restoredDir() string { return filepath.Join(c.scratch, "restored") }

func (c *paymentCluster) removeBackups(context.Context) error {
	return os.RemoveAll(c.backupDir())
}

func (c *paymentCluster) backUp(ctx context.Context) error {
	return runCommand(ctx, c.binary, "backup", c.backupDir(), "-b", c.bootstrap())
}

// prepareRestore makes a backup, unless an earlier run has left one.
func (c *paymentCluster) prepareRestore(ctx context.Context) error {
	if _, err := os.Stat(c.backupDir()); err != nil {
		if err := c.ensureFilled(ctx); err != nil {
			return err
		}
		if err := c.backUp(ctx); err != nil {
			return err
		}
	}
	return errors.Join(os.RemoveAll(c.restoredDir()), evictFromCache(c.backupDir()))
}

func (c *paymentCluster) restore(ctx context.Context) error {
	return runCommand(ctx, c.binary, "restore", c.backupDir(), "--data", c.restoredDir())
}

// scrub waits for a part of a pass, since all of it takes minutes at the default rate.
func (c *paymentCluster) scrub(ctx context.Context) error {
	first := -1.0
	return await(ctx, "the scrubber", 2*scrapeInterval, func() (bool, error) {
		var total float64
		if err := c.brokers.(oncemqSet).metrics(ctx, map[string]*float64{"scrub_bytes_total": &total}); err != nil {
			return false, err
		}

		if first < 0 {
			first = total
		}
		return total-first >= float64(replicas*c.topicBytes/16), nil
	})
}

func (c *paymentCluster) expireSegment(ctx context.Context) error {
	return c.awaitFreed(ctx, replicas*(c.topicBytes-bulkBatchBytes), func() error {
		return c.alterOther(ctx, map[string]string{"retention.bytes": "1"})
	})
}

// compact waits until each replica has lost most of the quarter that fillTopic makes obsolete.
func (c *paymentCluster) compact(ctx context.Context) error {
	if err := c.alterOther(ctx, map[string]string{"cleanup.policy": "compact"}); err != nil {
		return err
	}

	for node := range replicas {
		err := await(ctx, fmt.Sprint("a pass on node ", node+1), 2*scrapeInterval, func() (bool, error) {
			bytes, err := c.replicaBytes(node)
			return bytes < c.topicBytes*4/5, err
		})
		if err != nil {
			return err
		}
	}
	return c.awaitFilesClosed(ctx)
}

// A partition writes a key run for every memtableKeys, and merges mergeWidth runs of one size.
const memtableKeys, mergeWidth = 1 << 16, 4

// memtables is the number of first runs that end up in the largest merge. With more, the partition
// would take a snapshot, whose small run changes which runs are merged.
const memtables = mergeWidth * mergeWidth

// prepareMerge stores keys until one more batch sets off a merge of each size.
func (c *paymentCluster) prepareMerge(ctx context.Context) error {
	if err := c.replaceOtherWith(ctx, 1, map[string]string{"dedup.by": "header"}); err != nil {
		return err
	}

	// Runs that piled up would be merged in other groups, so each waits for the previous merges.
	last := memtables - 1
	for i := range last {
		if _, err := sendKeys(ctx, c.brokers.endpoint(), c.other, i*memtableKeys, (i+1)*memtableKeys); err != nil {
			return err
		}
		if err := c.awaitRuns(ctx, i+1); err != nil {
			return err
		}
	}

	_, err := sendKeys(ctx, c.brokers.endpoint(), c.other, last*memtableKeys, (last+1)*memtableKeys-fillBatchKeys)
	return err
}

func (c *paymentCluster) merge(ctx context.Context) error {
	keys := memtables * memtableKeys
	if _, err := sendKeys(ctx, c.brokers.endpoint(), c.other, keys-fillBatchKeys, keys); err != nil {
		return err
	}
	return errors.Join(c.awaitRuns(ctx, memtables), c.awaitFilesClosed(ctx))
}

// awaitRuns waits until each node has written that many memtables, and has no merge left to do.
func (c *paymentCluster) awaitRuns(ctx context.Context, written int) error {
	want := 0
	for ; written > 0; written /= mergeWidth {
		want += written % mergeWidth
	}

	return await(ctx, fmt.Sprint(want, " key runs on each node"), pollInterval, func() (bool, error) {
		for node := range replicas {
			// The other topic is the newest Raft group, so its directory has the last name.
			groups, err := os.ReadDir(c.brokers.logDir(node))
			if err != nil {
				return false, err
			}
			runs, err := filepath.Glob(filepath.Join(c.brokers.logDir(node), groups[len(groups)-1].Name(), "*.keys"))
			if err != nil || len(runs) != want {
				return false, err
			}
		}
		return true, nil
	})
}

const mirroredTopic = "mirrored"

// prepareSource starts the node that a mirror copies. That node would have a disk of its own, so
// its topic stays in the page cache.
func (c *paymentCluster) prepareSource(ctx context.Context) (err error) {
	if c.source != nil {
		return c.source.start(ctx, 0)
	}

	if c.source, err = c.startNodes(ctx, clusterOf(1, "log.scrub.rate=0")); err != nil {
		return err
	}
	if _, err := c.source.endpoint().createTopic(ctx, mirroredTopic, 1, nil); err != nil {
		return err
	}
	return fillTopic(ctx, c.source.endpoint(), mirroredTopic, c.topicBytes)
}

func (c *paymentCluster) mirror(ctx context.Context) error {
	admin, err := c.brokers.endpoint().newAdmin()
	if err != nil {
		return err
	}
	defer admin.Close()

	c.other = rawclient.Topic{Name: mirroredTopic}
	copier, err := apachekafka.StartProcess(filepath.Join(c.scratch, "copier.log"), c.binary, "mirror", "run",
		"--from", c.source.Addr(0), "--topics", mirroredTopic, "-b", c.bootstrap())
	if err != nil {
		return err
	}

	err = awaitWhileRunning(ctx, copier, "the mirror to catch up", scrapeInterval, func() (bool, error) {
		ends, _ := admin.ListEndOffsets(ctx, mirroredTopic) // it fails until the topic exists
		return ends[mirroredTopic][0].Offset >= c.topicBytes/recordBytes, nil
	})
	return errors.Join(err, copier.Kill(), c.source.Node(0).Kill())
}

// stopLastNode stops a follower, and waits until the payments no longer count on it.
func (c *paymentCluster) stopLastNode(ctx context.Context) error {
	if err := c.brokers.stopNode(ctx, lastNode); err != nil {
		return err
	}
	return c.awaitBothTopics(ctx, "node 3 to leave the ISR of", func(_ string, p partitionInfo) bool {
		return !slices.Contains(p.ISR, lastNode+1)
	})
}

func (c *paymentCluster) emptyLastDisk(context.Context) error {
	return c.brokers.emptyDisk(lastNode)
}

func (c *paymentCluster) returnLastNode(ctx context.Context) error {
	return c.returnNode(ctx, lastNode)
}

// returnNode starts a node, and waits until it has all records and is in every ISR.
func (c *paymentCluster) returnNode(ctx context.Context, node int) error {
	if err := c.brokers.startNode(ctx, node); err != nil {
		return err
	}
	if err := c.awaitBothTopics(ctx, "all replicas in the ISR of", allInSync); err != nil {
		return err
	}
	return c.awaitReplica(ctx, node)
}

func (c *paymentCluster) restartInTurn(ctx context.Context) error {
	for node := range replicas {
		if err := c.brokers.stopNode(ctx, node); err != nil {
			return err
		}
		if err := c.returnNode(ctx, node); err != nil {
			return err
		}
	}
	return nil
}
