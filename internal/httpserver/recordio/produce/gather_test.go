package produce

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
)

func TestCanceledCallLeavesItsRoundToTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g gatherer[int, string]
		var finished []string
		proceed := make(chan struct{})
		begin := func(item string, wantTaken bool) context.CancelFunc {
			ctx, cancel := context.WithCancel(t.Context())
			go func() {
				taken := g.do(ctx, 0, &item, 1, 10, func(ctx context.Context, seal func() []*string) {
					var all string
					for _, item := range seal() {
						all += *item
					}
					select {
					case <-proceed:
						finished = append(finished, all)
					case <-ctx.Done():
					}
				})
				if taken != wantTaken {
					t.Errorf("%s: taken = %v", item, taken)
				}
			}()
			synctest.Wait()
			return cancel
		}
		a, b, c, _ := begin("a", true), begin("b", false), begin("c", true), begin("d", true)
		for _, step := range []func(){b, a, c, func() { begin("e", true) }, func() { close(proceed) }} {
			step()
			synctest.Wait()
		}
		if !slices.Equal(finished, []string{"cd", "e"}) || len(g.lanes) > 0 {
			t.Errorf("finished rounds %q with %d lanes left, want cd and e", finished, len(g.lanes))
		}
	})
}

func TestFullRoundsRunConcurrentlyUpToALimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g gatherer[int, int]
		started := make(chan int, 100)
		for i := range cap(started) {
			go g.do(t.Context(), 0, &i, 1, 2, func(ctx context.Context, seal func() []*int) {
				started <- len(seal())
				<-ctx.Done()
			})
			synctest.Wait()
		}
		if n, first, second := len(started), <-started, <-started; n != laneRoundsMax || first != 1 || second != 2 {
			t.Errorf("%d rounds, the first with %d and %d items; want %d, 1 and 2", n, first, second, laneRoundsMax)
		}
	})
}
