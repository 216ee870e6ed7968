package transport

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/standing"
)

func TestUnreachablePeerIsNotAbsent(t *testing.T) {
	for cause, want := range map[error]standing.Answer{
		syscall.ECONNREFUSED: standing.Absent, &net.DNSError{IsNotFound: true}: standing.Absent,
		syscall.ENETUNREACH: standing.Silent, syscall.EHOSTUNREACH: standing.Silent, &net.DNSError{IsTemporary: true}: standing.Silent,
	} {
		synctest.Test(t, func(t *testing.T) {
			a := newTestNetwork(true).newMember(t, 1, "a", founder(2, "b"))
			a.config.Dial = func(context.Context, string) (net.Conn, error) { return nil, &net.OpError{Op: "dial", Err: cause} }
			a.join()
			defer closeAll(a.testNode)
			<-time.After(time.Second)
			if got := a.transport.Answer(2); got != want {
				t.Errorf("%#v: answer = %d, want %d", cause, got, want)
			}
		})
	}
}

// The first dial of each connection breaks after a moment. The peer is absent only if the next ones do too.
func TestOneFailedDialDoesNotMakeAPeerAbsent(t *testing.T) {
	for paused, want := range map[bool]standing.Answer{true: standing.Silent, false: standing.Absent} {
		synctest.Test(t, func(t *testing.T) {
			a := newTestNetwork(true).newMember(t, 1, "a", founder(2, "b"))
			var hangs atomic.Bool
			a.config.Dial = func(ctx context.Context, _ string) (net.Conn, error) {
				if hangs.Load() {
					<-ctx.Done()
				}
				<-time.After(200 * time.Millisecond)
				return nil, errors.New("connection reset")
			}
			a.join()
			defer closeAll(a.testNode)
			synctest.Wait()
			hangs.Store(paused)
			<-time.After(time.Second)
			if got := a.transport.Answer(2); got != want {
				t.Errorf("paused %v: answer = %d, want %d", paused, got, want)
			}
		})
	}
}
