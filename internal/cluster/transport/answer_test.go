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

	"github.com/oncemq/oncemq/internal/cluster/identityrules"
)

func TestUnreachablePeerIsNotAbsent(t *testing.T) {
	for cause, want := range map[error]identityrules.Answer{
		syscall.ECONNREFUSED: identityrules.Absent, &net.DNSError{IsNotFound: true}: identityrules.Absent,
		syscall.ENETUNREACH: identityrules.Silent, syscall.EHOSTUNREACH: identityrules.Silent, &net.DNSError{IsTemporary: true}: identityrules.Silent,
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
	for paused, want := range map[bool]identityrules.Answer{true: identityrules.Silent, false: identityrules.Absent} {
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
