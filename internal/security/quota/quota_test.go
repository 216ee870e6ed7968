package quota

import (
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

var anyone = Part{Default: true}

func rate(user, id Part, kind Kind, rate float64) Change {
	return Change{Entity{User: user, ClientID: id}, map[string]float64{kind.String(): rate}}
}

// node is a Limiter with quotas and a clock that the test controls.
type node struct {
	*Limiter
	t     *testing.T
	set   *Set
	clock time.Time
}

func newNode(t *testing.T, changes ...Change) *node {
	n := &node{t: t, clock: time.Unix(1e9, 0)}
	n.Limiter = NewLimiter(func() *Set { return n.set }, func() time.Time { return n.clock })
	n.alter(changes...)
	return n
}

func (n *node) alter(changes ...Change) {
	n.t.Helper()
	var err error
	if n.set, err = n.set.With(changes); err != nil {
		n.t.Fatal(err)
	}
}

// charge charges a new connection and returns its meter.
func (n *node) charge(user, id string, bytes int) *Meter {
	m := n.NewMeter(Client{User: user, ID: id})
	m.Charge(ProducedBytes, bytes)
	return m
}

func (n *node) wantDelay(m *Meter, want time.Duration) {
	n.t.Helper()
	if got := m.Delay(); got != want {
		n.t.Errorf("delay of %v = %v, want %v", m.client, got, want)
	}
}

// The eight kinds of entities apply in Kafka's order, and are shared as in Kafka.
func TestPrecedenceAndSharing(t *testing.T) {
	u, c := Part{Name: "u"}, Part{Name: "c"}
	levels := []struct {
		entity             Entity
		otherID, otherUser bool // shares the bucket
	}{
		{entity: Entity{User: u, ClientID: c}, otherID: false, otherUser: false},
		{entity: Entity{User: u, ClientID: anyone}, otherID: false, otherUser: false},
		{entity: Entity{User: u}, otherID: true, otherUser: false},
		{entity: Entity{User: anyone, ClientID: c}, otherID: false, otherUser: false},
		{entity: Entity{User: anyone, ClientID: anyone}, otherID: false, otherUser: false},
		{entity: Entity{User: anyone}, otherID: true, otherUser: false},
		{entity: Entity{ClientID: c}, otherID: false, otherUser: true},
		{entity: Entity{ClientID: anyone}, otherID: false, otherUser: true},
	}
	for first, want := range levels {
		n := newNode(t, rate(u, c, FetchedBytes, 1)) // another key does not hide the lower levels
		for i, l := range levels[first:] {
			n.alter(rate(l.entity.User, l.entity.ClientID, ProducedBytes, float64(100*(i+1))))
		}
		n.wantDelay(n.charge("u", "c", 300), 2*time.Second)
		otherID, otherUser := n.charge("u", "d", 0).Delay() > 0, n.charge("v", "c", 0).Delay() > 0
		if otherID != want.otherID || otherUser != want.otherUser {
			t.Errorf("%+v: shared with another client ID: %t, with another user: %t", want, otherID, otherUser)
		}
	}
	n := newNode(t, rate(u, anyone, ProducedBytes, 100), rate(u, Part{}, ProducedBytes, 1))
	n.wantDelay(n.charge("u", "", 200), time.Second)
}

func TestInvalidChangesAreRejected(t *testing.T) {
	u := Part{Name: "u"}
	for _, c := range []Change{
		rate(Part{}, Part{}, Mutations, 1), rate(Part{"u", true}, Part{}, Mutations, 1),
		rate(u, Part{Name: strings.Repeat("x", NameBytesMax+1)}, Mutations, 1), rate(u, Part{Name: "\xff"}, Mutations, 1),
		rate(u, u, Mutations, -1), rate(u, u, Mutations, math.NaN()), rate(u, u, Mutations, math.Inf(1)), rate(u, u, FetchedBytes, 1.5),
		{Entity{User: u}, map[string]float64{"unknown": 10}},
	} {
		if _, err := (*Set)(nil).With([]Change{c}); !errors.Is(err, ErrInvalid) {
			t.Errorf("%+v: error = %v, want ErrInvalid", c, err)
		}
	}
	var changes []Change
	for i := range EntitiesMax {
		changes = append(changes, rate(Part{Name: strconv.Itoa(i)}, Part{}, Mutations, 0.5))
	}
	n := newNode(t, changes...)
	if _, err := n.set.With([]Change{rate(u, u, Mutations, 1)}); !errors.Is(err, ErrInvalid) {
		t.Errorf("one entity too many: error = %v, want ErrInvalid", err)
	}
	if got := n.set.Entities(); len(got) != EntitiesMax || !slices.IsSortedFunc(got, Entity.Compare) {
		t.Errorf("%d entities after the rejection, want %d in order", len(got), EntitiesMax)
	}
}

func TestUnchangedQuotasKeepTheSet(t *testing.T) {
	u, other := Part{Name: "u"}, Part{Name: "other"}
	set := newNode(t, rate(u, Part{}, Mutations, 1)).set

	for name, changes := range map[string][]Change{
		"the same rate":           {rate(u, Part{}, Mutations, 1)},
		"a quota that is not set": {rate(other, Part{}, Mutations, 0), rate(u, Part{}, FetchedBytes, 0)},
		"a change that is undone": {rate(u, Part{}, Mutations, 2), rate(u, Part{}, Mutations, 1)},
	} {
		if next, err := set.With(changes); next != set || err != nil {
			t.Errorf("%s: With = %p, %v, want the same set %p", name, next, err, set)
		}
	}

	next, err := set.With([]Change{rate(u, Part{}, FetchedBytes, 5), rate(u, Part{}, Mutations, 1)})
	if err != nil || next.Rates(Entity{User: u})[FetchedBytes] != 5 || set.Rates(Entity{User: u})[FetchedBytes] != 0 {
		t.Errorf("a change followed by an unchanged quota: With = %+v, %v, and the old set is %+v", next, err, set)
	}
}

func TestConnectionsTakeTurns(t *testing.T) {
	n := newNode(t, rate(anyone, Part{}, ProducedBytes, 100))
	first, second := n.charge("u", "", 300), n.charge("u", "", 500)
	n.wantDelay(first, 2*time.Second)
	n.wantDelay(second, 7*time.Second)
	n.clock = n.clock.Add(2 * time.Second)
	first.Join(ProducedBytes)
	n.wantDelay(first, 0)
	reconnected := n.NewMeter(Client{User: "u"})
	reconnected.Join(ProducedBytes)
	n.wantDelay(reconnected, 5*time.Second)
	n.wantDelay(second.WithID([]byte("another")), 5*time.Second)
	n.clock = n.clock.Add(time.Hour)
	n.wantDelay(n.charge("u", "", 150), 500*time.Millisecond) // an idle hour is worth one second
	n.wantDelay(n.charge("u", "", math.MaxInt32), DelayMax)
}

func TestDelayFollowsChangedQuotas(t *testing.T) {
	n := newNode(t, rate(anyone, Part{}, ProducedBytes, 1))
	first, second := n.charge("u", "a", 1001), n.charge("u", "b", 1000)
	n.alter(rate(anyone, Part{}, ProducedBytes, 500))
	n.wantDelay(first, 2*time.Second)
	n.alter(rate(Part{Name: "u"}, Part{Name: "b"}, ProducedBytes, 1))
	n.wantDelay(first, 2*time.Second)
	n.wantDelay(second, 0)
	n.alter(rate(anyone, Part{}, ProducedBytes, 0))
	n.wantDelay(first, 0)
	if buckets, throttled := n.Stats(); buckets != 0 || throttled[ProducedBytes] != 2 {
		t.Errorf("%d buckets and %v throttled, want 0 and 2", buckets, throttled)
	}
}

func TestManyClientIDsNeitherGrowTheLimiterNorClearADebt(t *testing.T) {
	n := newNode(t, rate(Part{}, anyone, ProducedBytes, 100))
	n.charge("u", "debtor", 100_100)
	var last *Meter
	for i := range bucketsMax + 10 {
		last = n.charge("u", strconv.Itoa(i), 100)
	}
	n.wantDelay(last, 10*time.Second) // eleven have shared one bucket
	if buckets, _ := n.Stats(); buckets != bucketsMax+1 {
		t.Errorf("%d buckets, want %d", buckets, bucketsMax+1)
	}
	n.clock = n.clock.Add(time.Minute)
	n.wantDelay(n.charge("u", "new", 100), 0)
	n.wantDelay(n.charge("u", "debtor", 0), 940*time.Second)
	if buckets, _ := n.Stats(); buckets != 2 {
		t.Errorf("%d buckets a minute later, want 2", buckets)
	}
}

func TestChargingDoesNotAllocate(t *testing.T) {
	n := newNode(t, rate(anyone, anyone, ProducedBytes, 100))
	m, id := n.charge("u", "c", 1), []byte("c")
	if allocs := testing.AllocsPerRun(100, func() {
		m = m.WithID(id)
		m.Join(ProducedBytes)
		m.Charge(ProducedBytes, 1)
		m.Delay()
	}); allocs != 0 {
		t.Errorf("%v allocations per request, want 0", allocs)
	}
}

func TestRequestTimeDelaysForAtMostOneSecond(t *testing.T) {
	for _, x := range []struct {
		percent, lowered float64
		work, delay      time.Duration
	}{
		{10, 10, 100 * time.Millisecond, 0},
		{10, 10, 150 * time.Millisecond, 500 * time.Millisecond},
		{10, 10, time.Hour, ShortDelayMax},
		{10, math.SmallestNonzeroFloat64, 150 * time.Millisecond, ShortDelayMax},
	} {
		var set *Set
		setTo := func(percent float64) {
			set, _ = set.With([]Change{{Entity{User: Part{Default: true}}, map[string]float64{RequestTime.String(): percent}}})
		}
		now := time.Unix(1, 0)
		setTo(x.percent)
		m := NewLimiter(func() *Set { return set }, func() time.Time { return now }).NewMeter(Client{User: "a"})
		work := m.StartWork()
		now = now.Add(x.work - RequestOverhead)
		work.End()
		m.ChargeRequest()
		setTo(x.lowered)
		delay := m.Delay()
		if now = now.Add(delay); delay != x.delay || m.Delay() != 0 {
			t.Errorf("%+v: delay = %v, and then %v", x, delay, m.Delay())
		}
	}
}
