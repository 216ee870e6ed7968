//go:build integration

package nodesim

import (
	"fmt"
	"maps"
	"time"
)

// feature is a kind of topic. Every episode of the drills runs on every feature.
type feature struct {
	name           string
	configs        map[string]string // of its topics
	clusterConfigs map[string]string // that its clients need
	// workload starts an application, and returns the step that the application repeats.
	workload func(*application) step
	// rule checks what read_committed consumers got from one of its topics.
	rule func(*checker, topicHistory)
	// mirrored means that its topics are mirrors, and configs those of the source. It has no rule,
	// because mirrors are compared with the source as they are read.
	mirrored bool
}

// topicsChecked is the key of checkResult.counts for the feature's topics that were written and read.
func (f *feature) topicsChecked() string { return "topics checked: " + f.name }

func (f *feature) isCompacted() bool { return f.configs["cleanup.policy"] == "compact" }

// step makes one attempt to write, and reports whether something was acknowledged.
type step func(rng) (acknowledged bool)

var features = []*feature{
	plain,
	{name: "compacted", configs: compactedConfigs, workload: updateAndDelete, rule: (*checker).checkCompacted},
	{name: "keyed", configs: topicScope, workload: resendKeys, rule: (*checker).checkKeyed},
	transactional,
	compactedWithKeys,
	{name: "compacted with transactions", configs: compactedConfigs, clusterConfigs: transactionsOn, workload: transact, rule: (*checker).checkTransactions},
}

// mirrorFeatures have tests of their own, because their drills take three times as long.
var mirrorFeatures = []*feature{
	{name: "mirror", workload: writeAtSource, mirrored: true},
	{name: "keyed mirror", configs: topicScope, workload: writeAtSource, mirrored: true},
	{name: "compacted mirror with keys", configs: with(compactedConfigs, "dedup.by", "header"), workload: writeAtSource, mirrored: true},
}

var (
	plain         = &feature{name: "plain", workload: appendRecords, rule: (*checker).checkRecords}
	transactional = &feature{name: "transactional", clusterConfigs: transactionsOn, workload: transact, rule: (*checker).checkTransactions}

	// A partition of this feature has every kind of file.
	compactedWithKeys = &feature{
		name: "compacted with keys", configs: with(compactedConfigs, "dedup.by", "header"), workload: resendKeys, rule: (*checker).checkCompacted,
	}
)

var (
	// compactedConfigs make tombstones expire within an episode. retention.ms has no effect, unless
	// the topic loses its cleanup.policy.
	compactedConfigs = map[string]string{
		"cleanup.policy":        "compact",
		"max.compaction.lag.ms": "3000",
		"delete.retention.ms":   "1000",
		"retention.ms":          "60000",
	}
	transactionsOn = map[string]string{"transactions.enable": "true"}
)

// with returns a copy of configs that has one more setting.
func with(configs map[string]string, key, value string) map[string]string {
	extended := map[string]string{key: value}
	maps.Copy(extended, configs)
	return extended
}

// application is a program that writes to a feature's topic. It outlives the restarts of its
// process, because the requests on its abandoned connections do.
type application struct {
	*drillTopic
	session *session
	// partition distinguishes the applications that run together, of which a topic has one for each
	// partition. A workload may write to the other partitions too.
	partition int32
}

// newWriter returns a new idempotent producer that uses the application's connections.
func (a *application) newWriter(partition int32) *writer {
	return &writer{drillTopic: a.drillTopic, partition: partition, via: a.session.roundtrip}
}

// earlierRecord returns a random record that was sent to a partition, or nil if there is none.
func (a *application) earlierRecord(d rng, partition int32) (chosen *op) {
	a.record(func(h *history) {
		sent := filter(h.ops, func(o *op) bool { return o.kind == produce && o.topic == a.topic.name && o.partition == partition })
		if len(sent) > 0 {
			chosen = pick(d, sent...)
		}
	})
	return chosen
}

// appendRecords is an idempotent producer.
func appendRecords(a *application) step {
	w := a.newWriter(a.partition)
	return func(rng) bool { return w.attempt().ok() }
}

// updateAndDelete writes a few values for each key, and deletes keys of any age. It never returns to
// an old key, so that a deleted one must stay absent after its tombstone has expired.
func updateAndDelete(a *application) step {
	const keyLifetime = time.Second

	w := a.newWriter(a.partition)
	return func(d rng) bool {
		if w.value == 0 {
			w.key, w.tombstone = fmt.Sprint("account", int(a.now()/keyLifetime)+d.IntN(2)), false
			if earlier := a.earlierRecord(d, a.partition); earlier != nil && d.chance(40) {
				w.key, w.tombstone = earlier.key, true
			}
		}
		return w.attempt().ok()
	}
}

// resendKeys sends new idempotency keys and earlier ones. After a failure it may give up its
// producer and send the key with a new one. With dedup.scope=topic, every send picks any partition.
func resendKeys(a *application) step {
	anyPartition := func(d rng) int32 {
		if a.spec.configs["dedup.scope"] == "topic" {
			return d.Int32N(a.partitions())
		}
		return a.partition
	}
	var writers []*writer
	for partition := range a.partitions() {
		writers = append(writers, a.newWriter(partition))
	}

	w := writers[a.partition]
	return func(d rng) bool {
		switch unacknowledged := w.value; {
		case unacknowledged == 0:
			w = writers[anyPartition(d)]
			if earlier := a.earlierRecord(d, anyPartition(d)); earlier != nil && d.chance(30) {
				w.value = earlier.value
			}
		case d.chance(70):
			writers[w.partition] = a.newWriter(w.partition)
			w = writers[anyPartition(d)]
			w.value = unacknowledged
		}
		return w.attempt().ok()
	}
}
