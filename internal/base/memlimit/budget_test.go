package memlimit

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// reserver calls Reserve in its own goroutine.
type reserver struct {
	l     Reservation
	ok    bool
	ended chan struct{}
	abort chan struct{}
}

func startReserving(b *Budget, bytes int64) *reserver {
	k := &reserver{ended: make(chan struct{}), abort: make(chan struct{})}
	go func() {
		k.l, k.ok = b.Reserve(bytes, k.abort, nil)
		close(k.ended)
	}()
	synctest.Wait()
	return k
}

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// state formats what each reserver holds, followed by the total reserved.
func (b *Budget) state(takers ...*reserver) string {
	s := ""
	for _, k := range takers {
		switch {
		case !closed(k.ended):
			s += "waits "
		case !k.ok:
			s += "canceled "
		default:
			s += fmt.Sprintf("%d ", k.l.bytes)
		}
	}
	return fmt.Sprintf("%s/%d", s, b.reserved)
}

func TestWaitersAreServedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &Budget{limit: 100}
		want := func(want string, takers ...*reserver) {
			t.Helper()
			synctest.Wait()
			if got := b.state(takers...); got != want {
				t.Errorf("state = %s, want %s", got, want)
			}
		}
		none := startReserving(b, -5)
		first, second := startReserving(b, 60), startReserving(b, 50)
		small, huge := startReserving(b, 1), startReserving(b, 1000)
		after := startReserving(b, 10)
		// FIFO, although the small one would fit
		want("0 60 waits waits waits waits /60", none, first, second, small, huge, after)
		// never grows
		first.l.Shrink(70)
		first.l.Shrink(50)
		want("50 50 waits waits waits /100", first, second, small, huge, after)
		close(small.abort)
		want("50 50 canceled waits waits /100", first, second, small, huge, after)
		first.l.Release()
		first.l.Release()
		want("0 50 canceled waits waits /50", first, second, small, huge, after)
		second.l.Release()
		want("100 waits /100", huge, after) // a request above the limit proceeds alone
		close(after.abort)
		want("100 canceled /100", huge, after)
		huge.l.Release()
		none.l.Release()
		want("canceled /0", after)
		first, second, small = startReserving(b, 60), startReserving(b, 50), startReserving(b, 40)
		close(second.abort)
		want("60 canceled 40 /100", first, second, small) // canceling a waiter unblocks the next
	})
}

func TestReserveUpToTakesAtMostHalfOfTheRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &Budget{limit: 100}
		var got []int64
		var reservations []Reservation
		for _, want := range []int64{20, 100, 100, 1, 0, -7} {
			l := b.ReserveUpTo(want)
			reservations, got = append(reservations, l), append(got, l.bytes)
		}
		if s := fmt.Sprint(got); s != "[20 40 20 1 0 0]" {
			t.Errorf("reserved %s, want [20 40 20 1 0 0]", s)
		}
		waits := startReserving(b, 50)
		if l := b.ReserveUpTo(10); l.bytes != 0 {
			t.Errorf("ReserveUpTo with a waiter = %d bytes, want 0", l.bytes)
		}
		for i := range reservations {
			reservations[i].Release()
		}
		<-waits.ended
		waits.l.Release()
	})
}

func TestNearLimitAndContended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &Budget{limit: 100}
		contended := b.Contended()
		if contended != b.Contended() {
			t.Error("Contended returned two channels for one event")
		}
		l, _ := b.Reserve(75, nil, nil)
		if b.NearLimit() {
			t.Error("NearLimit = true with a quarter free, want false")
		}
		more, _ := b.Reserve(1, nil, nil)
		if !b.NearLimit() || closed(contended) {
			t.Error("above three quarters without waiters: want NearLimit and not Contended")
		}
		more.Release()
		waits := startReserving(b, 90)
		if !b.NearLimit() || !closed(contended) || !closed(b.Contended()) {
			t.Error("with a waiter: want NearLimit and Contended")
		}
		l.Release()
		<-waits.ended
		waits.l.Release()
		if b.NearLimit() || closed(b.Contended()) {
			t.Error("after releasing everything: want neither NearLimit nor Contended")
		}
	})
}

// Under concurrent use the limit holds, every goroutine is served, and all bytes are returned.
func TestConcurrentReservationsStayWithinLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const bytesMax, goroutines, rounds = 1000, 50, 40
		b := &Budget{limit: bytesMax}
		served := 0
		var group sync.WaitGroup
		for i := range goroutines {
			rng := rand.New(rand.NewPCG(5, uint64(i)))
			group.Go(func() {
				for range rounds {
					var l Reservation
					ok := true
					abort := make(chan struct{})
					switch rng.IntN(3) {
					case 0:
						l = b.ReserveUpTo(rng.Int64N(bytesMax))
					case 1:
						timer := time.AfterFunc(time.Duration(rng.IntN(100)), func() { close(abort) })
						defer timer.Stop()
						fallthrough
					default:
						l, ok = b.Reserve(rng.Int64N(2*bytesMax), abort, nil)
					}
					time.Sleep(time.Duration(rng.IntN(100)))
					b.mu.Lock()
					if b.reserved > bytesMax || b.reserved < l.bytes || !ok && l.bytes > 0 {
						t.Errorf("%d bytes reserved, %d by this goroutine (ok = %v): inconsistent or above the limit", b.reserved, l.bytes, ok)
					}
					served++
					b.mu.Unlock()
					l.Shrink(l.bytes / 2)
					l.Release()
				}
			})
		}
		group.Wait()
		if served != goroutines*rounds || b.reserved != 0 || len(b.queue) > 0 {
			t.Errorf("served %d of %d, with %d bytes reserved and %d waiters left; want all served and nothing left", served, goroutines*rounds, b.reserved, len(b.queue))
		}
	})
}

func TestReserveBelowKeepsCeilingAndOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Budget
		b.SetLimit(100)
		held, ok := b.ReserveBelow(30, 50)
		if _, above := b.ReserveBelow(21, 50); !ok || above || b.Reserved() != 30 {
			t.Errorf("ReserveBelow = %v and %v with %d bytes reserved, want true, false and 30", ok, above, b.Reserved())
		}
		go b.Reserve(80, nil, nil)
		synctest.Wait()
		if _, ok := b.ReserveBelow(1, 50); ok {
			t.Error("ReserveBelow overtook a waiter")
		}
		held.Release()
	})
}
