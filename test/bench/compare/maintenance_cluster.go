//go:build linux

package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	paymentTopic = "payments"
	// bulkBatchBytes limits the batches of the topic that the work is on.
	bulkBatchBytes = 256 << 10
	// The producer of large batches writes to several partitions, whose flushes then compete.
	largeBatchBytes, largePartitions = 1_000_000, 6
	// lastNode leads no partition, because every topic has the replicas 1, 2 and 3 in this order.
	lastNode = replicas - 1
)

// paymentCluster is one subject's three nodes, which all rows of maintenance share. It has the
// topic of payments, and at most one other topic.
type paymentCluster struct {
	*session
	brokers    brokerSet
	binary     string // runs the subject's backups, restores and mirrors
	scratch    string // a directory on the nodes' disk
	topicBytes int64  // the size to which the other topic is filled

	other     rawclient.Topic // its name is "" while there is none
	topics    int             // the number of topics so far, which makes their names unique
	filled    bool            // the other topic has topicBytes in one partition, and no work has changed it
	source    *nodes          // of a mirror; started on first use
	quietP99s []float64
}

func (c *paymentCluster) startOnceMQ(ctx context.Context) (err error) {
	if c.scratch, err = os.MkdirTemp(c.dir, "maintenance-"); err != nil {
		return err
	}
	n, err := c.startNodes(ctx, brokerproc.ClusterConfig{Binary: c.binary, Nodes: replicas, Set: append([]string{"log.scrub.rate=0"}, promptChecks...)})
	if err != nil {
		return err
	}
	c.brokers = oncemqSet{n}

	if _, err := c.createTopic(ctx, paymentTopic, paymentPartitions, settings.RecommendedKeys()); err != nil {
		return err
	}

	// A new node prepares the files of its WAL when it first needs them.
	warmUp := func() error { return pause(ctx, c.cfg.duration) }
	if _, err := c.whilePaying(ctx, 4*defaultPaymentRate, warmUp); err != nil {
		return err
	}
	return c.brokers.endTurn(ctx)
}

func (c *paymentCluster) startKafka(ctx context.Context) (err error) {
	if c.scratch, err = os.MkdirTemp(c.dir, "maintenance-"); err != nil {
		return err
	}
	// By default, Kafka would remove a deleted segment only after a minute.
	set := append([]string{"log.segment.delete.delay.ms=100", "log.initial.task.delay.ms=100"}, promptChecks...)
	k, err := c.session.startKafka(ctx, apachekafka.Config{Dir: filepath.Join(c.scratch, "kafka"), Nodes: replicas, Set: set})
	if err != nil {
		return err
	}
	c.brokers = kafkaSet{k}

	if _, err := c.createTopic(ctx, paymentTopic, paymentPartitions, nil); err != nil {
		return err
	}

	fmt.Fprintln(c.out, "  warming up Apache Kafka")
	warm := time.Now().Add(c.cfg.warmup)
	_, err = c.whilePaying(ctx, 4*defaultPaymentRate, func() error {
		if err := c.ensureFilled(ctx); err != nil {
			return err
		}
		return errors.Join(c.replay(ctx), pause(ctx, time.Until(warm)))
	})
	return err
}

// remove kills the nodes and deletes all files, also after a failed start.
func (c *paymentCluster) remove() (err error) {
	if c.brokers != nil {
		err = c.brokers.remove()
	}
	if c.source != nil {
		err = errors.Join(err, c.source.remove())
	}
	return errors.Join(err, os.RemoveAll(c.scratch))
}

// takeTurn prepares a work and measures it.
func (c *paymentCluster) takeTurn(ctx context.Context, w work) (sample, error) {
	if err := c.brokers.beginTurn(ctx, w.set); err != nil {
		return nil, err
	}
	if err := c.awaitPreferredLeaders(ctx); err != nil {
		return nil, err
	}

	for _, prepare := range w.prepare {
		if err := prepare(c, ctx); err != nil {
			return nil, fmt.Errorf("prepare: %w", err)
		}
	}

	// Maintenance mostly reads old data, which a real node no longer has in memory.
	c.syncDisk()
	for node := range replicas {
		if err := evictFromCache(c.brokers.logDir(node)); err != nil {
			return nil, err
		}
	}

	got, err := c.measureWindow(ctx, w)
	if err == nil && w.underQuota {
		err = c.deleteQuotas(ctx)
	}
	if err != nil {
		return nil, err
	}
	return got, c.brokers.endTurn(ctx)
}

// ask calls f with a connection to a node.
func (c *paymentCluster) ask(node int, f func(*rawclient.Client) error) error {
	return c.brokers.endpoint().node(node).ask(f)
}

// createTopic creates a topic that the first node leads, so that all subjects have the same
// placement, and waits until its replicas are in sync.
func (c *paymentCluster) createTopic(ctx context.Context, name string, partitions int32, configs map[string]string) (rawclient.Topic, error) {
	t := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: -1, ReplicationFactor: -1}
	for p := range partitions {
		t.ReplicaAssignment = append(t.ReplicaAssignment, kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: p, Replicas: []int32{1, 2, 3}})
	}
	for name, value := range configs {
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}

	topic := rawclient.Topic{Name: name}
	err := c.ask(0, func(conn *rawclient.Client) error {
		req := &kmsg.CreateTopicsRequest{Version: 7, TimeoutMillis: int32(waitTimeout.Milliseconds()), Topics: []kmsg.CreateTopicsRequestTopic{t}}
		resp, err := rawclient.Roundtrip[*kmsg.CreateTopicsResponse](conn, req)
		if err != nil {
			return err
		}
		topic.ID = resp.Topics[0].TopicID
		return kerr.ErrorForCode(resp.Topics[0].ErrorCode)
	})
	if err != nil {
		return topic, fmt.Errorf("create topic %s: %w", name, err)
	}
	return topic, c.awaitPartitions(ctx, name, "node 1 to lead", c.leadsOrElects)
}

// A partitionCheck reports whether a partition is in the state that its caller waits for.
type partitionCheck func(topic string, p partitionInfo) bool

func allInSync(_ string, p partitionInfo) bool {
	return p.Leader >= 0 && len(p.ISR) == replicas
}

// leadsOrElects is allInSync with the first node as the leader. It asks for an election if that is
// all that is missing.
func (c *paymentCluster) leadsOrElects(topic string, p partitionInfo) bool {
	if allInSync(topic, p) && p.Leader != 1 {
		_ = c.ask(0, func(conn *rawclient.Client) error { // the next check repeats a failed election
			return conn.ElectPreferredLeader(rawclient.Topic{Name: topic}, p.Partition)
		})
	}
	return allInSync(topic, p) && p.Leader == 1
}

// awaitPartitions waits until all partitions of a topic pass a check in the first node's metadata.
func (c *paymentCluster) awaitPartitions(ctx context.Context, topic, what string, check partitionCheck) error {
	return c.brokers.endpoint().awaitPartitions(ctx, what, topic, func(partitions []partitionInfo) bool {
		// Each partition is checked, because a check may ask for an election.
		return len(slices.DeleteFunc(partitions, func(p partitionInfo) bool { return check(topic, p) })) == 0
	})
}

// awaitBothTopics is awaitPartitions for the payments and the other topic.
func (c *paymentCluster) awaitBothTopics(ctx context.Context, what string, check partitionCheck) error {
	if err := c.awaitPartitions(ctx, paymentTopic, what, check); err != nil || c.other.Name == "" {
		return err
	}
	return c.awaitPartitions(ctx, c.other.Name, what, check)
}

func (c *paymentCluster) awaitPreferredLeaders(ctx context.Context) error {
	// No work uses a topic that another has changed, and a mirror may prefer another leader.
	if !c.filled {
		if err := c.deleteOther(ctx); err != nil {
			return err
		}
	}
	return c.awaitBothTopics(ctx, "node 1 to lead", c.leadsOrElects)
}

// replicaBytes returns the size of a node's replicas of the other topic.
func (c *paymentCluster) replicaBytes(node int) (bytes int64, err error) {
	err = c.ask(node, func(conn *rawclient.Client) error {
		req := &kmsg.DescribeLogDirsRequest{Version: 4} // of all topics
		resp, err := rawclient.Roundtrip[*kmsg.DescribeLogDirsResponse](conn, req)
		if err != nil {
			return err
		}

		for _, dir := range resp.Dirs {
			for _, t := range dir.Topics {
				if t.Topic != c.other.Name {
					continue
				}
				for _, p := range t.Partitions {
					bytes += p.Size
				}
			}
		}
		return nil
	})
	return bytes, err
}

// awaitReplica waits until a node has all records of the filled topic.
func (c *paymentCluster) awaitReplica(ctx context.Context, node int) error {
	return await(ctx, fmt.Sprint("the records on node ", node+1), scrapeInterval, func() (bool, error) {
		bytes, err := c.replicaBytes(node)
		return bytes >= c.topicBytes, err
	})
}

// replaceOther replaces the other topic by an empty one. Its segments are a little smaller than its
// records will be, so a fill seals exactly one.
func (c *paymentCluster) replaceOther(ctx context.Context) error {
	return c.replaceOtherWith(ctx, 1, map[string]string{"segment.bytes": fmt.Sprint(c.topicBytes)})
}

func (c *paymentCluster) replaceOtherForLargeBatches(ctx context.Context) error {
	return c.replaceOtherWith(ctx, largePartitions, nil)
}

func (c *paymentCluster) replaceOtherWith(ctx context.Context, partitions int32, configs map[string]string) (err error) {
	if err := c.deleteOther(ctx); err != nil {
		return err
	}
	c.topics++
	c.other, err = c.createTopic(ctx, fmt.Sprint("other-", c.topics), partitions, configs)
	return err
}

// deleteOther deletes the other topic if there is one, and waits until its space is free.
func (c *paymentCluster) deleteOther(ctx context.Context) error {
	if c.other.Name == "" {
		return nil
	}

	var total int64
	for node := range replicas { // a follower may be behind
		bytes, err := c.replicaBytes(node)
		if err != nil {
			return err
		}
		total += bytes
	}

	name := c.other.Name
	c.other, c.filled = rawclient.Topic{}, false
	return c.awaitFreed(ctx, total, func() error { return c.brokers.endpoint().deleteTopic(name) })
}

// alterOther sets configs of the other topic, after which it no longer counts as filled.
func (c *paymentCluster) alterOther(ctx context.Context, configs map[string]string) error {
	admin, err := c.brokers.endpoint().newAdmin()
	if err != nil {
		return err
	}
	defer admin.Close()

	var changes []kadm.AlterConfig
	for name, value := range configs {
		changes = append(changes, kadm.AlterConfig{Name: name, Value: &value})
	}

	c.filled = false
	responses, err := admin.AlterTopicConfigs(ctx, changes, c.other.Name)
	for _, r := range responses {
		err = errors.Join(err, r.Err)
	}
	return err
}

// awaitFreed calls free, and waits until the file system has got nearly that many bytes back. The
// names of files would not tell, because a broker may unlink a file and then shrink it in steps.
func (c *paymentCluster) awaitFreed(ctx context.Context, bytes int64, free func() error) error {
	var last, freed int64
	update := func() (bool, error) {
		var stat unix.Statfs_t
		if err := unix.Statfs(c.scratch, &stat); err != nil {
			return false, os.NewSyscallError("statfs", err)
		}

		// Only growth counts, because the payments take space meanwhile.
		now := int64(stat.Bfree) * int64(stat.Bsize)
		freed += max(now-cmp.Or(last, now), 0)
		last = now
		return freed >= bytes*98/100-mib, nil
	}

	if _, err := update(); err != nil {
		return err
	}
	if err := free(); err != nil {
		return err
	}
	return await(ctx, fmt.Sprint(bytes/mib, " MiB to be freed"), pollInterval, update)
}

// awaitFilesClosed waits until no node has a deleted file open, which it may still be shrinking.
func (c *paymentCluster) awaitFilesClosed(ctx context.Context) error {
	isDeleted := func(descriptor string) bool {
		var stat unix.Stat_t
		return unix.Stat(descriptor, &stat) == nil && stat.Mode&unix.S_IFMT == unix.S_IFREG && stat.Nlink == 0 && stat.Size > mib
	}

	return await(ctx, "deleted files to be closed", scrapeInterval, func() (bool, error) {
		for _, pid := range c.brokers.endpoint().pids {
			descriptors, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
			if err != nil || slices.ContainsFunc(descriptors, isDeleted) {
				return false, err
			}
		}
		return true, nil
	})
}

// ensureFilled fills a new topic, unless an earlier run has left one.
func (c *paymentCluster) ensureFilled(ctx context.Context) error {
	if c.filled {
		return nil
	}
	return c.refill(ctx)
}

// refill fills a new topic. Unlike those of the bulk producer, its records have keys.
func (c *paymentCluster) refill(ctx context.Context) error {
	if err := c.replaceOther(ctx); err != nil {
		return err
	}
	if err := c.fill(ctx); err != nil {
		return err
	}
	return errors.Join(c.awaitReplica(ctx, 1), c.awaitReplica(ctx, lastNode))
}

func (c *paymentCluster) fill(ctx context.Context) error {
	c.filled = true
	return fillTopic(ctx, c.brokers.endpoint(), c.other.Name, c.topicBytes)
}

// fillTopic writes records with random keys, of which a compaction would keep three quarters.
func fillTopic(ctx context.Context, e endpoint, topic string, bytes int64) error {
	ctx, cancel := context.WithTimeout(ctx, awaitTimeout)
	defer cancel()

	client, err := e.node(0).newClient(kgo.DefaultProduceTopic(topic), kgo.MetadataMinAge(pollInterval),
		kgo.ProducerBatchMaxBytes(bulkBatchBytes))
	if err != nil {
		return err
	}
	defer client.Close()

	records, value := uint64(bytes/recordBytes), newPayload()[keyBytes:]
	rng := rand.New(rand.NewPCG(3, 4))
	return produceAll(ctx, client, int(records), func(int) *kgo.Record {
		return &kgo.Record{Key: binary.BigEndian.AppendUint64(nil, rng.Uint64N(records*5/3)), Value: value}
	})
}
