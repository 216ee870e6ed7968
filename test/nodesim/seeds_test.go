//go:build integration

package nodesim

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

var (
	seeds     = flag.Uint64("seeds", defaultSeeds, "number of seeds that TestSeeds runs")
	firstSeed = flag.Uint64("first-seed", defaultFirstSeed, "first seed that TestSeeds runs")
	dumpDir   = flag.String("dump", "", "`directory` for the full history and the broker logs of a failed run")
)

// faultPeriod is how long the clients and the faults of one seed go on.
const faultPeriod = 80 * time.Second

// expectedCounts must all occur in the default seeds, and in any 20: a run checks only what it
// does.
var expectedCounts = []string{
	cutBothWays, cutOneWay, cutToLeader, isolation, shortDelay, longDelay, connectionReset,
	cleanRestart, powerLoss, otherSettings, shortMajority, clockAhead, clockBehind,
	recordsVerified, recordsExpired, recordsTrimmed, retriesVerified, commitsVerified,
	scansVerified, tombstonesExpired, prefixesSent, copiesDropped, freeSteps,
	succeeded(createTopic), succeeded(deleteTopic), succeeded(addPartitions), succeeded(alterConfig),
	succeeded(describeConfig), succeeded(deleteRecords),
}

func succeeded(k kind) string { return "succeeded: " + string(k) }

// Random requests and faults lose nothing that was acknowledged, and the cluster recovers.
func TestSeeds(t *testing.T) {
	t.Parallel()
	total, ran := map[string]int{}, uint64(0)
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		passed := t.Run(fmt.Sprint(seed), func(t *testing.T) {
			ran++
			synctest.Test(t, func(t *testing.T) {
				for what, n := range runSeed(t, seed) {
					total[what] += n
				}
			})
		})
		if !passed {
			t.Logf("to run it again: go test -tags integration ./test/nodesim -run TestSeeds -seeds 1 -first-seed %d -count 10 -dump DIR", seed)
			return
		}
	}
	for _, what := range slices.Sorted(maps.Keys(total)) {
		t.Logf("%8d %s", total[what], what)
	}
	enough := ran >= 20 || *firstSeed == defaultFirstSeed && ran >= defaultSeeds
	for _, what := range expectedCounts {
		if total[what] == 0 && enough {
			t.Errorf("never happened in %d seeds: %s", ran, what)
		}
	}
}

// runSeed makes one random run, checks it, and returns what happened how often.
func runSeed(t *testing.T, seed uint64) map[string]int {
	d := newRNG(seed)
	settings := staticSettings{records: pick(d, forever, forever, 60*day), offsets: pick(d, 7*day, 7*day, 7*day, time.Minute)}
	c := newCluster(seed)
	w := &workload{cluster: c, until: faultPeriod}
	n := &nemesis{workload: w, misconfigured: d.node(), counts: map[string]int{}}
	n.startNodes(newRNG(seed).fork(), settings)
	c.awaitCoordinator(busyGroups[0])
	for _, name := range topicNames {
		d := d.fork()
		c.eventually(name+" is created", func() bool { return w.create(d, d.node(), name).ok() })
	}
	k := w.startCompaction(newRNG(^seed))
	r := w.startRaces(newRNG(^seed).fork(), seed%2 == 0)
	w.start(d)
	n.start(d)
	w.clients.Wait()
	c.checkRecovery(topicNames, slices.Concat(busyGroups, idleGroups))
	r.readAll()
	for _, id := range nodes {
		c.awaitFreed(id, freeMax)
	}
	maps.Copy(n.counts, k.checkReplicas())
	counts := c.finish(t, fmt.Sprint("seed ", seed))
	maps.Copy(counts, n.counts)
	return counts
}

// finish closes the cluster and checks its history. It returns what happened how often.
func (c *cluster) finish(t *testing.T, run string) map[string]int {
	t.Helper()
	h := c.close()
	v := check(h)
	maps.Copy(v.counts, c.tallies)
	if len(v.violations) > 0 {
		t.Errorf("%s: %s", run, v.describe(h))
	}
	if t.Failed() && *dumpDir != "" {
		for name, text := range map[string]string{"history": h.format(func(*op) bool { return true }), "log": c.logs.String()} {
			if err := os.WriteFile(filepath.Join(*dumpDir, run+" "+name+".txt"), []byte(text), 0o644); err != nil {
				t.Error(err)
			}
		}
	}
	for _, o := range h.ops {
		if o.ok() {
			v.counts[succeeded(o.kind)]++
		}
	}
	return v.counts
}

// onAnyNode repeats a request on each node in turn until one succeeds, and returns the last
// attempt.
func (c *cluster) onAnyNode(what string, request func(to nodeID) *op) (last *op) {
	c.eventually(what, func() bool {
		return slices.ContainsFunc(nodes, func(to nodeID) bool {
			last = request(to)
			return last.ok()
		})
	})
	return last
}

func (c *cluster) awaitCoordinator(group string) (coordinator nodeID) {
	c.eventually("group "+group+" has a coordinator", func() bool {
		coordinator = c.findCoordinator(1, group)
		return coordinator != 0 && c.fetchOffset(coordinator, group, stableTopic).ok()
	})
	return coordinator
}

// checkRecovery runs after the last fault has ended. Every node must serve again; then the final
// state is read for the checker; and then retention must still delete what has expired.
func (c *cluster) checkRecovery(names, groups []string) {
	c.note("all faults have ended")
	const probe = "probe" // has one partition on each node
	c.eventually("the probe topic is created", func() bool {
		o := c.createTopic(1, probe, forever, []nodeID{1}, []nodeID{2}, []nodeID{3})
		return o.ok() || o.rejected()
	})
	for i, id := range nodes {
		c.eventually(id.String()+" acknowledges records", func() bool {
			producer, ok := c.newProducer(id)
			return ok && c.produce(id, topicRef{name: probe}, int32(i), c.newRecord(producer, 0, 0)).ok()
		})
	}
	pause(staleMax) // for delayed bytes, and for deposed leaders to step down
	c.settled.Store(true)
	var live []*op
	for _, name := range append(slices.Clone(names), probe) {
		var topic *op
		for _, id := range nodes {
			c.eventually(fmt.Sprintf("%v describes %s", id, name), func() bool {
				topic = c.describeTopic(id, name)
				return topic.ok() && c.describeConfig(id, name).ok() || topic.code == kerr.UnknownTopicOrPartition.Code
			})
		}
		for _, group := range groups {
			c.onAnyNode("the offsets of "+group+" are read", func(to nodeID) *op { return c.fetchOffset(to, group, name) })
		}
		if topic.ok() {
			live = append(live, topic)
			c.awaitLogs(topic, "is read", func(*op) bool { return true })
		}
	}
	c.onAnyNode("the cluster-wide config is read", func(to nodeID) *op { return c.describeConfig(to, allBrokers) })
	c.note("all records are made to expire")
	for _, topic := range live {
		c.onAnyNode("retention is shortened", func(to nodeID) *op { return c.alterConfig(to, topic.topic, time.Second) })
	}
	for _, topic := range live {
		c.awaitLogs(topic, "is emptied by retention", func(read *op) bool { return read.logStart == read.highWatermark })
	}
}

// awaitLogs reads each partition of a described topic until accept returns true.
func (c *cluster) awaitLogs(topic *op, what string, accept func(read *op) bool) {
	for partition, replicas := range topic.replicas {
		c.eventually(fmt.Sprintf("%s/%d %s", topic.topic, partition, what), func() bool {
			return slices.ContainsFunc(replicas, func(to nodeID) bool {
				read := c.readLog(to, topicRef{topic.topic, topic.id}, int32(partition))
				return read.ok() && accept(read)
			})
		})
	}
}

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // the simulated nodes have small heaps, and would be collected constantly
	m.Run()
}
