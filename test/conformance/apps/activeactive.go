package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
)

const eventsTopic = "events"

// activeActive runs one MirrorMaker that copies in both directions at once, with its default
// replication policy: each cluster gets the other's topic with the other's alias as a prefix.
type activeActive struct {
	f        *fixture
	clusters map[string]*cluster // by alias
	mirror   *program
	sent     int // records, to each cluster
}

// otherAlias maps the alias of each cluster to that of the other.
var otherAlias = map[string]string{"kafka": "oncemq", "oncemq": "kafka"}

func activeActiveSteps(f *fixture) []step {
	a := &activeActive{f: f}
	round := sequence(a.send, a.verify)
	return []step{
		{"start Apache Kafka", a.startKafka},
		{"copy records and heartbeats in both directions", sequence(a.start, round, a.awaitHeartbeats)},
		{"work until the offsets are compacted", func(ctx context.Context) error {
			return f.oncemq.workUntilCompacted(ctx, round, "mm2-offsets.kafka.internal")
		}},
		{"kill each node", func(ctx context.Context) error { return f.killEachNode(ctx, a.send, a.verify) }},
		{"kill MirrorMaker", a.kill},
		{"restart: every record once", sequence(a.send, a.start, round)},
	}
}

func (a *activeActive) startKafka(ctx context.Context) error {
	_, kafka, err := a.f.startKafka(ctx, 1)
	if err != nil {
		return err
	}
	a.clusters = map[string]*cluster{"kafka": kafka, "oncemq": a.f.oncemq}
	return errors.Join(kafka.createTopic(ctx, eventsTopic, 1), a.f.oncemq.createTopic(ctx, eventsTopic, 1))
}

func (a *activeActive) start(ctx context.Context) error {
	properties := []string{"clusters=kafka,oncemq"}
	for alias, c := range a.clusters {
		flow := otherAlias[alias] + "->" + alias + "."
		properties = slices.Concat(properties, quickMirror(otherAlias[alias], alias, len(c.addrs)), []string{
			alias + ".bootstrap.servers=" + c.bootstrap(),
			alias + ".producer.enable.idempotence=true",
			flow + "enabled=true",
			flow + "topics=" + eventsTopic,
			flow + "offset-syncs.topic.location=target",
		})
	}
	command, err := a.f.mirrorMaker(ctx, properties)
	if err != nil {
		return err
	}
	a.mirror, err = a.f.start("mirrormaker", command...)
	return err
}

func (a *activeActive) kill(ctx context.Context) error {
	for alias, c := range a.clusters {
		if err := awaitMirrored(ctx, alias, c, a.clusters[otherAlias[alias]], eventsTopic); err != nil {
			return err
		}
	}
	if err := a.mirror.kill(); err != nil {
		return err
	}
	return errors.Join(a.clusters["kafka"].removeMembers(ctx, "oncemq-mm2"), a.f.oncemq.removeMembers(ctx, "kafka-mm2"))
}

func (a *activeActive) send(ctx context.Context) error {
	const count = 30
	a.sent += count
	for alias, c := range a.clusters {
		var records []*kgo.Record
		for i := a.sent - count; i < a.sent; i++ {
			records = append(records, &kgo.Record{Topic: eventsTopic, Value: fmt.Append(nil, alias, i)})
		}
		if err := c.produce(ctx, records...); err != nil {
			return err
		}
	}
	return nil
}

// verify waits until each cluster has exactly the other's records.
func (a *activeActive) verify(ctx context.Context) error {
	return await(ctx, func() error {
		for alias, c := range a.clusters {
			got, err := a.clusters[otherAlias[alias]].read(ctx, alias+"."+eventsTopic)
			if err != nil {
				return err
			}
			want, err := c.read(ctx, eventsTopic)
			if err != nil {
				return err
			}
			if err := compare(alias+"."+eventsTopic, describe(got[0]), describe(want[0])); err != nil {
				return err
			}
		}
		return nil
	})
}

// awaitHeartbeats waits until each cluster has a heartbeat that was written to the other.
func (a *activeActive) awaitHeartbeats(ctx context.Context) error {
	return await(ctx, func() error {
		for alias, c := range a.clusters {
			topic := otherAlias[alias] + ".heartbeats"
			ends, err := c.endOffsets(ctx, topic)
			if err != nil {
				return err
			}
			if ends[0].Offset == 0 {
				return fmt.Errorf("topic %s is empty", topic)
			}
		}
		return nil
	})
}
