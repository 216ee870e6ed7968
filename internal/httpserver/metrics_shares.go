package httpserver

import (
	"context"
	"strconv"
	"time"

	"github.com/oncemq/oncemq/internal/base/scrape"
	"github.com/oncemq/oncemq/internal/consumergroup/sharecalls"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// Share group metrics, reported by each partition's leader.
var (
	shareLag     = scrape.Gauges("oncemq_share_group_lag", "Records of a partition that a share group has not finished. Reported by the leader, also without members, for every partition of a topic in which the group has an offset.", "group", "topic", "partition")
	shareLocked  = scrape.Gauges("oncemq_share_group_locked_records", "Records of a partition that are locked to members of a share group. Reported by the leader.", "group", "topic", "partition")
	shareAge     = scrape.Gauges("oncemq_share_group_oldest_unfinished_age_seconds", "Age of the oldest record of a partition that a share group has not finished, or 0 without a lag. It follows the timestamp of the record's batch, within the times at which the leader's scrapes have seen the log grow. Reported like the lag.", "group", "topic", "partition")
	shareDelayed = scrape.Gauges("oncemq_share_group_delayed_records", "Records of a partition that wait for their next attempt in a share group, because of share.retry.backoff.ms. Reported by the leader.", "group", "topic", "partition")
	shareLetters = scrape.Gauges("oncemq_share_group_waiting_dead_letters", "Rejected or exhausted records of a partition whose dead letters are not committed yet. Reported by the leader, whose log says why they wait.", "group", "topic", "partition")
	shareHeld    = scrape.Gauges("oncemq_share_group_held_keys", "Keys of an ordered queue in a partition whose oldest record has failed, and which wait for `oncemq group retry` or `oncemq group skip`. Reported by the leader.", "group", "topic", "partition")
	shareBlocked = scrape.Gauges("oncemq_share_group_blocked_records", "Records of a partition that wait behind the failed records of held keys, as far as the members' fetches have read the partition. Reported by the leader.", "group", "topic", "partition")
	shareStopped = scrape.Gauges("oncemq_share_group_stopped", "1 if a partition delivers no new records to a share group, with the reason: paused, unfinished_limit, dead_letter_limit, order_changing or undecodable. Otherwise 0, with an empty reason. Reported like the lag.", "group", "topic", "partition", "reason")
	shareRecords = scrape.Counters("oncemq_share_group_records_total", "Records of a share group in the partitions that this node leads, by outcome: accepted, rejected or released by a member, expired with their lock or session, exhausted by their last attempt, dead_lettered or, without a dead-letter topic, dropped after a rejection or exhaustion, or deleted before they were finished. Groups beyond 1,000 on a node have the empty name.", "group", "outcome")
)

// AddShares registers the share group metrics. stats is sharecalls.Service.Stats.
func (m *Metrics) AddShares(stats func(ctx context.Context, limit int) sharecalls.Stats) {
	m.Add(scrape.Func(func(s scrape.Sink) { putShares(s, stats(context.Background(), listedMax)) }))
}

func putShares(s scrape.Sink, v sharecalls.Stats) {
	s.Gauge("oncemq_share_group_partitions_unlisted", float64(v.Unlisted), "Pairs of a share group and a partition that this node leads without their own series, because of the series limit, a group name that is not valid text, or a partition that has not responded within a second.")
	for _, p := range v.Partitions {
		labels := []string{p.Group, p.Topic, strconv.Itoa(int(p.Partition))}
		s.Put(shareLag, float64(p.Lag), labels...)
		s.Put(shareAge, float64(p.Age/time.Second), labels...)
		s.Put(shareLocked, float64(p.Locked), labels...)
		s.Put(shareDelayed, float64(p.Delayed), labels...)
		s.Put(shareLetters, float64(p.DeadLetters), labels...)
		s.Put(shareHeld, float64(p.Held), labels...)
		s.Put(shareBlocked, float64(p.Blocked), labels...)

		stopped := 0.0
		if p.Stop != share.Flowing {
			stopped = 1
		}
		s.Put(shareStopped, stopped, append(labels, p.Stop.String())...)
	}

	for group, counts := range v.Counts {
		for outcome, records := range counts {
			s.Put(shareRecords, float64(records), group, share.Outcome(outcome).String())
		}
	}
}
