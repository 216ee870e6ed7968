package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/harness"
)

// newQuotas are set between the two backups. They are too high to delay the clients.
var newQuotas = [][]string{
	{"quota", "set", "--default-ip", "connection_creation_rate=10000"},
	{"quota", "set", "--default-user", "request_percentage=10000"},
}

// backUp takes a backup twice and restores it beside the running cluster. The restored logs enter
// the histories, so they must be prefixes of the original ones.
func (c *lifecycle) backUp(ctx context.Context) (string, error) {
	dir := c.Path("backup")
	if err := c.admin(ctx, "backup", dir); err != nil {
		return "", err
	}
	// After upgrade without finalize, the backup spans two cluster versions.
	for _, command := range append([][]string{{"cluster", "finalize", "--yes"}}, newQuotas...) {
		if err := c.admin(ctx, command...); err != nil {
			return "", err
		}
	}
	// These offsets are reached after the first backup, so the second must add to it.
	if err := c.awaitGroups(ctx); err != nil {
		return "", err
	}
	commits := map[string]offsets{}
	for _, g := range c.groups {
		commits[g.name] = g.commits()
	}
	before, err := c.endOffsets(ctx, c.brokers())
	if err != nil {
		return "", err
	}
	if err := c.admin(ctx, "backup", dir); err != nil {
		return "", err
	}
	if err := c.restore(ctx, dir); err != nil {
		return "", err
	}
	ends, err := c.endOffsets(ctx, c.nodes.Addr(restoredNode))
	if err != nil {
		return "", err
	}
	for partition, end := range ends {
		if end < before[partition] {
			return "", fmt.Errorf("partition %d is restored up to offset %d, but had %d before the backup", partition, end, before[partition])
		}
	}
	for name, least := range commits {
		if err := c.checkRestoredGroup(ctx, name, least, ends); err != nil {
			return "", err
		}
	}
	if err := c.readBack(ctx, restoredNode); err != nil {
		return "", err
	}
	if err := c.writeToRestored(ctx, ends[0]); err != nil {
		return "", err
	}
	return fmt.Sprintf("restored %d records, of which %d preceded the backup, and the groups' commits", ends.sum(), before.sum()),
		c.stop(ctx, restoredNode)
}

// restore starts restoredNode from a backup, and checks that it is another cluster with the same
// version and quotas.
func (c *lifecycle) restore(ctx context.Context, dir string) error {
	if err := c.Oncemq(ctx, "restore", dir, "--data", c.nodes.Config(restoredNode).Data); err != nil {
		return err
	}
	if err := c.start(restoredNode, c.Binary); err != nil {
		return err
	}
	if err := c.awaitReady(ctx, restoredNode); err != nil {
		return err
	}
	original, err := c.settled(ctx)
	if err != nil {
		return err
	}
	restored, err := chaos.Object[adminapi.Status](ctx, c.Run, "cluster", "status", "-b", c.nodes.Addr(restoredNode))
	if err != nil {
		return err
	}
	if restored.ClusterID == original.ClusterID || restored.PartitionCount != original.PartitionCount {
		return fmt.Errorf("want a new cluster ID and %d partitions, got %+v", original.PartitionCount, restored)
	}
	if original.Version != int16(metadata.VersionMax) || restored.Version != original.Version {
		return fmt.Errorf("cluster version %d is restored as %d, want %d for both", original.Version, restored.Version, metadata.VersionMax)
	}
	for _, command := range newQuotas {
		listed, err := chaos.Object[struct{ Quotas map[string]int }](ctx, c.Run, "quota", "list", command[2], "-b", c.nodes.Addr(restoredNode))
		if err != nil {
			return err
		}
		if key, rate, _ := strings.Cut(command[3], "="); strconv.Itoa(listed.Quotas[key]) != rate {
			return fmt.Errorf("restored quotas are %v, want %s", listed.Quotas, command[3])
		}
	}
	return nil
}

// checkRestoredGroup checks that a consumer group would resume between least and most.
func (c *lifecycle) checkRestoredGroup(ctx context.Context, name string, least, most offsets) error {
	described, err := chaos.Object[struct {
		Partitions []struct {
			Partition int
			Committed batch.Offset `json:"committed_offset"`
		}
	}](ctx, c.Run, "group", "describe", name, "-b", c.nodes.Addr(restoredNode))
	if err != nil {
		return err
	}
	var restored offsets
	for _, p := range described.Partitions {
		restored[p.Partition] = p.Committed
	}
	for partition, offset := range restored {
		if offset < least[partition] || offset > most[partition] {
			return fmt.Errorf("group %s is restored at offset %d of partition %d, want %d to %d", name, offset, partition, least[partition], most[partition])
		}
	}
	return nil
}

// writeToRestored checks that a new idempotent producer continues the first partition at its end.
func (c *lifecycle) writeToRestored(ctx context.Context, end batch.Offset) error {
	conn, closeConn, err := harness.To(c.nodes.Addr(restoredNode), requestTimeout)(ctx)
	if err != nil {
		return err
	}
	defer closeConn()
	id, epoch, err := conn.InitProducerID()
	if err != nil {
		return err
	}
	record := rawclient.Idempotent(id, epoch, 0, []byte("after the restore"))
	result, err := conn.Produce(rawclient.ProduceVersion, c.Partitions[0].Topic, 0, record.Bytes())
	if err == nil && (result.Code != 0 || result.Base != end) {
		err = fmt.Errorf("write to the restored cluster: %+v, want offset %d", result, end)
	}
	return err
}
