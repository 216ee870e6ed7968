package mirror_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// promoteUntilKilled runs a planned promotion whose process dies at the request for which dies is true.
func (w *world) promoteUntilKilled(cfg mirror.Config, dies func(frame []byte) bool) (died bool) {
	ctx, cancel := context.WithCancel(w.t.Context())
	defer cancel()

	var dead atomic.Bool
	dialer := w.dialer("promote", func(_ kmsg.Key, frame []byte) error {
		if !dead.Load() && !dies(frame) {
			return nil
		}
		dead.Store(true)
		cancel()
		return errCut
	})
	cfg.Source = append(cfg.Source, dialer)
	cfg.Destination = append(cfg.Destination, dialer)

	_, _ = mirror.Promote(ctx, cfg, mirror.Promotion{})
	return dead.Load()
}

func names(operation string) func([]byte) bool {
	return func(frame []byte) bool { return bytes.Contains(frame, []byte(operation)) }
}

// Each promotion dies a few requests later than the one before it. It is then given up, and repeated.
func TestPromotionThatDiesAtAnyRequestCanBeCanceledUnlessItHasPromoted(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(1), w.startSite(1)
		outcomes := make(map[string]bool)

		for n, died := int64(0), true; died; n += testsize.Pick[int64](7, 1) {
			topic := fmt.Sprint("pay", n)
			only := selecting(topic, "")
			source.createTopic(topic, 1)
			c := w.startCaughtUp(source, standby, only)

			var sent atomic.Int64
			died = w.promoteUntilKilled(w.config(source, standby, only), func([]byte) bool { return sent.Add(1) > n })
			promoted := len(standby.mirrors()) == 0

			result, err := mirror.Cancel(t.Context(), w.config(source, standby, only))
			if errors.Is(err, mirror.ErrPromoted) != promoted || err != nil && !promoted {
				t.Fatalf("after %d requests, with promoted = %v: Cancel: %v", n, promoted, err)
			}
			outcomes[fmt.Sprint(promoted, len(result.Writable))] = true

			if !promoted {
				standby.wantStates(topic + ":copying")
				w.must(source.tryToProduce(topic, "a"))
				w.wantPromotionSucceeds(w.config(source, standby, only))
			}
			source.wantReadOnly(topic)
			standby.wantCopyOf(source, topic)
			c.stop()
		}

		if len(outcomes) != 3 {
			t.Errorf("outcomes = %v, want deaths before the handover, after it, and after the promotion", outcomes)
		}
	})
}

func TestKilledPromotionIsFinishedByTheNext(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby, _ := w.startPair(1)
		w.promoteUntilKilled(w.config(source, standby), names(string(adminapi.ConfirmHandover)))
		source.wantReadOnly("pay")

		report, err := w.promote(w.config(source, standby), mirror.Promotion{})
		if err != nil || !report.Resumed || len(report.Warnings) > 0 {
			t.Fatalf("report = %+v, error = %v, want a resumed promotion without warnings", report, err)
		}
		source.wantReadOnly("pay")
	})
}

// A whole promotion runs while the cancellation is just about to unseal, or to end the handover.
func TestCancellationThatAPromotionOvertakesFails(t *testing.T) {
	for _, operation := range []string{string(adminapi.SetMirrorState), string(adminapi.CancelHandovers)} {
		t.Run(operation, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby, _ := w.startPair(1)
				w.promoteUntilKilled(w.config(source, standby), names(string(adminapi.ConfirmHandover)))

				overtake := sync.OnceFunc(func() { w.wantPromotionSucceeds(w.config(source, standby)) })
				dialer := w.dialer("cancel", func(_ kmsg.Key, frame []byte) error {
					if names(operation)(frame) {
						overtake()
					}
					return nil
				})
				cfg := w.config(source, standby)
				cfg.Source = append(cfg.Source, dialer)
				cfg.Destination = append(cfg.Destination, dialer)

				if _, err := mirror.Cancel(t.Context(), cfg); err == nil {
					t.Error("the cancellation has succeeded")
				}
				standby.wantStates("")
				source.wantReadOnly("pay")
			})
		})
	}
}

func TestOnlyForceCancelsWithoutTheMirror(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby, _ := w.startPair(1)
		w.wantPromotionSucceeds(w.config(source, standby))

		// Another standby still has its mirror, but knows nothing of the promotion.
		second := w.startSite(1)
		w.startCaughtUp(source, second)
		if _, err := mirror.Cancel(t.Context(), w.config(source, second)); !errors.Is(err, mirror.ErrPromoted) {
			t.Errorf("Cancel with another standby: %v, want ErrPromoted", err)
		}

		declined := errors.New("declined")
		if _, err := mirror.CancelByForce(t.Context(), w.config(source, standby), func([]adminapi.Handover) error { return declined }); err != declined {
			t.Errorf("CancelByForce: %v, want the error of its confirmation", err)
		}
		source.wantReadOnly("pay")

		result, err := mirror.CancelByForce(t.Context(), w.config(source, standby), func([]adminapi.Handover) error { return nil })
		if err != nil || !slices.Equal(result.Writable, []string{"pay"}) {
			t.Fatalf("CancelByForce = %+v, %v, want the topic pay", result, err)
		}
		w.must(source.tryToProduce("pay", "b"))
	})
}

func TestCancellationThatMissesItsMirrorsFails(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby, _ := w.startPair(1)
		w.promoteUntilKilled(w.config(source, standby), names(string(adminapi.ConfirmHandover)))

		for _, c := range []struct {
			cfg  mirror.Config
			want string
		}{
			{w.config(standby, source), "no mirror is selected"},
			{w.config(source, standby, selecting("typo", "")), "no mirror is selected"},
			{w.config(source, standby, selecting("pay,typo", "")), `"typo" in --topics matches no mirror`},
		} {
			_, err := mirror.Cancel(t.Context(), c.cfg)
			wantText(t, "error", fmt.Sprint(err), c.want)
		}
		standby.wantStates("pay:sealed")
		source.wantReadOnly("pay")
	})
}

// The operator would take a success as a sign that the denial of writes can be lifted.
func TestFinishedPromotionFromASourceWithoutHandoversCannotBeCanceled(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSiteAt(5), w.startSite(1)
		source.createTopic("pay", 1)
		source.createTopic("other", 1)
		w.startCaughtUp(source, standby)
		w.wantPromotionSucceeds(w.config(source, standby, selecting("pay", "")))

		if _, err := mirror.Cancel(t.Context(), w.config(source, standby)); !errors.Is(err, mirror.ErrPromoted) {
			t.Errorf("Cancel: %v, want ErrPromoted", err)
		}
	})
}
