package sharecalls

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// finalize gives the cluster version 6, and tells both nodes.
func (w *world) finalize() {
	w.set(func() {
		w.apply(&metadata.Finalize{Version: metadata.Version6})
		w.views[1], w.views[2] = w.state.View(), w.state.View()
	})
}

// addKeys appends a batch whose records have these keys.
func (r *fakeReplica) addKeys(keys ...string) {
	b := make([]byte, batch.HeaderSize)
	for i, key := range keys {
		encoded := kmsg.Record{OffsetDelta: int32(i), Key: []byte(key)}
		encoded.Length = int32(len(encoded.AppendTo(nil)) - 1)
		b = encoded.AppendTo(b)
	}

	batch.PutHeader(b, int32(len(keys)), time.Now().UnixMilli())
	batch.SetOffsetAndTerm(b, r.status.HighWatermark, 1)
	r.batches = append(r.batches, b)
	r.status.HighWatermark += batch.Offset(len(keys))
}

func TestHoldsComeWithTheKeysThatCanBeRead(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		query := share.HoldsQuery{Group: "billing", Limit: 10, RecordKeys: true}
		if _, err := w.services[2].ShareHolds(t.Context(), payments(0), query); !errors.Is(err, metadata.ErrNotFinalized) {
			t.Errorf("error below version 6 = %v, want ErrNotFinalized", err)
		}

		w.finalize()
		long := string(make([]byte, 1000))
		want := share.HoldsPage{
			Holds:      share.Holds{ID: aState, More: true},
			RecordKeys: [][]byte{nil, []byte("bob"), {}, []byte(long[:share.KeyBytesMax+1])},
		}
		for _, offset := range []batch.Offset{0, 2, 4, 5} {
			want.Keys = append(want.Keys, share.Hold{Head: share.Head{Offset: offset, Retries: 1}, Attempts: 2, Waiting: 3})
		}

		reads := 0
		w.set(func() {
			r := &w.replicas[0]
			r.groups = []share.Progress{{Group: "billing"}}
			r.holds = want.Holds
			r.addKeys("deleted")
			r.addKeys("ann", "bob", "ann", "")
			r.addKeys(long)
			r.status.LogStart = 1
			r.onRead = func() { reads++ }
		})
		for node := 1; node <= 2; node++ {
			if got, err := w.services[node].ShareHolds(t.Context(), payments(0), query); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("node %d: holds = %+v, %v, want %+v", node, got, err, want)
			}
		}
		if reads != 2*3 {
			t.Errorf("reads for two pages = %d, want one for each batch", reads)
		}

		w.set(func() { w.replicas[0].readErr = errInjected })
		want.RecordKeys = make([][]byte, 4)
		if got, err := w.services[2].ShareHolds(t.Context(), payments(0), query); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("holds in an unreadable log = %+v, %v, want them without keys", got, err)
		}
	})
}

func TestOnlyAConfirmedLeaderResolves(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.finalize()
		w.set(func() {
			w.replicas[1].confirmErr = errInjected
			w.replicas[2].resolveErr = share.ErrDiskFull
		})
		resolution := share.Resolution{Group: "billing", ID: aState, Heads: []share.Head{{Offset: 4, Retries: 2}}, Skip: true}

		got, err := w.services[2].ResolveHolds(t.Context(), payments(0), resolution)
		if err != nil || !reflect.DeepEqual(got, []share.Resolved{share.Applied}) ||
			!reflect.DeepEqual(w.replicas[0].resolutions, []share.Resolution{resolution}) {
			t.Errorf("results = %v, %v after %+v, want the resolution applied", got, err, w.replicas[0].resolutions)
		}
		if _, err := w.services[2].ResolveHolds(t.Context(), payments(1), resolution); err == nil || len(w.replicas[1].resolutions) > 0 {
			t.Errorf("error of a deposed leader = %v after %+v, want one and no resolution", err, w.replicas[1].resolutions)
		}
		if _, err := w.services[2].ResolveHolds(t.Context(), payments(2), resolution); !errors.Is(err, share.ErrDiskFull) {
			t.Errorf("error on a full disk = %v, want ErrDiskFull", err)
		}
	})
}

// A node that supports only version 5 rejects a reply that has a part which it does not know.
func TestProgressHasHoldsAndStopsFromVersion6(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		earlier := share.Progress{Group: "billing", Position: share.Position{ID: aState}, Delayed: 3}
		current := earlier
		current.Held, current.Blocked, current.Stop = 1, 2, share.UnfinishedLimit
		w.set(func() { w.replicas[0].groups = []share.Progress{current} })

		for _, want := range []share.Progress{earlier, current} {
			if got := w.services[2].ShareProgress(t.Context(), "billing", allPayments()[:1])[0]; got.Progress != want || got.Err != nil {
				t.Errorf("progress = %+v, want %+v", got, want)
			}
			w.finalize()
		}
	})
}

func TestSettingsFollowTheClusterVersion(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		host := w.host(0)
		if got := host.Settings("billing", settings.EarlierShareDefaults); got.StoresDelays || got.Ordered || got.Paused {
			t.Errorf("settings below version 6 = %+v, want no order, pause or stored delays", got)
		}

		w.set(func() {
			w.configure(settings.ShareOrderSetting, settings.OrderByKey)
			w.configure(settings.SharePausedSetting, "true")
		})
		w.finalize()
		if got := host.Settings("billing", settings.EarlierShareDefaults); !got.StoresDelays || !got.Ordered || !got.Paused {
			t.Errorf("settings at version 6 = %+v, want an order, a pause and stored delays", got)
		}
	})
}
