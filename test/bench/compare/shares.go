//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// groupKind is the kind of group that a run of these rows uses, or has beside its consumer.
type groupKind string

const (
	shareGroup    groupKind = "share group"
	consumerGroup groupKind = "consumer group"
	// The rows of queues call a share group by its share.order.
	orderedQueue   groupKind = "ordered queue"
	unorderedQueue groupKind = "unordered queue"
)

// on returns the subject of the kind on a broker.
func (k groupKind) on(broker string) string { return broker + ": " + string(k) }

// toKafka is the ratio of OnceMQ's share group to Kafka's.
func toKafka(measure string) figure {
	return pairedRatio(measure, shareGroup.on(oncemq), shareGroup.on(kafka))
}

// toConsumerGroup is the ratio of OnceMQ's runs with a share group to those with a consumer group.
func toConsumerGroup(measure string) figure {
	return pairedRatio(measure, shareGroup.on(oncemq), consumerGroup.on(oncemq))
}

// shareLoad prepares the runs of one kind of group on one node. The caller must call end after a
// success.
type shareLoad func(ctx context.Context, t *pairTopic, kind groupKind, duration time.Duration) (run func() (sample, error), end func(), err error)

var (
	fullFetches   = backlogLoad{members: 1, perFetch: 500}.prepare
	singleFetches = backlogLoad{members: 64, perFetch: 1}.prepare
)

// shareRows measures share groups. docs/design/benchmarks.md has the method.
func shareRows() []row {
	beside := []target{atLeast("records/s", toConsumerGroup(recordRate), 0.9, "× beside a consumer group")}
	rate := []string{recordRate}
	rateAndCPU := []string{recordRate, cpuPerRecord}
	return []row{
		{name: "share-500", title: "500 records per fetch", section: shares, published: rate,
			measure: compareGroups(fullFetches, shareGroup, consumerGroup), targets: []target{
				atLeast("records/s", toKafka(recordRate), 1, "× Kafka"),
				atLeast("records/s", toConsumerGroup(recordRate), 0.8, "× a consumer group")}},
		{name: "share-64", title: "64 members, one record per fetch", section: shares, published: rate,
			measure: compareGroups(singleFetches, shareGroup), targets: []target{
				atLeast("records/s", toKafka(recordRate), 1, "× Kafka")}},
		{name: "share-latency", title: "from Produce to delivery", section: shares, published: []string{p50, p99},
			measure: compareGroups(prepareLatency, shareGroup, consumerGroup), targets: []target{
				atMost("p99", toConsumerGroup(p99), 2.2, "× a consumer group")}},
		{name: "share-beside-small", title: "a consumer beside the group, batches of one record", section: shares, published: rateAndCPU,
			measure: neighborLoad{batchRecords: 1}.measure, targets: beside},
		{name: "share-beside-medium", title: "a consumer beside the group, batches of 4 KiB", section: shares, published: rateAndCPU,
			measure: neighborLoad{batchRecords: 38}.measure, targets: beside},
		{name: "share-beside-large", title: "a consumer beside the group, batches of 16 KiB", section: shares, published: rateAndCPU,
			measure: neighborLoad{batchRecords: 150}.measure, targets: beside},
		{name: "share-java", title: "Java with `record_limit` on three quiet nodes", section: shares, published: []string{p50, p99},
			measure: (*session).javaRecordLimit},
	}
}

// startGroupPair returns one node of each broker, warmed up for groups.
func (s *session) startGroupPair(ctx context.Context) (*pair, error) {
	p, err := s.startPair(ctx, 1)
	if err != nil {
		return nil, err
	}
	if err := p.warmUpGroups(ctx, s.cfg.warmup); err != nil {
		return nil, fmt.Errorf("warm up: %w", err)
	}
	return p, nil
}

// compareGroups measures a load with each kind of group on one node of each broker. Each subject has
// a topic of its own.
func compareGroups(load shareLoad, kinds ...groupKind) func(*session, context.Context, values) error {
	return func(s *session, ctx context.Context, v values) (err error) {
		p, err := s.startGroupPair(ctx)
		if err != nil {
			return err
		}

		var contenders []contender
		for _, broker := range []string{oncemq, kafka} {
			for _, kind := range kinds {
				t := &pairTopic{pair: p, endpoint: p.endpointOf(broker)}
				defer func() { err = errors.Join(err, t.delete(ctx)) }()
				run, end, err := load(ctx, t, kind, s.cfg.duration)
				if err != nil {
					return fmt.Errorf("%s: %w", kind.on(broker), err)
				}
				defer end()
				contenders = append(contenders, contender{kind.on(broker), run})
			}
		}
		return s.alternate(ctx, v, contenders...)
	}
}

func (p *pair) endpointOf(broker string) endpoint {
	if broker == kafka {
		return p.kafkaEndpoint()
	}
	return p.oncemq.endpoint()
}

// warmUpGroups runs each kind of load on Kafka once for the pair, for about total in all.
func (p *pair) warmUpGroups(ctx context.Context, total time.Duration) error {
	if p.groupsAreWarm {
		return nil
	}
	p.groupsAreWarm = true

	for _, step := range []struct {
		broker string
		load   shareLoad
		kind   groupKind
		tenths time.Duration
	}{
		{kafka, singleFetches, shareGroup, 4},
		{kafka, fullFetches, shareGroup, 3},
		{kafka, fullFetches, consumerGroup, 2},
		{kafka, prepareLatency, shareGroup, 1},
		{oncemq, fullFetches, shareGroup, 0}, // one run, which prepares its WAL files
	} {
		t := &pairTopic{pair: p, endpoint: p.endpointOf(step.broker), warming: true}
		run, end, err := step.load(ctx, t, step.kind, total/30)
		if err != nil {
			return err
		}

		until := time.Now().Add(total * step.tenths / 10)
		for done := false; !done; done = err != nil || time.Now().After(until) {
			_, err = run()
		}
		end()
		if err := errors.Join(err, t.delete(ctx)); err != nil {
			return err
		}
	}
	return nil
}

func shareTable(saved results) string {
	return comparison(saved, rowsOf(shares),
		columnsOf(shareGroup.on(oncemq), consumerGroup.on(oncemq), shareGroup.on(kafka), consumerGroup.on(kafka)))
}
