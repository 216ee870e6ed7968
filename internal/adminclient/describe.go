package adminclient

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// Topic describes one topic.
type Topic struct {
	Topic string `json:"topic"`
	// ID is the topic ID, which changes if the topic is created again.
	ID             string `json:"topic_id"`
	PartitionCount int    `json:"partition_count"` // the number of partitions
	// ReplicationFactor is the number of replicas of partition 0. During a move or after a restore, it
	// is the number that the partition will have in the end.
	ReplicationFactor int `json:"replication_factor"`
	// Configs holds the non-default settings by name, or null if they are unavailable.
	Configs map[string]string `json:"configs"`
	// EarlierDefaults holds by name the defaults of idempotency keys that the topic has from before
	// cluster version 6.
	EarlierDefaults map[string]string `json:"earlier_defaults,omitempty"`
	// KeyScope is where an idempotency key holds: "partition" or "topic". It is absent if the topic
	// has no dedup.by, or its settings are unavailable.
	KeyScope string `json:"dedup_scope,omitempty"`
	// Mirror is present if the topic is a mirror, which is read-only until it is promoted.
	Mirror *MirrorStatus `json:"mirror,omitempty"`
	// Promotion is present if the topic was a mirror, and remembers its promotion.
	Promotion *Promotion `json:"promotion,omitempty"`
	// Handover is present if a planned promotion on another cluster has made the topic read-only.
	Handover   *Handover   `json:"handover,omitempty"`
	Partitions []Partition `json:"partitions"`
}

// SetConfigs sets Configs, EarlierDefaults and KeyScope from a result of NonDefaultConfigs, or nil.
func (t *Topic) SetConfigs(configs map[string]string) {
	if configs != nil {
		t.Configs = settings.Load(configs)
	}
	t.EarlierDefaults = settings.EarlierKeyDefaults(configs)
	t.KeyScope = settings.TopicKeys(configs).Scope()
}

// Partition describes one partition. Unknown values are null.
type Partition struct {
	Partition int32   `json:"partition"`
	Leader    *int32  `json:"leader"`   // the leader's node ID
	Replicas  []int32 `json:"replicas"` // the node IDs of the replicas
	// GrowsTo is the replication factor that the partition is still growing to.
	GrowsTo int `json:"grows_to,omitempty"`
	// InSync holds the replicas that are up and in sync, or null without a leader.
	InSync []int32 `json:"in_sync_replicas"`
	Begin  *int64  `json:"begin_offset"` // the log start offset
	End    *int64  `json:"end_offset"`   // the offset of the next record
	// LastStable is where an open transaction holds read_committed consumers. It is absent if they
	// can read to the end.
	LastStable *int64 `json:"last_stable_offset,omitempty"`
	// Bytes is the size of the leader's log, including its idempotency keys.
	Bytes *int64 `json:"bytes"`
	// Offline holds the replicas that are out of service or whose node is down.
	Offline []int32 `json:"offline_replicas"`
	// Corrupt holds the replicas with corrupt data on nodes that are up, or null if the broker does
	// not report them.
	Corrupt []int32 `json:"corrupt_replicas"`
	// Keys is present if the topic has dedup.by and the partition has a leader.
	Keys *KeyStats `json:"dedup,omitempty"`
}

// KeyStats describes the idempotency keys of one partition.
type KeyStats struct {
	// Held is the number of idempotency keys that the partition knows.
	Held int64 `json:"keys_held"`
	// Window is the topic's dedup.window.ms, or less after an early eviction or a change of the settings.
	Window int64 `json:"effective_window_ms"`
	// Duplicates is the number of records that were acknowledged and not stored, including dropped
	// conflicts. The leader's node counts them in memory, since it started.
	Duplicates int64 `json:"duplicates"`
	// Conflicts is the number of records with a known key and another payload, whether dropped or
	// rejected.
	Conflicts int64 `json:"conflicts"`
	// Totals counts the partition's acknowledged records. The counts survive failovers and restarts,
	// and are part of backups.
	Totals *KeyTotals `json:"totals,omitempty"`
	// Spelling is the name of a header that the leader has ignored in the last 24 hours, because it
	// differs from dedup.header in case. Set dedup.header.match=ignore-case.
	Spelling string `json:"header_case_mismatch,omitempty"`
	// Unread is present while the partition is learning the keys of its earlier records, whose resends may
	// be stored again until then. It is the most offsets that are left to read.
	Unread int64 `json:"unread_offsets,omitempty"`
}

// KeyTotals divides the records of one partition by what happened to them.
type KeyTotals struct {
	// Stored is the number of records that had a new idempotency key.
	Stored int64 `json:"stored"`
	// Duplicate is the number of records that were dropped, with a known key and the same payload.
	Duplicate int64 `json:"duplicate"`
	// Conflicting is the number of records that were dropped or kept as conflicts, with a known key
	// and another payload.
	Conflicting int64 `json:"conflicting"`
	// Unchecked is the number of records that were stored without an idempotency key.
	Unchecked int64 `json:"unchecked"`
}

// NewTopic describes a topic, without its settings and partitions.
func NewTopic(detail kadm.TopicDetail, moves Moves) Topic {
	return Topic{Topic: detail.Topic, ID: FormatTopicID(detail.ID), PartitionCount: len(detail.Partitions), ReplicationFactor: moves.ReplicationFactor(detail)}
}

// FormatTopicID formats a topic ID as Kafka's tools do.
func FormatTopicID(id [16]byte) string { return base64.RawURLEncoding.EncodeToString(id[:]) }

// Describe describes the selected partitions, which must be grouped by topic, and their topics. It
// returns warnings for what is unknown for lack of a leader, and adds all else that is unknown to
// missing.
func (l *Leaders) Describe(ctx context.Context, moves Moves, selected []TopicPartition, missing *Failures) (list []Topic, warnings []string) {
	var configs Results[string, map[string]string]
	var wg panics.Group
	wg.Go(func() { configs = l.c.NonDefaultConfigs(ctx, ByTopic(selected).Topics()) })
	var corrupt Results[string, map[int32][]int32]
	wg.Go(func() { corrupt = l.c.corruptReplicas(ctx, ByTopic(selected).Topics()) })
	var mirrors map[string]*MirrorStatus
	var promotions map[string]*Promotion
	var handovers map[string]*Handover
	var mirrorsErr, promotionsErr, handoversErr error
	// Without any leader there is probably no majority, and the request would only time out.
	if slices.ContainsFunc(selected, func(at TopicPartition) bool { return l.Of(at) >= 0 }) {
		wg.Go(func() { mirrors, mirrorsErr = l.c.MirrorStatuses(ctx, ByTopic(selected).Topics()...) })
		wg.Go(func() { promotions, promotionsErr = l.c.KnownPromotions(ctx, ByTopic(selected).Topics()...) })
		wg.Go(func() { handovers, handoversErr = l.c.KnownHandovers(ctx, ByTopic(selected).Topics()...) })
	}
	partitions, warnings := l.DescribePartitions(ctx, selected, missing)
	wg.Wait()
	if err := cmp.Or(mirrorsErr, promotionsErr, handoversErr); err != nil {
		warnings = append(warnings, "cannot "+err.Error())
	}
	for i, at := range selected {
		if i == 0 || selected[i-1].Topic != at.Topic {
			list = append(list, NewTopic(l.Topics[at.Topic], moves))
			list[len(list)-1].SetConfigs(configs[at.Topic].Value)
			list[len(list)-1].Mirror = mirrors[at.Topic]
			list[len(list)-1].Promotion = promotions[at.Topic]
			list[len(list)-1].Handover = handovers[at.Topic]
		}
		t := &list[len(list)-1]
		partitions[i].Corrupt = corrupt[at.Topic].Value[at.Partition]
		partitions[i].GrowsTo = moves[at].GrowsTo()
		t.Partitions = append(t.Partitions, partitions[i])
	}
	var withoutSettings int64
	for _, t := range list {
		if err := configs[t.Topic].Err; slices.ContainsFunc(t.Partitions, func(p Partition) bool { return p.Leader != nil }) {
			missing.Add(err, "read the settings of topic %s", t.Topic)
		} else if err != nil {
			withoutSettings++
		}
	}
	if withoutSettings > 0 {
		warnings = append(warnings, "no settings for "+humanize.Count(withoutSettings, "topic")+" without a leader")
	}
	return list, warnings
}

// DescribePartitions adds offsets and sizes to the metadata of each selected partition, but not its
// corrupt replicas. It reports what is unknown as Describe does, and sets SkipLeaderless.
func (l *Leaders) DescribePartitions(ctx context.Context, selected []TopicPartition, missing *Failures) (list []Partition, warnings []string) {
	l.SkipLeaderless = true
	begins := l.Offsets(ctx, selected, LogStart)
	ends, keys := l.logEnds(ctx, selected)
	warnings = spellingWarnings(selected, keys)
	held := l.HeldBack(ctx, selected, ends, missing)
	sizes := l.Sizes(ctx, selected)
	var leaderless int64
	list = make([]Partition, len(selected))
	for i, at := range selected {
		detail := l.Topics[at.Topic].Partitions[at.Partition]
		list[i] = Partition{
			Partition: at.Partition, Replicas: detail.Replicas, InSync: InSync(detail),
			Begin: begins.Known(at), End: ends.Known(at), LastStable: held[at], Bytes: sizes.Known(at), Keys: keys[at],
			Offline: append([]int32{}, detail.OfflineReplicas...),
		}
		if leader := l.Of(at); leader < 0 {
			leaderless++
		} else {
			list[i].Leader = &leader
			missing.Add(cmp.Or(begins[at].Err, ends[at].Err), "get the offsets of %v", at)
			missing.Add(sizes[at].Err, "get the size of %v", at)
		}
	}
	if leaderless > 0 {
		warnings = append(warnings, "no offsets or size for "+humanize.Count(leaderless, "partition")+" without a leader")
	}
	return list, warnings
}

// spellingWarnings returns one warning for each topic with a KeyStats.Spelling.
func spellingWarnings(selected []TopicPartition, keys map[TopicPartition]*KeyStats) (warnings []string) {
	warned := make(map[string]bool)
	for _, at := range selected {
		if k := keys[at]; k != nil && k.Spelling != "" && !warned[at.Topic] {
			warned[at.Topic] = true
			warnings = append(warnings, fmt.Sprintf("topic %s does not use the header %q of recent records as their idempotency key, "+
				"because dedup.header differs in case: set dedup.header.match=ignore-case", at.Topic, k.Spelling))
		}
	}
	return warnings
}

// logEnds returns the log end offset of each partition, and the idempotency keys of those that have
// any.
func (l *Leaders) logEnds(ctx context.Context, partitions []TopicPartition) (Results[TopicPartition, int64], map[TopicPartition]*KeyStats) {
	offsets, keys := make(Results[TopicPartition, int64], len(partitions)), make(map[TopicPartition]*KeyStats)
	type end struct {
		offset int64
		keys   *wire.KeyStats
	}
	read := func(p *kmsg.ListOffsetsResponseTopicPartition) end { return end{p.Offset, wire.KeyStatsOf(p)} }
	for at, r := range listOffsets(ctx, l, partitions, LogEnd, wire.RequestKeyStats, read) {
		offsets[at] = Result[int64]{r.Value.offset, r.Err}
		if s := r.Value.keys; s != nil {
			keys[at] = &KeyStats{s.Held, s.Window.Milliseconds(), s.Duplicates, s.Conflicts, (*KeyTotals)(s.Totals), s.Spelling, s.Unread}
		}
	}
	return offsets, keys
}
