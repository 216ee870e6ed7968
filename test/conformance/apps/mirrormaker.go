package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
)

// This file has what the checks of MirrorMaker 2 share.

// mirrorGroup returns the group that MirrorMaker's workers have on the target, for the source's alias.
func mirrorGroup(source string) string { return source + "-mm2" }

// mirrorMaker writes MirrorMaker's properties and returns its command.
func (f *fixture) mirrorMaker(ctx context.Context, properties []string) ([]string, error) {
	if err := f.writeLines("mm2.properties", properties...); err != nil {
		return nil, err
	}
	return f.java(ctx, "connect", "org.apache.kafka.connect.mirror.MirrorMaker", f.path("mm2.properties"))
}

// quickMirror returns the properties that shorten the intervals of the flow from one alias to
// another, and fit its replication factors to the target's number of nodes.
func quickMirror(from, to string, nodes int) []string {
	flow, worker := from+"->"+to+".", to+"."
	properties := slices.Concat([]string{
		"plugin.discovery=service_load",
		worker + "offset.storage.partitions=3",
	}, workerTimes(worker), eagerCompaction(worker+"offset.storage."))
	for _, task := range []string{"refresh.topics", "refresh.groups", "sync.topic.configs", "emit.checkpoints", "sync.group.offsets"} {
		properties = append(properties, flow+task+".interval.seconds=1")
	}
	for _, prefix := range []string{
		flow, flow + "checkpoints.topic.", flow + "heartbeats.topic.", flow + "offset-syncs.topic.",
		worker + "config.storage.", worker + "offset.storage.", worker + "status.storage.",
	} {
		properties = append(properties, fmt.Sprint(prefix, "replication.factor=", nodes))
	}
	return properties
}

// awaitMirrored waits until MirrorMaker has committed the end of a topic as its position. alias is
// that of the source cluster.
func awaitMirrored(ctx context.Context, alias string, source, target *cluster, topic string) error {
	return await(ctx, func() error {
		ends, err := source.endOffsets(ctx, topic)
		if err != nil {
			return err
		}
		offsets, err := target.read(ctx, "mm2-offsets."+alias+".internal")
		if err != nil {
			return err
		}
		positions := latestValues(offsets)
		for partition, end := range ends {
			key := fmt.Sprintf(`["MirrorSourceConnector",{"cluster":%q,"partition":%d,"topic":%q}]`, alias, partition, topic)
			if want := fmt.Sprintf(`{"offset":%d}`, end.Offset-1); positions[key] != want {
				return fmt.Errorf("position in %s/%d is %q, want %s", topic, partition, positions[key], want)
			}
		}
		return nil
	})
}

// describe returns what a copy must keep of each record.
func describe(records []*kgo.Record) (all []string) {
	for _, r := range records {
		all = append(all, fmt.Sprintf("%s=%s %s at %d", r.Key, r.Value, r.Headers, r.Timestamp.UnixMilli()))
	}
	return all
}

// latestValues returns the newest value of each key that has not been deleted.
func latestValues(partitions [][]*kgo.Record) map[string]string {
	values := make(map[string]string)
	for _, r := range slices.Concat(partitions...) {
		if values[string(r.Key)] = string(r.Value); r.Value == nil {
			delete(values, string(r.Key))
		}
	}
	return values
}
