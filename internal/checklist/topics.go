package checklist

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// This file has the checks of topics.

const (
	// replicasMin is the lowest number of replicas whose majority survives a failure.
	replicasMin = 3
	// batchAgeMax is the age at which a batch no longer says anything about today's producers.
	batchAgeMax = 24 * time.Hour
)

// topics returns the selected topics that match, and makes them the scope of the check.
func (v *verdict) topics(s *Snapshot, kind string, match func(*Topic) bool) (list []*Topic) {
	v.incomplete(s.TopicsErrs...)
	for i := range s.Topics {
		if t := &s.Topics[i]; match(t) {
			list = append(list, t)
		}
	}

	v.Scope = count(len(list), kind)
	v.SkippedTopics = s.SkippedTopics
	return list
}

// topicsWithKeys is topics for those with idempotency keys.
func (v *verdict) topicsWithKeys(s *Snapshot) []*Topic {
	list := v.topics(s, "topic", func(t *Topic) bool {
		return t.IsOrdinary() && v.knows(t.subject(), t.Configs.Err) && t.HasKeys()
	})
	v.Scope += " with keys"
	return list
}

// addSetting adds a finding that an assignment of a topic setting fixes.
func (v *verdict) addSetting(t *Topic, a advice, assignment, problem string) {
	if t.Mirror == nil {
		v.add(t.subject(), a, v.command("topic alter", t.Name, "--config", assignment), problem)
		return
	}

	// The copier would undo a change of the mirror.
	a.fix = "Set " + assignment + " on the source's topic, or for the mirror with --config of `oncemq mirror run`."
	v.add(t.subject(), a, "", problem)
}

func checkPaymentKeys(v *verdict, s *Snapshot) {
	if !s.PaymentsNamed {
		v.skip("no payment topics were named")
		return
	}

	v.incomplete(s.PaymentsErrs...)
	for _, t := range v.topics(s, "payment topic", func(t *Topic) bool { return t.Payments && t.IsOrdinary() }) {
		if !v.knows(t.subject(), t.Configs.Err) {
			continue
		}
		if t.Keys().By == settings.KeyByHeader {
			continue
		}
		if t.HasKeys() {
			v.add(t.subject(), advice{
				"The topic recognizes a payment by its record key or content, so it can take another payment for a duplicate.",
				"Make the producers send the header idempotency-key, and then set dedup.by=header. " +
					"If each record key is a payment's ID, do not name the topic as a payment topic; the other checks still cover it.",
			}, "", "dedup.by is "+t.Configs.Values[settings.KeyBySetting])
			continue
		}

		a := advice{
			"The topic ignores idempotency keys, so a payment that is sent again is stored again.",
			"Once every producer sends the header idempotency-key and uses no transactions, turn the keys on.",
		}
		command := v.command("topic alter", t.Name, "--idempotency-keys")
		if t.Mirror != nil {
			a.fix = "Turn the keys on in the source's topic, or for the mirror with --idempotency-keys-for of `oncemq mirror run`."
			command = ""
		}
		v.add(t.subject(), a, command, "dedup.by is none")
	}
}

func checkKeySettings(v *verdict, s *Snapshot) {
	const otherPartition = "A payment that is sent again to another partition is stored again."

	for _, t := range v.topicsWithKeys(s) {
		keys := t.Keys()
		scope := "dedup.scope is partition, and it has " + count(t.Partitions, "partition")
		switch {
		case t.Partitions == 1 || keys.AcrossPartitions():
		case keys.By == settings.KeyByContent:
			v.add(t.subject(), advice{otherPartition, "Make the producers send the header idempotency-key, and then set dedup.by=header " +
				"and dedup.scope=topic, which dedup.by=content does not allow."}, "", scope)
		default:
			v.addSetting(t, advice{otherPartition, "Once no idempotency key is longer than 1,024 bytes, make each one hold in the whole topic."},
				settings.KeyScopeSetting+"="+settings.TopicScope, scope)
		}

		// Records with the same content cannot conflict.
		if keys.Conflict == settings.KeyConflictDrop && keys.By != settings.KeyByContent {
			v.addSetting(t, advice{
				"Another payment with a known idempotency key is acknowledged and discarded.",
				"Reject such conflicts, or use dead-letter for senders that cannot act on an error.",
			}, settings.KeyConflictSetting+"=reject", "dedup.conflict is drop")
		}
	}
}

// checkMissingKeys judges the setting. The count of unchecked records never falls, so it only adds
// weight to the finding.
func checkMissingKeys(v *verdict, s *Snapshot) {
	for _, t := range v.topicsWithKeys(s) {
		if keys := t.Keys(); keys.RejectMissing || keys.By == settings.KeyByContent {
			continue
		}

		var unchecked int64
		for _, stats := range t.KeyStats {
			if stats.Totals != nil {
				unchecked += stats.Totals.Unchecked
			}
		}
		problem := "dedup.missing is store"
		if unchecked > 0 {
			problem += ", and it has stored " + humanize.Count(unchecked, "record") + " without a key"
		}

		v.addSetting(t, advice{
			"A record without an idempotency key is stored again each time that it is sent.",
			"Once every producer sends the key, make the topic reject records without one.",
		}, settings.KeyMissingSetting+"=reject", problem)
	}
}

func checkKeyWindow(v *verdict, s *Snapshot) {
	const risk = "A payment that is sent again after the effective window is stored again."

	for _, t := range v.topicsWithKeys(s) {
		v.knows(t.subject(), t.KeyStatsErr)
		if len(t.KeyStats) == 0 {
			continue
		}

		keys := t.Keys()
		worst := slices.MinFunc(t.KeyStats, func(a, b wire.KeyStats) int { return cmp.Compare(a.Window, b.Window) })
		if worst.Window >= keys.Window {
			continue
		}

		// Keys are evicted in bulk, so a partition at its limit can hold well below it. One that
		// holds less than half has lost keys under earlier settings, and only needs time.
		problem := fmt.Sprintf("the effective window is %s, and dedup.window.ms is %s", humanize.Duration(worst.Window), humanize.Duration(keys.Window))
		if worst.Held < keys.Max/2 {
			v.add(t.subject(), advice{risk, "The keys were lost under earlier settings. Send no older payment again until the window has grown back."}, "", problem)
		} else {
			v.addSetting(t, advice{risk, "Lift the limit. A key takes about 30 bytes of disk, and the window grows back."}, settings.KeysMaxSetting+"=-1", problem)
		}
	}
}

func checkIdempotence(v *verdict, s *Snapshot) {
	topics := v.topics(s, "topic", func(t *Topic) bool {
		return t.IsOrdinary() && v.knows(t.subject(), t.Configs.Err) && t.NeedsIdempotence()
	})
	v.Scope += " without keys"

	for _, t := range topics {
		v.knows(t.subject(), t.BatchesErr)
		if i := slices.IndexFunc(t.Batches, func(b Batch) bool { return !b.Idempotent && b.Age < batchAgeMax }); i >= 0 {
			b := t.Batches[i]
			v.add(t.subject(), advice{
				"A producer without idempotence stores a record again when it retries.",
				"Set enable.idempotence=true in the producer; see docs/clients.md. The finding clears when an idempotent producer writes to the partition, or after 24 hours.",
			}, "", fmt.Sprintf("the newest batch of partition %d, at offset %d, has no producer ID", b.Partition, b.Offset))
		}
	}
}

// checkRetention names the limits that delete payments or the records of a queue. Nobody may have
// chosen such a limit for the topic: a mirror gets the 7 days that are its source's default.
func checkRetention(v *verdict, s *Snapshot) {
	queued := map[string]bool{}
	for i := range s.Groups {
		for _, topic := range s.Groups[i].Topics {
			queued[topic] = true
		}
	}

	mayBeQueued := false
	for _, t := range v.topics(s, "topic", func(t *Topic) bool { return !t.Internal && v.knows(t.subject(), t.Configs.Err) }) {
		for _, name := range t.retentionLimits() {
			if !t.Payments && !t.HasKeys() && !t.Queue && !queued[t.Name] {
				mayBeQueued = true
				continue
			}
			v.addSetting(t, advice{
				"The topic deletes old records even if no consumer or worker has processed them.",
				"Lift the limit if the disks have room, or skip this check to keep it.",
			}, name+"=-1", name+" is "+t.Configs.Values[name])
		}
	}

	if mayBeQueued {
		v.incomplete(s.GroupsErrs...)
		for i := range s.Groups {
			v.knows(s.Groups[i].subject(), s.Groups[i].TopicsErr)
		}
	}
}

func checkReplicas(v *verdict, s *Snapshot) {
	staying := 0
	for _, n := range s.Nodes {
		if !n.Leaving {
			staying++
		}
	}
	if !v.incomplete(s.ClusterErr) && staying < replicasMin {
		v.add(theCluster, advice{
			"With fewer than three nodes, the failure of one stops writes.",
			"Start further nodes with `oncemq serve --join`; see docs/operate.md.",
		}, "", "it has "+count(staying, "node"))
	}

	// Most topics grow by themselves when the nodes are there, and none can before.
	small := s.ClusterErr == nil && staying < replicasMin
	for _, t := range v.topics(s, "topic", func(*Topic) bool { return true }) {
		if t.Replicas < replicasMin && !small {
			v.add(t.subject(), advice{
				"With fewer than three replicas, one failed node stops writes, and one lost disk can lose records.",
				"Raise the replication factor.",
			}, v.command("topic alter", t.Name, "--replication-factor", strconv.Itoa(replicasMin), "--wait"), "a partition has "+count(t.Replicas, "replica"))
		}
	}
}

// checkMinInSync leaves topics with fewer than three replicas to checkReplicas, because their
// majority is every replica whatever the setting is.
func checkMinInSync(v *verdict, s *Snapshot) {
	// A topic without a value of its own has that of the node which leads.
	inherited := 0
	for _, n := range v.nodesWith(s, minInSyncSetting) {
		value, _ := strconv.Atoi(n.Configs.Values[minInSyncSetting]) // the node has validated it
		inherited = max(inherited, value)
	}

	for _, t := range v.topics(s, "topic", func(t *Topic) bool { return t.Replicas >= replicasMin && v.knows(t.subject(), t.Configs.Err) }) {
		needed, _ := strconv.Atoi(t.Configs.Values[minInSyncSetting]) // likewise
		if !t.Configs.Own[minInSyncSetting] {
			needed = max(needed, inherited)
		}

		if needed >= t.Replicas {
			v.addSetting(t, advice{"Every write needs all replicas, so one failed node stops writes.", "Let a write succeed without one of the replicas."},
				fmt.Sprint(minInSyncSetting, "=", t.Replicas-1), fmt.Sprintf("min.insync.replicas is %d, and it has %d replicas", needed, t.Replicas))
		}
	}
}

func checkMirrors(v *verdict, s *Snapshot) {
	v.incomplete(s.MirrorsErr)
	for _, t := range v.topics(s, "mirror", func(t *Topic) bool { return t.Mirror != nil && v.knows(t.subject(), t.Mirror.Err) }) {
		if t.Mirror.Problem != "" {
			pattern := textfile.ShellWord(strings.ReplaceAll(t.Name, ".", `\.`))
			v.add(t.subject(), advice{
				"After a promotion, applications would miss records, keys, offsets or rights of the source.",
				"Keep `oncemq mirror run` running, and resolve what the mirror's status lists.",
			}, v.command("mirror status", "", "--topics", pattern), t.Mirror.Problem)
		}
	}
}
