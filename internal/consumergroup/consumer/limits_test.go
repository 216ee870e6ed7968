package consumer

import (
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// crowd is many well-behaved members of group "g".
type crowd struct {
	*setup
	groups                *Groups
	epochs                []Epoch
	owned                 [][]TopicPartitions
	logBytes, assignments int
	mostRecords           int // of one request
}

// beat sends member i's next heartbeat, which confirms its last assignment.
func (c *crowd) beat(tb testing.TB, i int) {
	h := joining(strconv.Itoa(i), "t")
	if i == len(c.epochs) {
		c.epochs, c.owned = append(c.epochs, 0), append(c.owned, nil)
	} else {
		h = Heartbeat{Group: "g", Member: h.Member, Epoch: c.epochs[i], RebalanceTimeout: -1, Owned: c.owned[i]}
	}
	a := c.heartbeat(c.groups, h)
	if c.epochs[i] = a.Epoch; a.Err != nil {
		tb.Fatalf("member %d: %v", i, a.Err)
	}
	if a.Assignment != nil {
		c.owned[i] = a.Assignment
	}
	records := c.groups.TakeRecords()
	c.mostRecords = max(c.mostRecords, len(records))
	for _, task := range c.groups.TakeTasks() {
		finish(c.groups, c.now, task)
		c.assignments++
	}
	for _, r := range append(records, c.groups.TakeRecords()...) {
		c.logBytes += len(r.Key) + len(r.Value)
	}
}

// gather lets n members join at 1,000 a second, and heartbeat every 5 s until the group is Stable.
func gather(tb testing.TB, n int) *crowd {
	c := &crowd{setup: newSetup()}
	c.groups = c.newGroups()
	c.groups.SetTopics((&testTopics{}).with("t", int32(n)))
	for ms := 0; ms < n || c.groups.groups["g"].state() != store.Stable; ms++ {
		if c.now++; ms > n+30_000 {
			tb.Fatalf("state after 30 s = %s, want Stable", c.groups.groups["g"].state())
		}
		for i := ms % 5000; i <= min(ms, n-1); i += 5000 {
			c.beat(tb, i)
		}
	}
	return c
}

func TestTenThousandMembersCostLinearLogBytes(t *testing.T) {
	const n = 10_000
	c := gather(t, n)
	t.Logf("%d log bytes, %d state bytes, %d assignments", c.logBytes, c.groups.StateBytes(), c.assignments)
	if c.logBytes > 500*n || c.assignments > 12 || c.mostRecords > 4 {
		t.Errorf("%d log bytes, %d assignments, up to %d records per request; want at most %d, 12 and 4", c.logBytes, c.assignments, c.mostRecords, 500*n)
	}
	for i, owned := range c.owned {
		if len(owned) != 1 || len(owned[0].Partitions) != 1 {
			t.Fatalf("member %d owns %v, want one partition", i, owned)
		}
	}
	if what := check(c.groups); what != "" {
		t.Error(what)
	}
}

func BenchmarkTenThousandMembers(b *testing.B) {
	for b.Loop() {
		b.ReportMetric(float64(gather(b, 10_000).logBytes), "log-bytes")
	}
}

// Every way of growing ends in an error, with heap use near the limit. One group cannot keep others
// from joining.
func TestAllGrowthStopsAtALimit(t *testing.T) {
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	long := func(i int) string { return strconv.Itoa(i) + strings.Repeat("x", store.NameMax-10) }
	for name, c := range map[string]struct {
		join func(i int) Heartbeat
		want error
	}{
		"members":       {func(i int) Heartbeat { return joining(long(i), "t") }, store.ErrGroupFull},
		"subscriptions": {func(i int) Heartbeat { return joining(strconv.Itoa(i), long(i), long(-i)) }, store.ErrGroupFull},
		"groups":        {func(i int) Heartbeat { h := joining(long(i), "t"); h.Group = long(i); return h }, store.ErrStateLimit},
		"regexes":       {func(i int) Heartbeat { h := joining(strconv.Itoa(i)); h.Regex = &h.Member; return h }, ErrInvalidRegex},
	} {
		s, before := newSetup(), heap()
		g := s.newGroups()
		g.SetTopics((&testTopics{}).with("t", 4))
		var err error
		for i := 0; err == nil && i < 5000; i++ {
			g.TakeRecords()
			err = s.heartbeat(g, c.join(i)).Err
		}
		if taken := heap() - before; !errors.Is(err, c.want) || taken > 2*g.StateBytes()+1<<20 || len(g.TakeRecords()) > 0 {
			t.Errorf("%s: %v with %d KiB on the heap and %d KiB counted, want %v and no record", name, err, taken>>10, g.StateBytes()>>10, c.want)
		}
		if tasks := len(g.TakeTasks()); tasks > tasksMax/2 {
			t.Errorf("%s: %d tasks", name, tasks)
		}
		other := joining("a", "t")
		other.Group = "other"
		if a := s.heartbeat(g, other); c.want != store.ErrStateLimit && len(a.Assignment) != 1 {
			t.Errorf("%s: another group's member got %+v, want its assignment", name, a)
		}
	}
}

// A group whose assignment would exceed a limit keeps the old one, and tries again later.
func TestTooLargeAssignmentIsPostponed(t *testing.T) {
	for name, c := range map[string]struct {
		partitions int32
		batchLimit int
		used       int
	}{
		"partitions": {partitionsMax + 1, store.RecordBytesMax, 0},
		"batch":      {1000, 4000, 0},
		"state":      {1000, store.RecordBytesMax, store.StateBytesMax - 50_000},
	} {
		s, topics := newSetup(), (&testTopics{}).with("t", 2)
		g := s.newGroups()
		g.SetTopics(topics)
		joined := s.heartbeat(g, joining("a", "t"))
		h := Heartbeat{Group: "g", Member: "a", Epoch: joined.Epoch, RebalanceTimeout: -1, Owned: joined.Assignment}
		g.SetBatchLimit(c.batchLimit)
		g.Account("other", 0, c.used)
		g.SetTopics(topics.with("t", c.partitions))
		s.now += 1000
		a := s.heartbeat(g, h)
		reported := slices.ContainsFunc(g.TakeEvents(), func(e store.Event) bool { return e.Kind == store.AssignmentTooLarge })
		if a.Epoch != h.Epoch || a.Assignment != nil || !reported || len(g.TakeTasks()) > 0 {
			t.Errorf("%s: got %+v and event %t, want no change and the event", name, a, reported)
		}
		g.SetTopics(topics.with("t", 3))
		s.now += store.Time(tooLargePause)
		if got := showPartitions(s.heartbeat(g, h).Assignment); got != "(t/0 t/1 t/2)" {
			t.Errorf("%s: assignment once it fits = %s", name, got)
		}
	}
}

// The matches of a regex are stored once, but an assignment lists them for each distinct
// subscription.
func TestRegexWithManyDifferentTopicListsIsNotAssigned(t *testing.T) {
	const n = 1500
	s, topics := newSetup(), &testTopics{byName: map[string]testTopic{}}
	for i := range n {
		topics.byName[fmt.Sprint("t", i)] = testTopic{[16]byte{byte(i), byte(i >> 8)}, 1}
	}
	g := s.newGroups()
	g.SetTopics(topics)
	join := func(i int) {
		h := joining(strconv.Itoa(i), fmt.Sprint("own", i))
		h.Regex = new("t.*")
		if a := s.heartbeat(g, h); a.Err != nil {
			t.Fatal(a.Err)
		}
	}
	for i := range n {
		join(i)
	}
	finish(g, s.now, g.TakeTasks()[0])
	s.now += 1000
	join(0)
	reported := slices.ContainsFunc(g.TakeEvents(), func(e store.Event) bool { return e.Kind == store.AssignmentTooLarge })
	if tasks := len(g.TakeTasks()); tasks > 0 || !reported {
		t.Errorf("%d tasks and event %t, want no task and the event", tasks, reported)
	}
}

func TestRegexIsResolvedInStepsAndWithinLimits(t *testing.T) {
	topics := &testTopics{byName: map[string]testTopic{}}
	for i := range 100 {
		topics.byName[fmt.Sprint("t", i)] = testTopic{[16]byte{byte(i)}, 1}
	}
	for batchLimit, want := range map[int]int{store.RecordBytesMax: 100, 2000: 0} {
		s := newSetup()
		g := s.newGroups()
		g.SetTopics(topics)
		g.SetBatchLimit(batchLimit)
		h := joining("a")
		h.Regex = new("t.{1,1000}")
		s.heartbeat(g, h)
		task, steps := g.TakeTasks()[0], 1
		for ; !task.Step(); steps++ {
		}
		g.Finish(s.now, task)
		if got := len(g.groups["g"].topics); got != want || steps < 4 {
			t.Errorf("batch limit %d: %d topics after %d steps, want %d after at least 4", batchLimit, got, steps, want)
		}
	}
}

func TestEpochWrapsToOne(t *testing.T) {
	s := newSetup()
	s.timing.AssignmentInterval = 0
	g := s.newGroups()
	g.SetTopics(&testTopics{})
	s.heartbeat(g, joining("a"))
	g.groups["g"].epoch = math.MaxInt32
	if a := s.heartbeat(g, joining("b")); a.Epoch != 1 {
		t.Errorf("got %+v, want epoch 1", a)
	}
}
