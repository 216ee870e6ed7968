//go:build integration

package compat_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/compat"
)

// dedupeWindow is how many of a producer's last batches a partition recognizes.
const dedupeWindow = 5

func TestDataOfEveryReleaseOpensWhole(t *testing.T) {
	t.Parallel()
	for _, release := range releases(t) {
		for _, archive := range glob(t, filepath.Join(release, "*.tar.gz")) {
			base := strings.TrimSuffix(archive, ".tar.gz")
			m, err := compat.ReadManifest(base + ".json")
			if err != nil {
				t.Fatal(err)
			}
			// Recovery after a crash is stricter if the machine has stayed up.
			boots := map[string][16]byte{"rebooted": {1}}
			if m.Killed {
				boots["same-boot"] = [16]byte(m.BootID)
			}
			for name, boot := range boots {
				t.Run(filepath.Base(release)+"/"+filepath.Base(base)+"/"+name, func(t *testing.T) {
					t.Parallel()
					dir := unpack(t, archive)
					if m.InWAL != "" && name == "rebooted" {
						loseUnsynced(t, dir, m.InWAL)
					}
					checkDirectories(t, dir, m, boot, false)
				})
			}
			if m.HasBackup {
				t.Run(filepath.Base(release)+"/"+filepath.Base(base)+"/restored", func(t *testing.T) {
					t.Parallel()
					checkBackup(t, unpack(t, archive), *m)
				})
			}
		}
	}
}

func unpack(t *testing.T, archive string) (dir string) {
	dir = t.TempDir()
	if err := compat.Unpack(archive, dir); err != nil {
		t.Fatal(err)
	}
	return dir
}

// loseUnsynced zeroes a value in all segments, as a power loss may. Only the WAL can bring it back.
func loseUnsynced(t *testing.T, dir, value string) {
	for _, path := range glob(t, filepath.Join(dir, "*", "groups", "*", "*.log")) {
		content, err := os.ReadFile(path)
		if err == nil {
			err = os.WriteFile(path, bytes.ReplaceAll(content, []byte(value), make([]byte, len(value))), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// checkBackup restores the backup of a single node. That gives the cluster a new ID, and drops the
// node's own configs.
func checkBackup(t *testing.T, dir string, m compat.Manifest) {
	restored, boot := t.TempDir(), [16]byte{1}
	r, err := backup.Restore(t.Context(), backup.RestoreOptions{
		BackupFS: vfs.OS(), Dir: filepath.Join(dir, compat.BackupDir), FS: vfs.OS(), Data: filepath.Join(restored, compat.NodeDir(0)),
		Random: rand.Reader, Boot: boot, Progress: &backup.Progress{},
	})
	if err != nil {
		t.Fatal(err)
	}
	m.ClusterID, m.BrokerConfigs = *r.ClusterID, map[string]map[string]string{"": m.BrokerConfigs[""]}
	checkDirectories(t, restored, &m, boot, true)
}

// checker compares a running cluster with a manifest.
type checker struct {
	*testing.T
	ctx    context.Context
	client *compat.Client
	want   *compat.Manifest
}

func checkDirectories(t *testing.T, dir string, m *compat.Manifest, boot [16]byte, restored bool) {
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	client, err := compat.NewClient(startCluster(ctx, t, dir, m, boot))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := client.AwaitAddresses(ctx); err != nil {
		t.Fatal(err)
	}
	c := checker{T: t, ctx: ctx, client: client, want: m}
	c.checkMetadata()
	c.checkBrokerConfigs()
	for name, topic := range m.Topics {
		c.checkTopicConfigs(name, topic.Configs)
		for i, p := range topic.Partitions {
			c.checkLog(name, int32(i), p)
			if topic.Configs["dedup.by"] != "" {
				c.checkKeys(name, int32(i), p)
			}
			c.checkProducers(name, int32(i), p)
		}
	}
	c.checkNewProducerIDs()
	c.checkGroups()
	c.checkAllReplicasAcceptWrites()
	if m.Version3 != nil {
		c.checkTransactions(restored)
	}
	if m.Version4 != nil {
		c.checkLedgerGaps()
		c.checkQueue(restored)
		c.checkMirrors()
	}
	if m.Version5 != nil {
		c.checkLearnedKeys()
		c.checkPromotedTopic()
		c.checkDelayedQueue(restored)
		c.checkOutbox(restored)
	}
	if m.Version3 != nil {
		c.checkInvoices("before finalize")
		c.must("finalize", func() error { return c.client.Finalize(c.ctx) })
		c.checkInvoices("before finalize", "after finalize")
	}
	if m.Version5 != nil {
		c.checkIndexedRetries()
	}
	for name, topic := range m.Topics {
		if topic.Configs["dedup.by"] != "" {
			c.checkTopicScope(name, topic)
		}
	}
}

// must retries step after retriable errors and ends the test on any other.
func (c checker) must(what string, step func() error) {
	c.Helper()
	if err := compat.Retry(c.ctx, step); err != nil {
		c.Fatalf("%s: %v", what, err)
	}
}

func (c checker) equal(what string, got, want any) {
	c.Helper()
	if !reflect.DeepEqual(got, want) {
		c.Errorf("%s = %+v, want %+v", what, got, want)
	}
}

// checkMetadata ends the test on a mismatch, because requests for a missing partition would be
// retried until the timeout.
func (c checker) checkMetadata() {
	var m kadm.Metadata
	c.must("get metadata", func() (err error) {
		m, err = c.client.Admin.Metadata(c.ctx)
		return err
	})
	c.equal("cluster ID", m.Cluster, c.want.ClusterID)
	m.Topics.FilterInternal()
	if c.want.Version3 != nil {
		delete(m.Topics, compat.KeyedTopic)
		delete(m.Topics, compat.TransactionalTopic)
	}
	if c.want.Version4 != nil {
		for _, name := range []string{compat.PlainMirror, compat.KeyedMirror, compat.QueueTopic, compat.QueueDeadLetters} {
			delete(m.Topics, name)
		}
	}
	if c.want.Version5 != nil {
		for _, name := range compat.Version5Topics {
			delete(m.Topics, name)
		}
	}
	c.equal("topics", m.Topics.Names(), slices.Sorted(maps.Keys(c.want.Topics)))
	for name, topic := range c.want.Topics {
		described := m.Topics[name]
		c.equal("ID of "+name, described.ID[:], topic.ID)
		var got, want [][]int32
		for _, p := range described.Partitions.Sorted() {
			got = append(got, p.Replicas)
		}
		for _, p := range topic.Partitions {
			want = append(want, p.Replicas)
		}
		c.equal("replicas of "+name, got, want)
	}
	if c.Failed() {
		c.FailNow()
	}
}

// describeConfigs returns the configs of one resource that come from source.
func (c checker) describeConfigs(source kmsg.ConfigSource, describe func() (kadm.ResourceConfigs, error)) map[string]string {
	c.Helper()
	values := map[string]string{}
	c.must("describe configs", func() error {
		resources, err := describe()
		if err != nil {
			return err
		}
		for _, config := range resources[0].Configs {
			if config.Source == source {
				values[config.Key] = config.MaybeValue()
			}
		}
		return resources[0].Err
	})
	return values
}

func (c checker) checkBrokerConfigs() {
	got := c.describeConfigs(kmsg.ConfigSourceDynamicDefaultBrokerConfig, func() (kadm.ResourceConfigs, error) {
		return c.client.Admin.DescribeBrokerConfigs(c.ctx)
	})
	c.equal("default broker configs", got, c.want.BrokerConfigs[""])
	for id := 1; id <= c.want.Nodes; id++ {
		got := c.describeConfigs(kmsg.ConfigSourceDynamicBrokerConfig, func() (kadm.ResourceConfigs, error) {
			return c.client.Admin.DescribeBrokerConfigs(c.ctx, int32(id))
		})
		if want := c.want.BrokerConfigs[strconv.Itoa(id)]; !maps.Equal(got, want) {
			c.Errorf("configs of broker %d = %v, want %v", id, got, want)
		}
	}
}

func (c checker) checkTopicConfigs(topic string, want map[string]string) {
	got := c.describeConfigs(kmsg.ConfigSourceDynamicTopicConfig, func() (kadm.ResourceConfigs, error) {
		return c.client.Admin.DescribeTopicConfigs(c.ctx, topic)
	})
	c.equal("configs of "+topic, got, want)
}

func (c checker) header(b compat.Batch) (h kmsg.RecordBatch) {
	c.Helper()
	if err := h.ReadFrom(b.Sent); err != nil {
		c.Fatalf("batch at offset %d in the manifest: %v", b.Offset, err)
	}
	return h
}

func (c checker) checkOffsets(when, topic string, partition int32, wantStart, wantEnd int64) {
	c.Helper()
	start, end, err := c.client.Offsets(c.ctx, topic, partition)
	if err != nil || start != wantStart || end != wantEnd {
		c.Fatalf("%s/%d %s: offsets = %d to %d, %v, want %d to %d", topic, partition, when, start, end, err, wantStart, wantEnd)
	}
}

// checkLog looks up every batch by its offset and by its timestamp, and compares its bytes.
func (c checker) checkLog(topic string, partition int32, p *compat.Partition) {
	c.checkOffsets("after opening", topic, partition, p.LogStart, p.EndOffset)
	for _, b := range p.Batches {
		h, from := c.header(b), max(b.Offset, p.LogStart)
		if b.Replaced || from > b.Offset+int64(h.LastOffsetDelta) {
			continue // compacted or trimmed
		}
		want := bytes.Clone(b.Sent)
		binary.BigEndian.PutUint64(want[rawclient.FieldBaseOffset:], uint64(b.Offset))
		binary.BigEndian.PutUint32(want[rawclient.FieldLeaderEpoch:], uint32(b.LeaderEpoch))
		got, err := c.client.Fetch(c.ctx, topic, partition, from)
		if err != nil || len(got) == 0 || !bytes.Equal(got[0], want) {
			c.Errorf("%s/%d: batch at offset %d = %x, %v, want %x", topic, partition, from, got[:min(len(got), 1)], err, want)
		}
		if offset, err := c.client.OffsetAt(c.ctx, topic, partition, h.MaxTimestamp); err != nil || offset != from {
			c.Errorf("%s/%d: offset at time %d = %d, %v, want %d", topic, partition, h.MaxTimestamp, offset, err, from)
		}
	}
	if p.LogStart > 0 {
		if _, err := c.client.Fetch(c.ctx, topic, partition, p.LogStart-1); !errors.Is(err, kerr.OffsetOutOfRange) {
			c.Errorf("%s/%d: fetch before the log start = %v, want %v", topic, partition, err, kerr.OffsetOutOfRange)
		}
	}
}

// checkKeys sends each batch again from a new producer. Its idempotency keys must get it the original
// offset.
func (c checker) checkKeys(topic string, partition int32, p *compat.Partition) {
	id, err := c.client.NewProducerID(c.ctx, 0)
	if err != nil {
		c.Fatal(err)
	}
	var sequence batch.Sequence
	for _, b := range p.Batches {
		sent, err := rawclient.ReadBatches(b.Sent)
		if err != nil {
			c.Fatal(err)
		}
		again := rawclient.Idempotent(batch.ProducerID(id), 0, sequence, sent[0].Records...)
		again.Keys, again.Timestamp = again.Records, sent[0].Timestamp
		if offset, err := c.client.Produce(c.ctx, topic, partition, again.Bytes()); err != nil || offset != b.Offset {
			c.Errorf("%s/%d: offset of a resend = %d, %v, want %d", topic, partition, offset, err, b.Offset)
		}
		sequence += batch.Sequence(len(again.Records))
	}
	c.checkOffsets("after resends", topic, partition, p.LogStart, p.EndOffset)
}

// checkTopicScope sets dedup.scope=topic, after which the release's keys must hold in a new partition.
func (c checker) checkTopicScope(name string, topic *compat.Topic) {
	setScope := func() error {
		altered, err := c.client.Admin.AlterTopicConfigs(c.ctx, []kadm.AlterConfig{{Name: "dedup.scope", Value: new("topic")}}, name)
		if err != nil {
			return err
		}
		return altered[0].Err
	}
	c.must("set topic scope", setScope)
	added := int32(len(topic.Partitions))
	c.must("add a partition", func() error {
		resp, err := c.client.Admin.UpdatePartitions(c.ctx, int(added)+1, name)
		return cmp.Or(err, resp.Error())
	})
	again := rawclient.Plain()
	for _, b := range topic.Partitions[0].Batches {
		sent, err := rawclient.ReadBatches(b.Sent)
		if err != nil {
			c.Fatal(err)
		}
		again.Records = append(again.Records, sent[0].Records...)
	}
	again.Keys, again.Timestamp = again.Records, c.want.StoppedAt.UnixMilli()
	if offset, err := c.client.Produce(c.ctx, name, added, again.Bytes()); err != nil || offset >= 0 {
		c.Errorf("%s/%d: offset of a resend = %d, %v, want a negative one", name, added, offset, err)
	}
	c.checkOffsets("after resends", name, added, 0, 0)
}

// checkProducers continues each idempotent producer. Retries must get their original offsets and
// not be stored, an old epoch must be fenced, and the next sequence must be appended.
func (c checker) checkProducers(topic string, partition int32, p *compat.Partition) {
	byProducer := map[int64][]compat.Batch{}
	for _, b := range p.Batches {
		if id := c.header(b).ProducerID; id >= 0 {
			byProducer[id] = append(byProducer[id], b)
		}
	}
	end := p.EndOffset
	for id, batches := range byProducer {
		name := fmt.Sprintf("%s/%d, producer %d", topic, partition, id)
		last := c.header(batches[len(batches)-1])
		for _, b := range batches[max(len(batches)-dedupeWindow, 0):] {
			offset, err := c.client.Produce(c.ctx, topic, partition, b.Sent)
			if c.header(b).ProducerEpoch < last.ProducerEpoch {
				if !errors.Is(err, kerr.InvalidProducerEpoch) {
					c.Errorf("%s: retry from an old epoch = %d, %v, want %v", name, offset, err, kerr.InvalidProducerEpoch)
				}
			} else if err != nil || offset != b.Offset {
				c.Errorf("%s: offset of a retry = %d, %v, want %d", name, offset, err, b.Offset)
			}
		}
		c.checkOffsets("after retries", topic, partition, p.LogStart, end)

		next := rawclient.Idempotent(batch.ProducerID(id), batch.Epoch(last.ProducerEpoch),
			batch.Sequence(last.FirstSequence+last.NumRecords), []byte("next"))
		next.Keys, next.Timestamp = [][]byte{[]byte(name)}, c.want.StoppedAt.UnixMilli()
		if offset, err := c.client.Produce(c.ctx, topic, partition, next.Bytes()); err != nil || offset != end {
			c.Fatalf("%s: offset of the next sequence = %d, %v, want %d", name, offset, err, end)
		}
		end++
	}
	c.checkOffsets("after new batches", topic, partition, p.LogStart, end)
}

func (c checker) checkNewProducerIDs() {
	issued := slices.Clone(c.want.ProducerIDs)
	for node := range c.want.Nodes {
		id, err := c.client.NewProducerID(c.ctx, node)
		if err != nil || slices.Contains(issued, id) {
			c.Errorf("new producer ID from node %d = %d, %v, want none of %v", node+1, id, err, issued)
		}
		issued = append(issued, id)
	}
}

func (c checker) checkGroups() {
	for group, want := range c.want.Groups {
		var offsets kadm.OffsetResponses
		c.must("fetch the offsets of "+group, func() (err error) {
			offsets, err = c.client.Admin.FetchOffsets(c.ctx, group)
			return cmp.Or(err, offsets.Error())
		})
		got := map[string]compat.Commit{}
		offsets.Each(func(o kadm.OffsetResponse) {
			got[fmt.Sprintf("%s/%d", o.Topic, o.Partition)] = compat.Commit{Offset: o.At, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata}
		})
		c.equal("offsets of group "+group, got, want)
	}
	var listed kadm.ListedGroups
	c.must("list groups", func() (err error) {
		listed, err = c.client.Admin.ListGroups(c.ctx)
		if shards, ok := errors.AsType[*kadm.ShardErrors](err); ok {
			return shards.Errs[0].Err
		}
		return err
	})

	want := slices.Collect(maps.Keys(c.want.Groups))
	if c.want.Version4 != nil {
		want = append(want, compat.ShareGroup)
	}
	if c.want.Version5 != nil {
		want = append(want, compat.DelayGroup)
	}
	slices.Sort(want)
	c.equal("groups", listed.Groups(), want)
}

// checkAllReplicasAcceptWrites covers the followers, which serve no reads: a follower acknowledges
// a batch only if its log has opened and matches the leader's.
func (c checker) checkAllReplicasAcceptWrites() {
	id, err := c.client.NewProducerID(c.ctx, 0)
	if err != nil {
		c.Fatal(err)
	}
	b := rawclient.Idempotent(batch.ProducerID(id), 0, 0, []byte("new producer"))
	b.Keys, b.Timestamp = b.Records, c.want.StoppedAt.UnixMilli()
	for name, topic := range c.want.Topics {
		all := strconv.Itoa(len(topic.Partitions[0].Replicas))
		c.must("require all replicas of "+name, func() error {
			change := []kadm.AlterConfig{{Op: kadm.SetConfig, Name: "min.insync.replicas", Value: &all}}
			altered, err := c.client.Admin.AlterTopicConfigs(c.ctx, change, name)
			if err != nil {
				return err
			}
			return altered[0].Err
		})
	}
	for name, topic := range c.want.Topics {
		for i := range topic.Partitions {
			if _, err := c.client.Produce(c.ctx, name, int32(i), b.Bytes()); err != nil {
				c.Errorf("%s/%d: produce to all replicas: %v", name, i, err)
			}
		}
	}
}
