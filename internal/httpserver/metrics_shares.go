package httpserver

import (
	"context"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/consumergroup/sharecalls"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// Share group metrics, reported by each partition's leader.
var (
	shareLag      = gauge("oncemq_share_group_lag", "Records of a partition that a share group has not finished. Reported by the leader, from cluster version 5 also without members, for every partition of a topic in which the group has an offset.", "group", "topic", "partition")
	shareLocked   = gauge("oncemq_share_group_locked_records", "Records of a partition that are locked to members of a share group. Reported by the leader.", "group", "topic", "partition")
	shareAge      = gauge("oncemq_share_group_oldest_unfinished_age_seconds", "Age of the oldest record of a partition that a share group has not finished, or 0 without a lag. It follows the timestamp of the record's batch, within the times at which the leader's scrapes have seen the log grow. Reported like the lag.", "group", "topic", "partition")
	shareDelayed  = gauge("oncemq_share_group_delayed_records", "Records of a partition that wait for their next attempt in a share group, because of share.retry.backoff.ms. Reported by the leader.", "group", "topic", "partition")
	shareLetters  = gauge("oncemq_share_group_waiting_dead_letters", "Rejected or exhausted records of a partition whose dead letters are not committed yet. Reported by the leader, whose log says why they wait.", "group", "topic", "partition")
	shareUnlisted = gauge("oncemq_share_group_partitions_unlisted", "Pairs of a share group and a partition that this node leads without their own series, because of the series limit, a group name that is not valid text, or a partition that has not responded within a second.")
	shareRecords  = counter("oncemq_share_group_records_total", "Records of a share group in the partitions that this node leads, by outcome: accepted, rejected or released by a member, expired with their lock or session, exhausted by their last attempt, dead_lettered or, without a dead-letter topic, dropped after a rejection or exhaustion, or deleted before they were finished. Groups beyond 1,000 on a node have the empty name.", "group", "outcome")
)

// AddShares registers the share group metrics. stats is sharecalls.Service.Stats.
func (m *Metrics) AddShares(stats func(ctx context.Context, limit int) sharecalls.Stats) {
	m.Add(shareCollector(stats))
}

type shareCollector func(ctx context.Context, limit int) sharecalls.Stats

// Describe implements prometheus.Collector.
func (shareCollector) Describe(to chan<- *prometheus.Desc) {
	for _, f := range []metric{shareLag, shareAge, shareLocked, shareDelayed, shareLetters, shareUnlisted, shareRecords} {
		to <- f.desc
	}
}

// Collect implements prometheus.Collector.
func (stats shareCollector) Collect(to chan<- prometheus.Metric) {
	s := sink(to)
	v := stats(context.Background(), listedMax)

	s.put(shareUnlisted, v.Unlisted)
	for _, p := range v.Partitions {
		labels := []string{p.Group, p.Topic, strconv.Itoa(int(p.Partition))}
		s.put(shareLag, p.Lag, labels...)
		s.put(shareAge, int64(p.Age/time.Second), labels...)
		s.put(shareLocked, p.Locked, labels...)
		s.put(shareDelayed, p.Delayed, labels...)
		s.put(shareLetters, p.DeadLetters, labels...)
	}

	for group, counts := range v.Counts {
		for outcome, records := range counts {
			s.put(shareRecords, records, group, share.Outcome(outcome).String())
		}
	}
}
