package sharequeue

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

// crowd is the part of a fixture's Host that concerns the limit on groups.
type crowd struct {
	// empty has the groups without members, and parked the positions that replace fixture.position.
	empty  []string
	parked map[string]share.Position
	parks  int
	limits []sharedlimit.Event
}

func (*crowd) GroupsMax() int { return share.GroupsPerPartition }

func (c *crowd) LogLimit(_ string, reached sharedlimit.Event) { c.limits = append(c.limits, reached) }

func (f *fixture) Park(group string, p share.Position, done func(share.Position, bool, error)) {
	f.parks++
	parked := f.callErr == nil && slices.Contains(f.empty, group)
	if parked {
		f.parked[group] = p
	}
	f.callFor(group, func(p share.Position, err error) { done(p, parked, err) })
}

// fetchAs starts a fetch of one record for another group than testGroup.
func (f *fixture) fetchAs(principal, group string) *fetch {
	r := newFetch(sessionID(1000), upTo(1))
	r.Group, r.Principal = group, principal
	return f.start(r)
}

// newCrowdedFixture returns a partition at its limit. testGroup is empty and has accepted offsets 0
// to 4 in session 1. The other groups have a locked record.
func newCrowdedFixture(t *testing.T) *fixture {
	f := newFixture(t)
	f.settings.LockDuration = time.Hour
	f.empty, f.parked = []string{testGroup}, map[string]share.Position{}

	f.fetch(sessionID(1), upTo(5))
	f.wantAck(nil, sessionID(1), ack(share.Accept, offsets(0, 4)))
	for i := range share.GroupsPerPartition - 1 {
		f.want(f.fetchAs([]string{"User:few", "User:many", "User:many"}[i%3], strconv.Itoa(i)), "offset 0 (attempt 1)")
	}
	return f
}

func (f *fixture) hasState(group string) bool {
	return slices.ContainsFunc(f.committed.Groups(), func(g *sharestate.Group) bool { return g.Name == group })
}

// deleteGroup has the coordinator forget a group.
func (f *fixture) deleteGroup(group string) { f.parked[group] = share.Position{} }

func (f *fixture) wantRejected(r *fetch) {
	f.t.Helper()
	f.advance(joinPause)
	if !errors.Is(r.err, share.ErrTooManyGroups) || !f.hasState(testGroup) {
		f.t.Fatalf("the new group got %q and the error %v, want a rejection that drops no state", r, r.err)
	}
}

func TestEmptyGroupGivesWayAndResumes(t *testing.T) {
	for name, meanwhile := range map[string]func(*fixture){
		"same leader": func(*fixture) {},
		"new leader":  (*fixture).failOver,
	} {
		t.Run(name, func(t *testing.T) {
			f := newCrowdedFixture(t)
			newcomer := f.fetchAs("User:few", "new")
			f.advance(joinPause)
			f.want(newcomer, "offset 0 (attempt 1)")
			if f.hasState(testGroup) || len(f.committed.Groups()) != share.GroupsPerPartition {
				t.Fatalf("the partition has %d groups, and the empty one: %v", len(f.committed.Groups()), f.hasState(testGroup))
			}

			meanwhile(f)
			f.observe(func(l *Log) { l.Start = 7 })
			f.deleteGroup("0")
			f.advance(askPause)
			f.step(f.leader.Maintain)
			f.counts = [share.Outcomes]int64{}

			f.want(f.fetch(sessionID(2), upTo(2)), "offsets 7-8 (attempt 1)")
			logged := strings.Contains(f.logged.String(), "share_group=workers records=2 first_offset=5")
			if f.counts[share.Deleted] != 2 || !logged || f.committed.Find(f.position.ID) == nil {
				t.Errorf("%d records count as deleted, logged: %v; want 2 under the same state ID", f.counts[share.Deleted], logged)
			}
		})
	}
}

func TestGroupKeepsItsPlace(t *testing.T) {
	for name, reason := range map[string]func(*fixture){
		"members":       func(f *fixture) { f.empty = nil },
		"locked record": func(f *fixture) { f.fetch(sessionID(1), upTo(1)) },
		"released record": func(f *fixture) {
			f.fetch(sessionID(1), upTo(1))
			f.end(sessionID(1))
		},
		"dead letter": func(f *fixture) {
			f.settings.DeadLetterTopic = "dlq"
			f.fetch(sessionID(1), upTo(1))
			f.wantAck(nil, sessionID(1), ack(share.Reject, offset(5)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newCrowdedFixture(t)
			reason(f)
			f.wantRejected(f.fetchAs("User:few", "new"))

			want := sharedlimit.Event{Limit: sharedlimit.ShareGroups, Claimant: "User:few", Holder: "User:many", Held: 66, Total: 100}
			if !slices.Equal(f.limits, []sharedlimit.Event{want}) {
				t.Errorf("logged %+v, want %+v", f.limits, want)
			}

			// A client that keeps fetching does not make the other groups report each time.
			calls := f.parks + len(f.reports)
			f.wantRejected(f.fetchAs("User:few", "new"))
			if more := f.parks + len(f.reports) - calls; more > 0 {
				t.Errorf("the second fetch has caused %d reports", more)
			}
		})
	}
}

// replyAll ends the calls in flight, and lets later ones end at once.
func (f *fixture) replyAll() {
	f.holdCalls = false
	for len(f.calls) > 0 {
		f.reply()
	}
}

func TestGroupThatIsUsedWhileItParksKeepsItsState(t *testing.T) {
	for name, use := range map[string]func(*fixture){
		"a member arrives":       func(f *fixture) { f.fetch(sessionID(2), upTo(1)) },
		"an old session fetches": func(f *fixture) { f.fetch(sessionID(1), upTo(1)) },
		"an old session accepts": func(f *fixture) {
			f.fetch(sessionID(1), upTo(1))
			f.wantAck(nil, sessionID(1), ack(share.Accept, offset(5)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newCrowdedFixture(t)
			f.holdCalls = true
			newcomer := f.fetchAs("User:few", "new")
			f.reply()
			if f.parks != 1 {
				t.Fatalf("%d groups are parking, want 1", f.parks)
			}

			f.empty = nil
			use(f)
			f.replyAll()
			f.advance(joinPause)
			f.wantRejected(newcomer)
			f.want(f.fetch(sessionID(3), upTo(1)), "offset 6 (attempt 1)")
		})
	}
}

// Only as many groups give way as there are new ones, and a fetch without a member holds no place.
func TestPlacesGoToTheGroupsThatWantThem(t *testing.T) {
	f := newFixture(t)
	f.parked = map[string]share.Position{}
	f.observe(func(l *Log) { l.LastStable, l.HighWatermark = 0, 0 })
	for i := range share.GroupsPerPartition {
		f.empty = append(f.empty, strconv.Itoa(i))
		f.fetchAs("User:old", strconv.Itoa(i))
	}

	f.holdCalls = true
	newcomers := []string{"a", "b", "c"}
	for _, group := range newcomers {
		f.fetchAs("User:few", group)
	}
	f.replyAll()
	f.advance(joinPause)

	if got := len(f.committed.Groups()); got != share.GroupsPerPartition {
		t.Errorf("the partition has %d groups, want all its places used", got)
	}
	for _, group := range newcomers {
		if !f.hasState(group) {
			t.Errorf("group %s has got no place", group)
		}
	}
}

func TestGroupGivesWayOnceItHasFinishedItsRecords(t *testing.T) {
	f := newCrowdedFixture(t)
	f.fetch(sessionID(1), upTo(1))
	f.wantRejected(f.fetchAs("User:few", "new"))
	f.wantAck(nil, sessionID(1), ack(share.Accept, offset(5)))

	newcomer := f.fetchAs("User:few", "new")
	f.advance(2 * joinPause)
	f.want(newcomer, "offset 0 (attempt 1)")
}

func TestDeletedGroupFreesItsPlaceBeforeItsNextReport(t *testing.T) {
	f := newCrowdedFixture(t)
	f.empty = nil
	f.deleteGroup("0")

	newcomer := f.fetchAs("User:few", "new")
	f.advance(joinPause)
	f.want(newcomer, "offset 0 (attempt 1)")
}

func TestOnePrincipalCannotKeepOthersOut(t *testing.T) {
	f := newCrowdedFixture(t)
	f.empty = nil
	groups := 0
	admitted := func(principal string) (n int) {
		for ; ; n++ {
			groups++
			r := f.fetchAs(principal, "new-"+strconv.Itoa(groups))
			f.advance(2 * joinPause)
			if r.err != nil {
				return n
			}
			f.want(r, "offset 0 (attempt 1)")
		}
	}

	if large, small := admitted("User:many"), admitted("User:small"); large != 0 || small != 7 {
		t.Errorf("the largest holder got %d more places and a new one %d, want 0 and 7", large, small)
	}

	// A new leader knows no holder.
	for range 10 {
		f.failOver()
		admitted("User:many")
	}
	if got := len(f.committed.Groups()); got != 150 {
		t.Errorf("the partition has %d groups, want 150", got)
	}
}

func TestParkedGroupReturnsToAFullPartition(t *testing.T) {
	f := newCrowdedFixture(t)
	f.fetchAs("User:many", "new")
	f.advance(yieldPause)
	if f.hasState(testGroup) {
		t.Fatal("the empty group has not given way")
	}

	f.empty = nil
	returned := f.fetchAs("User:many", testGroup)
	f.advance(2 * joinPause)
	f.want(returned, "offset 5 (attempt 1)")

	// The parked groups of one principal leave places for a small holder.
	for i := range share.GroupsPerPartition / 2 {
		group := "parked-" + strconv.Itoa(i)
		f.parked[group] = share.Position{ID: share.StateID{0xff, byte(i)}}
		f.fetchAs("User:many", group)
		f.advance(2 * joinPause)
	}
	if got := len(f.committed.Groups()); got != 125 {
		t.Errorf("the partition has %d groups, want 125", got)
	}

	small := f.fetchAs("User:small", "other")
	f.advance(2 * joinPause)
	f.want(small, "offset 0 (attempt 1)")
}

func TestRejectedGroupCausesFewerReportsOverTime(t *testing.T) {
	f := newCrowdedFixture(t)
	f.empty = nil
	roundsIn := func(d time.Duration) int {
		before := f.parks
		for range d / time.Second {
			f.wantRejected(f.fetchAs("User:few", "new"))
			f.advance(time.Second - joinPause)
		}
		return f.parks - before
	}

	// The rounds begin after 0, 5, 15, 35, 65 and 95 seconds.
	if got := roundsIn(2 * time.Minute); got != 6 {
		t.Errorf("%d rounds in two minutes, want 6", got)
	}
	f.advance(time.Minute)
	if got := roundsIn(10 * time.Second); got != 2 {
		t.Errorf("%d rounds in 10 s after a quiet minute, want 2", got)
	}
}
