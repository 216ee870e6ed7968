//go:build integration

package nodesim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

// The planted histories concern partition 0 of one topic name, with the incarnations idA and idB.
var idA, idB = topicID{0xa}, topicID{0xb}

// at places a request at a second of the history. It takes half a second and succeeds.
func at(second int, o op) *op {
	o.start = time.Duration(second) * time.Second
	o.end, o.node, o.topic = o.start+time.Second/2, 1, "orders"
	return &o
}

func (o *op) until(second int) *op { o.end = time.Duration(second) * time.Second; return o }
func (o *op) fails(code int16) *op { o.code = code; return o }
func (o *op) timesOut() *op        { return o.fails(kerr.RequestTimedOut.Code) }
func (o *op) byID(id topicID) *op  { o.id = id; return o }
func (o *op) on(ids ...nodeID) *op { o.replicas = [][]nodeID{ids}; return o }
func (o *op) clusterWide() *op     { o.topic = allBrokers; return o }
func (o *op) old() *op             { o.timestamp -= oldAge; return o }
func (o *op) afterHealing() *op    { o.final = true; return o }

// The version of a planted config is the second of its write.
func created(second int, id topicID, retention time.Duration) *op {
	return at(second, op{kind: createTopic, id: id, config: config{int64(second), retention}}).on(nodes...)
}

func altered(second int, retention time.Duration) *op {
	return at(second, op{kind: alterConfig, config: config{int64(second), retention}})
}

func described(second int, version int64, retention time.Duration) *op {
	return at(second, op{kind: describeConfig, config: config{version, retention}})
}

func deleted(second int, id topicID) *op { return at(second, op{kind: deleteTopic, id: id}) }

func listed(second int, id topicID) *op {
	return at(second, op{kind: describeTopic, id: id}).on(nodes...).afterHealing()
}

func produced(second int, value, offset int64) *op {
	return at(second, op{kind: produce, value: value, offset: offset, timestamp: time.Duration(second) * time.Second})
}

func fetched(second int, id topicID, logStart int64, values ...int64) *op {
	return at(second, op{kind: fetch, id: id, offset: logStart, logStart: logStart, highWatermark: logStart + int64(len(values)), values: values})
}

func trimmed(second int, before int64) *op {
	return at(second, op{kind: deleteRecords, offset: before})
}

func committed(second int, offset int64) *op {
	return at(second, op{kind: commitOffset, group: "g", offset: offset})
}

func offsetRead(second int, offset int64) *op {
	return at(second, op{kind: fetchOffset, group: "g", offset: offset})
}

// planted is a history with the only rule that it breaks; "": it is legal.
type planted struct {
	name string
	want rule
	ops  []*op
}

// checkPlanted checks histories in which all nodes first start with keepAll.
func checkPlanted(t *testing.T, starts []nodeStart, steps []clockStep, cases ...planted) {
	t.Helper()
	for _, p := range cases {
		h := &history{ops: p.ops, steps: steps, starts: append([]nodeStart{{0, 1, keepAll}, {0, 2, keepAll}, {0, 3, keepAll}}, starts...)}
		switch v := check(h); {
		case len(v.violations) == 0 && p.want != "":
			t.Errorf("%s: accepted, want: %s", p.name, p.want)
		case slices.ContainsFunc(v.violations, func(v violation) bool { return v.rule != p.want }):
			t.Errorf("%s: want %q, got: %s", p.name, p.want, v.describe(h))
		}
	}
}

func TestCheckerRecords(t *testing.T) {
	topic, first := created(1, idA, forever), produced(2, 100, 0)
	checkPlanted(t, nil, nil, []planted{
		{"read back", "", []*op{topic, first, fetched(3, idA, 0, 100).afterHealing()}},
		{"stale read", "", []*op{topic, first, fetched(3, idA, 0)}},
		{"missing at the end", recordLost, []*op{topic, first, fetched(3, idA, 0).afterHealing()}},
		{"unacknowledged and missing", "", []*op{topic, produced(2, 100, 0).timesOut(), fetched(3, idA, 0).afterHealing()}},
		{"replaced", recordLost, []*op{topic, first, fetched(3, idA, 0, 101)}},
		{"offset acknowledged twice", recordLost, []*op{topic, first, produced(3, 101, 0)}},
		{"read record replaced", recordChanged, []*op{topic, fetched(3, idA, 0, 100), fetched(4, idA, 0, 101)}},
		{"retry", "", []*op{topic, first, produced(3, 100, 0)}},
		{"retry at another offset", recordDuplicated, []*op{topic, first, produced(3, 100, 1)}},
		{"twice in the log", recordDuplicated, []*op{topic, fetched(3, idA, 0, 100, 100)}},
		{"deleted without a reason", recordDeleted, []*op{topic, first, fetched(4, idA, 1)}},
		{"trimmed", "", []*op{topic, first, trimmed(3, 1), fetched(4, idA, 1)}},
		{"undecided trim", "", []*op{topic, first, trimmed(3, 1).timesOut(), fetched(4, idA, 0, 100), fetched(90, idA, 1)}},
		{"rejected trim", recordDeleted, []*op{topic, first, trimmed(3, 1).fails(kerr.OffsetOutOfRange.Code), fetched(4, idA, 1)}},
		{"trimmed too far", recordDeleted, []*op{topic, first, produced(3, 101, 1), trimmed(4, 1), fetched(5, idA, 2)}},
		{"trimmed only later", recordDeleted, []*op{topic, first, fetched(3, idA, 1), trimmed(4, 1)}},
		{"trim undone", trimUndone, []*op{topic, first, trimmed(3, 1), fetched(4, idA, 0, 100).afterHealing()}},
	}...)
}

// A confirmed loss excuses the records that it names, and no others.
func TestCheckerLosses(t *testing.T) {
	before := []*op{created(1, idA, forever), produced(2, 100, 0), produced(3, 101, 1), fetched(4, idA, 0, 100, 101).afterHealing()}
	named := func(partition int32, first, next int64) []loss {
		return []loss{{at: 5 * time.Second, topic: "orders", partition: partition, first: first, next: next}}
	}
	sinceBackup := []loss{{since: 5 * time.Second, at: 7 * time.Second, topic: "orders", next: 9}}
	for _, tc := range []struct {
		name   string
		losses []loss
		after  []*op
		want   rule
	}{
		{"end", named(0, 1, 9), []*op{fetched(6, idA, 0, 100).afterHealing()}, ""},
		{"offset reused", named(0, 1, 9), []*op{produced(6, 102, 1), produced(7, 101, 2), fetched(8, idA, 0, 100, 102, 101).afterHealing()}, ""},
		{"beginning", named(0, 0, 1), []*op{fetched(6, idA, 1, 101).afterHealing()}, ""},
		{"gap", named(0, 0, 1), []*op{fetched(6, idA, 0, noRecord, 101).afterHealing()}, ""},
		{"gap that was not named", nil, []*op{fetched(6, idA, 0, noRecord, 101).afterHealing()}, recordLost},
		{"more of the end", named(0, 1, 9), []*op{fetched(6, idA, 0).afterHealing()}, recordLost},
		{"more of the beginning", named(0, 0, 1), []*op{fetched(6, idA, 2).afterHealing()}, recordDeleted},
		{"after the backup began", sinceBackup, []*op{produced(6, 102, 2), fetched(8, idA, 0, 100, 101).afterHealing()}, ""},
		{"before the backup began", sinceBackup, []*op{produced(6, 102, 2), fetched(8, idA, 0, 100).afterHealing()}, recordLost},
		{"other partition", named(1, 1, 9), []*op{fetched(6, idA, 0, 100).afterHealing()}, recordLost},
		{"resend acknowledged but not stored", named(0, 1, 9), []*op{produced(6, 101, 1), fetched(7, idA, 0, 100).afterHealing()}, recordLost},
	} {
		var got rule
		for _, v := range check(&history{ops: slices.Concat(before, tc.after), losses: tc.losses}).violations {
			got += v.rule
		}
		if got != tc.want {
			t.Errorf("%s: violations = %q, want %q", tc.name, got, tc.want)
		}
	}
}

func TestCheckerRetention(t *testing.T) {
	const short = 8 * time.Second
	topic, first, gone := created(1, idA, short), produced(5, 100, 0), fetched(30, idA, 1)
	inherits := created(1, idA, inherited)
	checkPlanted(t, nil, nil, []planted{
		{"expired", "", []*op{topic, first, gone}},
		{"too early", recordDeleted, []*op{topic, first, fetched(12, idA, 1)}},
		{"lengthened before it expired", recordDeleted, []*op{topic, first, altered(10, forever), gone}},
		{"lengthened after it expired", "", []*op{topic, first, altered(14, forever), gone}},
		{"lengthened before an old record came", recordDeleted, []*op{topic, altered(3, forever), produced(5, 100, 0).old(), gone}},
		{"lengthening undecided", "", []*op{topic, first, altered(10, forever).timesOut(), gone}},
		{"undecided lengthening seen", recordDeleted, []*op{topic, first, altered(10, forever).timesOut(), described(11, 10, forever), gone}},
		{"shortening undecided", "", []*op{inherits, altered(2, short).timesOut(), altered(3, forever), first, gone}},
		{"retry of an expired record", "", []*op{topic, first, altered(14, forever), produced(20, 100, 0).old(), gone}},
		{"cluster-wide", "", []*op{inherits, altered(2, short).clusterWide(), first, gone}},
		{"cluster-wide overridden", recordDeleted, []*op{created(1, idA, forever), altered(2, short).clusterWide(), first, gone}},
		{"config of the deleted topic", recordDeleted, []*op{topic, altered(2, short).timesOut(), deleted(3, idA), created(4, idB, forever), first, fetched(30, idB, 1)}},
	}...)

	week := staticSettings{records: 7 * day, offsets: keepAll.offsets}
	old := produced(5, 100, 0).old()
	checkPlanted(t, []nodeStart{{10 * time.Second, 1, week}}, nil, []planted{
		{"one node's setting", recordDeleted, []*op{inherits, old, gone}},
		{"setting of the only replica", recordDeleted, []*op{created(1, idA, inherited).on(1), old, gone}},
	}...)
	starts := []nodeStart{{10 * time.Second, 1, week}, {12 * time.Second, 2, week}, {20 * time.Second, 3, week}}
	checkPlanted(t, starts[:2], nil, []planted{
		{"a majority's setting", recordDeleted, []*op{inherits, old, gone}},
		{"a majority with the only replica", recordDeleted, []*op{created(1, idA, inherited).on(1), old, gone}},
	}...)
	checkPlanted(t, starts, nil, []planted{
		{"every node's setting", "", []*op{inherits, old, gone}},
		{"before the last restart", recordDeleted, []*op{inherits, old, fetched(15, idA, 1)}},
	}...)
	steps := []clockStep{{10 * time.Second, 1, 8 * day}, {12 * time.Second, 1, 0}, {20 * time.Second, 2, 8 * day}}
	weekly := created(1, idA, 7*day)
	checkPlanted(t, nil, steps[:2], planted{"one node's clock", recordDeleted, []*op{weekly, first, gone}})
	checkPlanted(t, nil, steps, []planted{
		{"a majority's clocks", "", []*op{weekly, first, gone}},
		{"a majority without the only replica", recordDeleted, []*op{created(1, idA, 7*day).on(3), first, gone}},
		{"one corrected before the record came", recordDeleted, []*op{weekly, produced(13, 100, 0), gone}},
	}...)
}

func TestCheckerTopics(t *testing.T) {
	topic, again := created(1, idA, forever), created(6, idB, forever)
	unknown := kerr.UnknownTopicOrPartition.Code
	empty := fetched(40, idB, 0).afterHealing()
	checkPlanted(t, nil, nil, []planted{
		{"write after the deletion", writeToDeleted, []*op{topic, deleted(3, idA), produced(4, 100, 0), again}},
		{"write during the deletion", "", []*op{topic, deleted(3, idA).until(5), produced(4, 100, 0), again, empty}},
		{"write to the old ID", writeToDeleted, []*op{topic, deleted(3, idA), again, produced(7, 100, 0).byID(idA)}},
		{"write missing in the new topic", recordLost, []*op{topic, deleted(3, idA), again, produced(7, 100, 0), empty}},
		{"stale write after an undecided deletion", "", []*op{topic, deleted(3, idA).timesOut(), again, produced(7, 100, 0), empty}},
		{"stale for too long", recordLost, []*op{topic, deleted(3, idA).timesOut(), again, produced(20, 100, 0), empty}},
		{"retry into the new topic", "", []*op{topic, produced(2, 100, 5), deleted(3, idA), again, produced(7, 100, 0)}},
		{"undecided creation", "", []*op{topic, deleted(3, idA), created(4, topicID{}, forever).timesOut(), produced(20, 100, 0), listed(30, idB)}},
		{"topic that nobody saw", "", []*op{created(1, topicID{}, forever).timesOut(), produced(2, 100, 0), deleted(3, topicID{}).fails(noResponse), again, empty}},
		{"topic vanished", topicLost, []*op{topic, listed(9, topicID{}).fails(unknown)}},
		{"topic replaced", topicLost, []*op{topic, again, listed(9, idB)}},
		{"undecided deletion", "", []*op{topic, deleted(3, idA).timesOut(), listed(9, topicID{}).fails(unknown)}},
		{"deletion by name without a response", "", []*op{topic, deleted(3, topicID{}).fails(noResponse), listed(9, topicID{}).fails(unknown)}},
		{"topic came back", topicUndeleted, []*op{topic, deleted(3, idA), listed(9, idA)}},
		{"partition vanished", topicLost, []*op{topic, at(3, op{kind: addPartitions, count: 2}), listed(9, idA)}},
	}...)
}

func TestCheckerConfigs(t *testing.T) {
	topic := created(1, idA, forever)
	slow := altered(2, day).until(9)
	checkPlanted(t, nil, nil, []planted{
		{"in order", "", []*op{topic, altered(2, day), described(3, 2, day)}},
		{"change lost", configWrong, []*op{topic, altered(2, day), described(3, 1, forever)}},
		{"slow change applied last", "", []*op{topic, slow, altered(4, forever), described(5, 4, forever), described(10, 2, day)}},
		{"applied twice", configWrong, []*op{topic, slow, described(3, 2, day), altered(4, forever), described(10, 2, day)}},
		{"undecided change applied late", "", []*op{topic, altered(2, day).timesOut(), altered(4, forever), described(90, 2, day)}},
		{"undecided change applied twice", configWrong, []*op{topic, altered(2, day).timesOut(), described(3, 2, day), altered(4, forever), described(90, 2, day)}},
		{"read from the future", configWrong, []*op{topic, described(2, 3, day), altered(3, day)}},
		{"half applied", configWrong, []*op{topic, altered(2, day), described(3, 2, forever)}},
		{"rejected creation applied", configWrong, []*op{topic, created(2, topicID{}, day).fails(kerr.TopicAlreadyExists.Code), described(3, 2, day)}},
		{"cluster-wide unset", "", []*op{described(1, 0, inherited).clusterWide()}},
		{"cluster-wide change lost", configWrong, []*op{altered(2, day).clusterWide(), described(3, 0, inherited).clusterWide()}},
	}...)
}

func TestCheckerOffsets(t *testing.T) {
	topic, first := created(1, idA, forever), committed(2, 1000)
	gone, again := deleted(3, idA), created(4, idB, forever)
	checkPlanted(t, nil, nil, []planted{
		{"read back", "", []*op{topic, offsetRead(2, noOffset), first, offsetRead(3, 1000)}},
		{"lost", commitLost, []*op{topic, first, offsetRead(3, noOffset)}},
		{"outdated", commitOutdated, []*op{topic, first, committed(3, 1001), offsetRead(4, 1000)}},
		{"never committed", commitOutdated, []*op{topic, offsetRead(4, 1000)}},
		{"undecided commit applied late", "", []*op{topic, committed(2, 1000).timesOut(), committed(3, 1001), offsetRead(90, 1000)}},
		{"gone with its topic", "", []*op{topic, first, gone, again, offsetRead(5, noOffset)}},
		{"of the deleted topic", commitOfDeleted, []*op{topic, first, gone, again, offsetRead(5, 1000)}},
		{"deletion undecided", "", []*op{topic, first, deleted(3, idA).timesOut(), offsetRead(50, 1000), offsetRead(60, noOffset)}},
		{"stored under the old ID", commitLost, []*op{topic, gone, again, committed(5, 1000), offsetRead(6, noOffset)}},
		{"commit after the deletion", writeToDeleted, []*op{topic, gone, committed(4, 1000)}},
	}...)

	minute := staticSettings{records: forever, offsets: time.Minute}
	expired := []*op{topic, first, offsetRead(70, noOffset)}
	checkPlanted(t, []nodeStart{{time.Second, 1, minute}}, nil, planted{"one node's setting", commitLost, expired})
	checkPlanted(t, nil, []clockStep{{time.Second, 1, 8 * day}}, planted{"one node's clock", commitLost, expired})
	ahead := []clockStep{{time.Second, 3, 8 * day}, {time.Second, 2, 8 * day}}
	checkPlanted(t, nil, ahead, planted{"a majority's clocks", "", expired})
	starts := []nodeStart{{time.Second, 1, minute}, {time.Second, 2, minute}, {time.Second, 3, minute}}
	checkPlanted(t, starts[:2], nil, planted{"a majority's setting", commitLost, expired})
	checkPlanted(t, starts[:2], ahead[:1], planted{"a majority's setting and the third node's clock", commitLost, expired})
	checkPlanted(t, starts, nil, []planted{
		{"every node's setting", "", expired},
		{"too early", commitLost, []*op{topic, first, offsetRead(50, noOffset)}},
		{"committed again", commitLost, []*op{topic, first, committed(40, 1001), offsetRead(70, noOffset)}},
	}...)
}

func TestCheckerLiveness(t *testing.T) {
	waited := func(r rule, took time.Duration) history {
		return history{waits: []wait{{rule: r, from: time.Second, until: time.Second + took}}}
	}
	// led returns a fault from second 10 to 20, and the leader epoch that Metadata showed by second.
	led := func(epochs map[int]int32) history {
		h := history{episodes: []episode{{from: 10 * time.Second, until: 20 * time.Second, electionsMax: 2}}}
		for second, epoch := range epochs {
			h.ops = append(h.ops, at(second, op{kind: describeTopic, id: idA, leaders: []leadership{{leader: 1, epoch: epoch}}}))
		}
		return h
	}
	for _, tc := range []struct {
		name    string
		history history
		want    []rule
	}{
		{"commit at the limit", waited(commitStalled, outageMax), nil},
		{"late commit", waited(commitStalled, outageMax+1), []rule{commitStalled}},
		{"late read", waited(readStalled, outageMax+1), []rule{readStalled}},
		{"space freed at the limit", waited(spaceNotFreed, recoveryMax), nil},
		{"space freed late", waited(spaceNotFreed, recoveryMax+1), []rule{spaceNotFreed}},
		{"elections at the limit", led(map[int]int32{9: 5, 19: 7}), nil},
		{"elections before and after", led(map[int]int32{1: 2, 9: 9, 19: 9, 21: 30}), nil},
		{"too many elections", led(map[int]int32{9: 5, 19: 8}), []rule{leadersUnstable}},
		{"a stale node hides none", led(map[int]int32{9: 5, 18: 8, 19: 5}), []rule{leadersUnstable}},
	} {
		var got []rule
		for _, v := range check(&tc.history).violations {
			got = append(got, v.rule)
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: violations = %q, want %q", tc.name, got, tc.want)
		}
	}
}

// A failure shows the rule, the requests that break it, and what led to them.
func TestResultIsReadable(t *testing.T) {
	h := &history{
		ops:   []*op{created(1, idA, forever), produced(3, 100, 0), committed(4, 1000), fetched(5, idA, 1)},
		notes: []note{{2 * time.Second, "node2 loses power"}},
	}
	want := `a record was deleted before it expired
a record was deleted before it expired:
    3.000-3.500 node1 Produce orders/0 value 100 timestamp 3.000: offset 0
    5.000-5.500 node1 Fetch orders#0a0000/0: log start 1, high watermark 1

history (seconds):
1.000-1.500 node1 CreateTopics orders#0a0000 [[node1 node2 node3]] version 1 retention.ms=-1: ok
2.000 == node2 loses power
3.000-3.500 node1 Produce orders/0 value 100 timestamp 3.000: offset 0
5.000-5.500 node1 Fetch orders#0a0000/0: log start 1, high watermark 1
`
	if got := check(h).describe(h); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
	h = &history{failures: []note{{time.Second, "node1 failed"}}}
	if got := check(h).describe(h); !strings.Contains(got, "1.000 node1 failed") {
		t.Errorf("a failure of the run is not shown:\n%s", got)
	}
}

func TestCheckerKeys(t *testing.T) {
	in := func(partition int32, o *op) *op {
		o.topic, o.partition = racedTopic, partition
		return o.byID(idA).afterHealing()
	}
	stored, dropped := in(0, fetched(5, idA, 0, 100)), in(1, produced(3, 100, -1))
	checkPlanted(t, nil, nil, []planted{
		{"copy dropped", "", []*op{in(0, produced(2, 100, 0)), dropped, stored, in(1, fetched(5, idA, 0))}},
		{"in two partitions", recordDuplicated, []*op{stored, in(1, fetched(5, idA, 0, 100))}},
		{"twice in one partition", recordDuplicated, []*op{in(0, fetched(5, idA, 0, 100, 100))}},
		{"offset of another partition", recordDuplicated, []*op{in(1, produced(3, 100, 0)), stored}},
		{"dropped without an original", recordLost, []*op{dropped, in(0, fetched(5, idA, 0))}},
		{"original in a deleted topic", recordLost, []*op{stored, in(1, produced(9, 100, -1)).byID(idB)}},
	}...)
}
