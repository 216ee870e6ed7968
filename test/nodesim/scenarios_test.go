//go:build integration

package nodesim

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

// keepAll are the static settings with which every scenario starts.
var keepAll = staticSettings{records: forever, offsets: 7 * day}

// scenario is a healthy cluster for a scripted failure.
type scenario struct {
	*cluster
	t *testing.T
	// leader leads the metadata group. victim is another node, and the coordinator of group.
	leader, victim nodeID
	group          string
	topic          topicRef // by name
}

// runScenario runs a script, and then the same recovery and checker as a random run.
func runScenario(t *testing.T, name string, script func(*scenario)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := &scenario{cluster: startCluster(1, keepAll), t: t, topic: topicRef{name: "orders"}}
			defer s.finish(t, strings.ReplaceAll(t.Name(), "/", " "))
			for _, group := range busyGroups {
				coordinator := s.awaitCoordinator(group)
				if s.leader = s.metadataLeader(); coordinator != s.leader {
					s.victim, s.group = coordinator, group
					break
				}
			}
			if s.leader == 0 || s.victim == 0 {
				t.Fatalf("metadata leader %v, other coordinator %v", s.leader, s.victim)
			}
			script(s)
			s.checkRecovery([]string{s.topic.name}, []string{s.group})
		})
	})
}

func (s *scenario) must(o *op) *op {
	s.t.Helper()
	if !o.ok() {
		s.t.Fatalf("%v", o)
	}
	return o
}

// retry repeats a request until it succeeds.
func (s *scenario) retry(request func() *op) (last *op) {
	s.t.Helper()
	s.eventually("a request succeeds", func() bool {
		last = request()
		return last.ok()
	})
	return s.must(last)
}

// create creates the topic with one partition, led by the victim.
func (s *scenario) create(retention time.Duration, replicas int) *op {
	s.t.Helper()
	return s.must(s.createTopic(s.leader, s.topic.name, retention, append([]nodeID{s.victim}, s.victim.others()...)[:replicas]))
}

// write has the victim acknowledge a record, and returns its value.
func (s *scenario) write(age time.Duration) int64 {
	s.t.Helper()
	r := s.freshRecord(age)
	return s.retry(func() *op { return s.produce(s.victim, s.topic, 0, r) }).value
}

func (s *scenario) freshRecord(age time.Duration) record {
	s.t.Helper()
	producer, ok := s.newProducer(s.leader)
	if !ok {
		s.t.Fatal("no producer ID")
	}
	return s.newRecord(producer, 0, age)
}

// wantLog checks that the partition of a created topic holds exactly these values.
func (s *scenario) wantLog(created *op, want ...int64) {
	s.t.Helper()
	read := s.onAnyNode("the log is read", func(to nodeID) *op { return s.readLog(to, topicRef{created.topic, created.id}, 0) })
	if !slices.Equal(read.values, want) {
		s.t.Errorf("the log holds %v, want %v", read.values, want)
	}
}

func (s *scenario) wantOffset(want int64) {
	s.t.Helper()
	if read := s.onAnyNode("the offset is read", func(to nodeID) *op { return s.fetchOffset(to, s.group, s.topic.name) }); read.offset != want {
		s.t.Errorf("%v, want offset %d", read, want)
	}
}

func (s *scenario) wantRetriable(o *op) {
	s.t.Helper()
	if !o.ok() && !kerr.IsRetriable(kerr.ErrorForCode(o.code)) {
		s.t.Errorf("%v, want a retriable error", o)
	}
}

func (s *scenario) breakLinks(fault linkFault, links []link) (heal func()) {
	s.note("%v %v", links, fault)
	s.net.set(fault, links...)
	return func() {
		s.note("the links heal")
		s.net.set(linkFault{}, links...)
		pause(staleMax)
	}
}

// staleness are the ways to keep metadata from the victim while it can still commit records.
var staleness = []struct {
	name     string
	replicas int
	links    func(*scenario) []link
}{
	{"link to the metadata leader cut", 3, func(s *scenario) []link { return both(s.victim, s.leader) }},
	{"link from the metadata leader cut", 3, func(s *scenario) []link { return []link{{s.leader, s.victim}} }},
	{"only replica isolated", 1, func(s *scenario) []link { return linksOf(s.victim) }},
}

// A partition leader that has missed a change of retention.ms to -1 does not apply the old value.
func TestStaleRetentionDeletesNothing(t *testing.T) {
	t.Parallel()
	for _, stale := range staleness {
		runScenario(t, stale.name, func(s *scenario) {
			created := s.create(8*time.Second, stale.replicas)
			want := []int64{s.write(0)}
			heal := s.breakLinks(linkFault{cut: true}, stale.links(s))
			s.must(s.alterConfig(s.leader, s.topic.name, forever))
			want = append(want, s.write(0), s.write(0), s.write(0))
			pause(20 * time.Second)
			heal()
			s.wantLog(created, want...)
		})
	}
}

// Once a deletion is acknowledged, no node accepts a record into the deleted topic.
func TestNoRecordGoesToADeletedTopic(t *testing.T) {
	t.Parallel()
	for _, stale := range staleness {
		runScenario(t, stale.name, func(s *scenario) {
			// with more replicas, those that know of the deletion block the write
			s.create(forever, 1)
			s.write(0)
			heal := s.breakLinks(linkFault{cut: true}, stale.links(s))
			s.must(s.deleteTopic(s.leader, s.topic))
			r := s.freshRecord(0)
			if o := s.produce(s.victim, s.topic, 0, r); o.ok() {
				s.t.Errorf("after the deletion: %v", o)
			} else {
				s.wantRetriable(o)
			}
			created := s.must(s.createTopic(s.leader, s.topic.name, forever, []nodeID{s.leader}))
			if o := s.produce(s.victim, s.topic, 0, r); o.ok() {
				s.t.Errorf("on a node without a replica of the new topic: %v", o)
			}
			s.must(s.produce(s.leader, s.topic, 0, r))
			heal()
			s.wantLog(created, r.value)
		})
	}
}

// A deletion waits for as long as an unreachable node's lease can be valid, and no longer.
func TestDeletionWaitsOnlyForAValidLease(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		name             string
		relayed, leads   bool // how the victim has got its last lease
		silence, waitMax time.Duration
	}{
		{name: "expired", silence: 6 * time.Second, waitMax: 500 * time.Millisecond},
		{name: "relayed", relayed: true, silence: 3 * time.Second, waitMax: 3 * time.Second},
		{name: "from the previous metadata leader", leads: true, silence: 3 * time.Second, waitMax: 6 * time.Second},
	} {
		runScenario(t, x.name, func(s *scenario) {
			third := slices.DeleteFunc(s.victim.others(), func(id nodeID) bool { return id == s.leader })[0]
			if x.leads {
				s.leader, s.victim = s.victim, s.leader
			}
			s.create(forever, 1)
			r := s.freshRecord(0)
			if x.relayed {
				s.breakLinks(linkFault{cut: true}, both(s.victim, s.leader))
			}
			pause(staleMax)
			s.breakLinks(linkFault{cut: true}, linksOf(s.victim))
			s.write(0)
			pause(x.silence)
			if o := s.must(s.deleteTopic(third, s.topic)); o.end-o.start > x.waitMax {
				s.t.Errorf("%v, want a response within %v", o, x.waitMax)
			}
			// The held messages then arrive, as at the end of a pause.
			for range 20 {
				if o := s.produce(s.victim, s.topic, 0, r); o.ok() {
					s.t.Fatalf("after the deletion: %v", o)
				}
				s.net.set(linkFault{}, linksOf(s.victim)...)
				pause(20 * time.Millisecond)
			}
		})
	}
}

// A coordinator that lags behind the metadata does not confuse two topics of the same name.
func TestOffsetsFollowARecreatedTopic(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]linkFault{"link cut": {cut: true}, "link delayed": {delay: 400 * time.Millisecond}} {
		runScenario(t, name, func(s *scenario) {
			s.create(forever, 3)
			s.must(s.commitOffset(s.victim, s.group, s.topic))
			heal := s.breakLinks(fault, both(s.victim, s.leader))
			s.must(s.deleteTopic(s.leader, s.topic))
			s.must(s.createTopic(s.leader, s.topic.name, forever, []nodeID{s.leader}))
			read := s.fetchOffset(s.victim, s.group, s.topic.name)
			if s.wantRetriable(read); read.ok() && read.offset != noOffset {
				s.t.Errorf("%v, want no offset for the new topic", read)
			}
			commit := s.commitOffset(s.victim, s.group, s.topic)
			s.wantRetriable(commit)
			heal()
			if !commit.ok() {
				commit = s.onAnyNode("the offset is committed", func(to nodeID) *op { return s.commitOffset(to, s.group, s.topic) })
			}
			s.wantOffset(commit.offset)
		})
	}
}

// A forwarded config change whose response is lost does not undo a later change when it is retried.
func TestForwardedChangeTakesEffectOnce(t *testing.T) {
	t.Parallel()
	for name, resource := range map[string]string{"topic": "orders", "cluster-wide": allBrokers} {
		runScenario(t, name, func(s *scenario) {
			s.create(forever, 3)
			// The delay lets the victim confirm its metadata and forward the change before the cut.
			links := []link{{s.leader, s.victim}}
			heal := s.breakLinks(linkFault{delay: 100 * time.Millisecond}, links)
			first := make(chan *op, 1)
			go func() { first <- s.alterConfig(s.victim, resource, 40*day) }()
			for s.must(s.describeConfig(s.leader, resource)).config.retention != 40*day {
				if len(first) > 0 {
					s.t.Fatalf("not applied on the metadata leader: %v", <-first)
				}
			}
			s.breakLinks(linkFault{cut: true}, links)
			second := s.must(s.alterConfig(s.leader, resource, forever))
			s.net.reset(links...)
			heal()
			s.must(<-first)
			for _, id := range nodes {
				if read := s.must(s.describeConfig(id, resource)); read.config != second.config {
					s.t.Errorf("%v, want %v", read, second.config)
				}
			}
		})
	}
}

// restart restarts a node and waits until it responds.
func (s *scenario) restart(id nodeID, settings staticSettings) {
	s.t.Helper()
	s.stop(id)
	s.start(id, settings)
	s.retry(func() *op { return s.describeConfig(id, allBrokers) })
}

// One node's settings or clock delete no record, even on the leader. A majority's clocks do, and the
// settings of all nodes.
func TestRetentionNeedsAMajority(t *testing.T) {
	t.Parallel()
	for name, misconfigure := range map[string]func(*scenario, nodeID){
		"static setting": func(s *scenario, id nodeID) {
			s.restart(id, staticSettings{records: 2 * time.Second, offsets: keepAll.offsets})
		},
		"clock ahead": func(s *scenario, id nodeID) { s.stepClock(id, 8*day) },
	} {
		runScenario(t, name, func(s *scenario) {
			retention := inherited
			if name == "clock ahead" {
				retention = 7 * day
			}
			created := s.create(retention, 3)
			want := []int64{s.write(oldAge), s.write(oldAge)}
			misconfigure(s, s.victim)
			// it leads
			s.retry(func() *op { return s.readLog(s.victim, topicRef{created.topic, created.id}, 0) })
			pause(10 * time.Second)
			s.wantLog(created, want...)

			misconfigure(s, s.victim.next())
			pause(20 * time.Second)
			if name == "static setting" {
				s.wantLog(created, want...)
				misconfigure(s, s.victim.next().next())
				pause(20 * time.Second)
			}
			s.wantLog(created)
		})
	}
}

// The coordinator's settings or clock alone expire no committed offset. All nodes' settings do.
func TestOffsetExpiryNeedsAMajority(t *testing.T) {
	t.Parallel()
	short := staticSettings{records: forever, offsets: time.Minute}
	commit := func(s *scenario) *op {
		return s.retry(func() *op { return s.commitOffset(s.victim, s.group, s.topic) })
	}
	coordinate := func(s *scenario, d time.Duration) {
		s.retry(func() *op { return s.fetchOffset(s.victim, s.group, s.topic.name) })
		pause(d)
	}
	runScenario(t, "static setting", func(s *scenario) {
		s.create(forever, 3)
		committed := commit(s)
		s.restart(s.victim, short)
		coordinate(s, 70*time.Second)
		s.wantOffset(committed.offset)

		s.restart(s.victim.next(), short)
		coordinate(s, 10*time.Second)
		s.wantOffset(committed.offset)

		s.restart(s.victim.next().next(), short)
		coordinate(s, 10*time.Second)
		s.wantOffset(noOffset)
	})
	runScenario(t, "clock ahead", func(s *scenario) {
		s.create(forever, 3)
		committed := commit(s)
		s.stepClock(s.victim, 8*day)
		s.restart(s.victim, keepAll)
		coordinate(s, 10*time.Second)
		s.wantOffset(committed.offset)
		s.stepClock(s.victim, 0)
	})
	runScenario(t, "clock behind at the commit", func(s *scenario) {
		s.create(forever, 3)
		s.stepClock(s.victim, -8*day)
		s.restart(s.victim, keepAll)
		committed := commit(s)
		s.stepClock(s.victim, 0)
		s.restart(s.victim, keepAll)
		coordinate(s, 10*time.Second)
		s.wantOffset(committed.offset)
	})
}
