package consumer

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// testTopics implements Topics. with returns the next version.
type testTopics struct {
	byName  map[string]testTopic
	created int
}

type testTopic struct {
	id         [16]byte
	partitions int32
}

func (t *testTopics) ByName(name string) ([16]byte, int32) {
	return t.byName[name].id, t.byName[name].partitions
}

func (t *testTopics) Names() []string { return slices.Sorted(maps.Keys(t.byName)) }

// with creates a topic or changes its partition count; 0 deletes it.
func (t *testTopics) with(name string, partitions int32) *testTopics {
	next := &testTopics{byName: map[string]testTopic{}, created: t.created}
	maps.Copy(next.byName, t.byName)
	topic, ok := next.byName[name]
	if !ok {
		next.created++
		topic.id = [16]byte{byte(next.created >> 8), byte(next.created)}
	}
	topic.partitions = partitions
	if next.byName[name] = topic; partitions == 0 {
		delete(next.byName, name)
	}
	return next
}

// setup is what a test's coordinators have in common.
type setup struct {
	settings Settings
	timing   Timing
	classic  classic.Settings
	now      store.Time
	ids      int
}

// retention is offsets.retention.minutes.
const retention = 3600_000

func newSetup() *setup {
	return &setup{
		settings: DefaultSettings(), timing: DefaultTiming(), now: 1,
		classic: classic.Settings{SessionTimeoutMin: 1000, SessionTimeoutMax: 60_000, MaxSize: math.MaxInt32},
	}
}

func (s *setup) newGroups() *Groups {
	newID := func() string { s.ids++; return strconv.Itoa(s.ids) }
	st := store.New(store.Settings{OffsetMetadataMax: 100, OffsetsRetention: retention}, func() store.Timestamp { return store.Timestamp(s.now) })
	return New(classic.New(st, s.classic, newID), s.settings, func(string) Timing { return s.timing }, newID)
}

// load returns a coordinator that has replayed a log.
func (s *setup) load(log []store.Record) (*Groups, error) {
	g := s.newGroups()
	for _, r := range log {
		if err := g.Replay(r); err != nil {
			return nil, err
		}
	}
	g.FinishReplay(s.now)
	return g, nil
}

// heartbeat validates and executes a request.
func (s *setup) heartbeat(g *Groups, h Heartbeat) (a Heartbeated) {
	r, err := s.settings.Check(&h)
	if err != nil {
		return Heartbeated{Err: err}
	}
	return g.ConsumerHeartbeat(s.now, r)
}

// joining returns the first heartbeat of a member of group "g".
func joining(member string, topics ...string) Heartbeat {
	return Heartbeat{Group: "g", Member: member, RebalanceTimeout: 30_000, Topics: append([]string{}, topics...), Owned: []TopicPartitions{}}
}

// finish runs a task to its end.
func finish(g *Groups, now store.Time, t Task) {
	for done := false; !done; {
		done = t.Step()
	}
	g.Finish(now, t)
}

// subscribing returns the metadata of a classic member.
func subscribing(topics []string, owned []TopicPartitions) []byte {
	m := kmsg.ConsumerMemberMetadata{Version: 1, Topics: topics}
	for _, t := range owned {
		m.OwnedPartitions = append(m.OwnedPartitions, kmsg.ConsumerMemberMetadataOwnedPartition{Topic: t.Name, Partitions: t.Partitions})
	}
	return m.AppendTo(nil)
}

// live returns all of LiveRecords.
func live(g *Groups) (all []store.Record) {
	g.LiveRecords("", func(r store.Record) bool { all = append(all, r); return true })
	return all
}

// compacted returns the last value of each key that was not deleted.
func compacted(log []store.Record) map[string][]byte {
	values := map[string][]byte{}
	for _, r := range log {
		if values[string(r.Key)] = r.Value; r.Value == nil {
			delete(values, string(r.Key))
		}
	}
	return values
}

func sameState(a, b []store.Record) bool {
	return maps.EqualFunc(compacted(a), compacted(b), bytes.Equal)
}

// check recomputes the derived state of all consumer groups. It returns the first inconsistency, or
// "".
func check(g *Groups) string {
	for name, gr := range g.groups {
		if what := gr.check(); what != "" || !g.Has(name) {
			return fmt.Sprintf("group %q: %s", name, what)
		}
	}
	return ""
}

func (gr *group) check() string {
	want := gr.owner.newGroup(gr.name)
	subscribers := map[any]int{}
	gr.LiveRecords(func(r store.Record) { want.size += recordSize(r) })
	for id, m := range gr.members {
		for _, p := range slices.Concat(m.assigned, m.revoking) {
			if want.holders[p.byName()] != nil {
				return fmt.Sprintf("%v is held twice", p.byName())
			}
			want.holders[p.byName()] = m
		}
		switch {
		case m.id != id || m.slot >= gr.nextSlot || m.profileSize == 0 || m.topics != gr.lists[m.topics.key]:
			return id + " is not indexed or not written"
		case !m.session.IsSet() || !m.isClassic() && m.rebalance.IsSet() != (len(m.revoking) > 0):
			return id + " has the wrong timers"
		}
		if m.instance != "" {
			want.instances[m.instance] = m
		}
		if m.assignor != "" {
			want.assignors[m.assignor]++
		}
		if m.isClassic() {
			want.classicMembers++
		}
		for _, p := range m.protocols {
			want.protocols[p.Name]++
		}
		if m.isSettled() {
			want.settled++
		}
		subscribers[m.topics]++
		subscribers[m.regex]++
		want.targeted += len(m.target)
		want.size += m.memory() + targetBytes*len(m.target) + heldBytes*(len(m.assigned)+len(m.revoking))
	}
	for _, l := range gr.lists {
		want.countTopics(l.names, 1)
		if want.size += l.memory(); l.members != subscribers[l] || l.members == 0 {
			return fmt.Sprintf("topics %q have %d members", l.names, l.members)
		}
	}
	for _, r := range gr.regexes {
		want.countTopics(r.matches, 1)
		if want.size += namesBytes(r.matches); r.members != subscribers[r.pattern] || r.members == 0 {
			return fmt.Sprintf("regex %q has %d members", r.pattern, r.members)
		}
	}
	counts := func(gr *group) [4]int { return [...]int{gr.size, gr.settled, gr.targeted, gr.classicMembers} }
	switch {
	case counts(gr) != counts(want):
		return fmt.Sprintf("size, settled, targeted and classic members are %v, counted %v", counts(gr), counts(want))
	case !maps.Equal(gr.holders, want.holders) || !maps.Equal(gr.instances, want.instances):
		return "holders or instances are wrong"
	case !maps.Equal(gr.topics, want.topics) || !maps.Equal(gr.assignors, want.assignors) || !maps.Equal(gr.protocols, want.protocols):
		return "the counts of topics, assignors or protocols are wrong"
	}
	return ""
}
