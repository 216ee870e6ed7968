package raftgroup

import (
	"context"
	"time"
)

// Query returns the result of read, which runs on the loop goroutine. It fails with ErrStopped,
// with ErrOffline since an offline replica may have applied an entry in part, or with the context's
// error.
func Query[S, R any](ctx context.Context, l *Loop[S], read func() R) (R, error) {
	return callLoop(ctx, l, func(_ time.Time, done func(R, error)) {
		if l.core.offline != nil {
			done(*new(R), l.core.OfflineError())
			return
		}
		done(read(), nil)
	})
}
