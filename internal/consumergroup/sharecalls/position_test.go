package sharecalls

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/testutil/callnet"
)

const resetSetting = "share.auto.offset.reset"

// The setting is committed after the leader's last look at the metadata.
func TestJoinProposesAnOffsetByTheNewestSetting(t *testing.T) {
	for reset, want := range map[string]batch.Offset{
		"latest":            7,
		"earliest":          1,
		"by_duration:P9D":   1,
		"by_duration:PT8H":  3, // offset 0 is young enough, but deleted
		"by_duration:PT5H":  4,
		"by_duration:PT90M": 6,
		"by_duration:PT1M":  7,
	} {
		inWorld(t, func(t *testing.T, w *world) {
			w.set(func() {
				r := &w.replicas[0]
				r.add(time.Hour, 10*time.Hour, 9*time.Hour)
				r.add(6*time.Hour, 5*time.Hour, 7*time.Hour)
				r.add(time.Hour)
				r.status.LogStart = 1
				r.status.LastStable = 2
				w.configure(resetSetting, reset)
				w.configure("share.isolation.level", "read_committed")
			})

			if got := w.join(); got.err != nil || got.value != (share.Position{ID: aState, Start: want}) {
				t.Errorf("%s: join = %+v, want offset %d", reset, got, want)
			}
			if j := w.joins[0]; j != (share.Join{Group: "billing", Topic: paymentsID, Proposed: want}) {
				t.Errorf("%s: the coordinator got %+v", reset, j)
			}
		})
	}
}

func TestFailedSearchStopsOnlyAGroupWithoutPosition(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.set(func() {
			w.configure(resetSetting, "by_duration:PT1H")
			w.replicas[0].add(time.Minute)
			w.replicas[0].readErr = errInjected
		})
		if got := w.join(); !errors.Is(got.err, errInjected) || len(w.joins) > 0 {
			t.Errorf("first join = %+v after %v, want the read's error and no proposal", got, w.joins)
		}

		want := share.Position{ID: aState, Start: 1}
		w.set(func() { w.positions[stored{group: "billing"}] = want })
		if got := w.join(); got.err != nil || got.value != want {
			t.Errorf("later join = %+v, want %v", got, want)
		}
	})
}

// A late proposal could follow the partition's next call.
func TestJoinWithAHungReadTimesOutAndProposesNothing(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.set(func() {
			w.configure(resetSetting, "by_duration:PT1H")
			w.replicas[0].add(time.Minute)
			w.replicas[0].onRead = func() { <-time.After(time.Minute) }
		})
		if got := w.join(); !errors.Is(got.err, leadercall.ErrTimeout) || got.took != leadercall.Timeout {
			t.Errorf("join = %+v, want a timeout after %v", got, leadercall.Timeout)
		}

		sent := len(w.net.Sent())
		w.pass(2 * time.Minute)
		if len(w.net.Sent()) != sent {
			t.Errorf("%d messages followed the timeout", len(w.net.Sent())-sent)
		}
	})
}

func TestReportReturnsTheCoordinatorsPosition(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		moved := share.Position{ID: aState, Start: 5}
		if got := w.report(moved); got.err != nil || got.value.Exists() {
			t.Errorf("report before a join = %+v, want none", got)
		}

		w.join()
		if got := w.report(moved); got.err != nil || got.value != moved {
			t.Errorf("report = %+v, want %v", got, moved)
		}
		if got := w.report(share.Position{ID: share.StateID{8}, Start: 9}); got.err != nil || got.value != moved {
			t.Errorf("report with another ID = %+v, want %v", got, moved)
		}
	})
}

// The coordinator has no position in any of these cases, so a call that ignores the doubt says "none".
func TestDoubtIsAnErrorAndNeverNone(t *testing.T) {
	for name, cause := range map[string]func(*world){
		"failing coordinator":  func(w *world) { w.coordinatorErr = errInjected },
		"slow coordinator":     func(w *world) { w.delay = time.Hour },
		"no coordinator":       func(w *world) { w.net.Lead(offsets, 0, 1) },
		"lost message":         func(w *world) { w.net.SetSilent(callnet.Link{1, 2}) },
		"isolated coordinator": func(w *world) { w.refreshErr[2] = errInjected },
		"unconfirmed deletion": func(w *world) {
			w.deleteOffsets()
			w.views[1] = w.state.View()
			w.refreshErr[1] = errInjected
		},
		"replacement that both nodes have missed": func(w *world) {
			w.deleteOffsets()
			w.createOffsets(metadata.ID{3})
		},
		"creation that the caller has missed": func(w *world) {
			w.deleteOffsets()
			w.views[1] = w.state.View()
			w.createOffsets(metadata.ID{3})
		},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			w.set(func() { cause(w) })
			if got := w.report(share.Position{ID: aState}); got.err == nil || got.took > leadercall.Timeout {
				t.Errorf("%s: report = %+v, want an error within %v", name, got, leadercall.Timeout)
			}
		})
	}
}

func TestJoinFailsWithoutAProposalToRelyOn(t *testing.T) {
	for name, cause := range map[string]func(*world){
		"unconfirmed metadata": func(w *world) { w.refreshErr[1] = errInjected },
		"lost leadership":      func(w *world) { w.replicas[0].status.Ready = false },
		"closed service":       func(w *world) { w.services[1].Close() },
	} {
		inWorld(t, func(t *testing.T, w *world) {
			w.set(func() { cause(w) })
			if got := w.join(); got.err == nil || len(w.joins) > 0 {
				t.Errorf("%s: join = %+v after %v, want an error and no proposal", name, got, w.joins)
			}
		})
	}
}

func TestConfirmedLackOfTheOffsetsTopicIsNone(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.join()
		w.set(w.deleteOffsets)
		for _, got := range []result[share.Position]{w.join(), w.report(share.Position{ID: aState})} {
			if got.err != nil || got.value.Exists() {
				t.Errorf("result = %+v, want none", got)
			}
		}
	})
}

func TestRepeatedFailuresAreLoggedWithARateLimit(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.set(func() { w.coordinatorErr = errInjected })
		for range 60 {
			w.join()
			w.pass(200 * time.Millisecond)
		}

		const want = `share_group=billing topic=payments partition=0 error="injected failure" suppressed=49`
		if log := w.log.String(); strings.Count(log, "\n") != 2 || !strings.Contains(log, want) {
			t.Errorf("log:\n%swant two lines, one with %s", log, want)
		}
	})
}

func TestSettingsFollowTheMetadataWithoutAllocating(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		host, defaults := w.host(0), settings.EarlierShareDefaults
		if got := host.Settings("billing", defaults).DeliveryLimit; got != 5 {
			t.Errorf("default delivery limit = %d, want 5", got)
		}

		w.set(func() {
			w.configure("share.delivery.count.limit", "3")
			w.configure(resetSetting, "by_duration:PT1H")
			w.views[1] = w.state.View()
		})
		if own, other := host.Settings("billing", defaults).DeliveryLimit, host.Settings("other", defaults).DeliveryLimit; own != 3 || other != 5 {
			t.Errorf("delivery limits = %d and %d, want 3 and 5", own, other)
		}
		if n := testing.AllocsPerRun(100, func() { host.Settings("billing", defaults) }); n > 0 {
			t.Errorf("Settings allocates %v times", n)
		}
	})
}

func TestGroupParks(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		p := share.Position{ID: w.join().value.ID, Start: 4}
		park := func() result[share.Reported] {
			return await(func(done func(share.Reported, error)) {
				w.host(0).Park("billing", p, func(p share.Position, parked bool, err error) {
					done(share.Reported{Position: p, Parked: parked}, err)
				})
			})
		}

		w.set(func() { w.parked = true })
		if got := park(); got.err != nil || got.value != (share.Reported{Position: p, Parked: true}) {
			t.Errorf("park: %+v, want the group parked", got)
		}

		for _, reset := range []string{"latest", "by_duration:PT1H"} {
			w.set(func() { w.configure("share.auto.offset.reset", reset) })
			got := await(func(done func(bool, error)) {
				w.host(0).Join("billing", func(r share.Reported, err error) { done(r.Parked, err) })
			})
			if got.err != nil || !got.value {
				t.Errorf("join with %s: %+v, want a parked position", reset, got)
			}
		}
	})
}
