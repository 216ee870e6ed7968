package api

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

func TestDrainWaitsLongerForWritesThanForReads(t *testing.T) {
	const timeout, never = 6 * time.Second, time.Hour
	for name, c := range map[string]struct {
		method      string
		takes, want time.Duration
	}{
		"quick read":    {http.MethodGet, time.Second, time.Second},
		"stalled read":  {http.MethodGet, never, clientGrace},
		"slow write":    {http.MethodPost, timeout - time.Second, timeout - time.Second},
		"stalled write": {http.MethodPost, never, timeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			a := &API{drainer: newDrainer()}
			limit, leave, err := a.drainer.enter(c.method)
			if err != nil {
				t.Fatal(err)
			}
			defer leave()
			defer time.AfterFunc(c.takes, leave).Stop()
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()

			start := time.Now()
			a.Drain(ctx)

			if took := time.Since(start); took != c.want || (limit.Err() != nil) != (c.takes == never) {
				t.Errorf("%s: Drain took %v, want %v; the call's error is %v", name, took, c.want, limit.Err())
			}
			if _, _, err := a.drainer.enter(c.method); err != errShuttingDown {
				t.Errorf("%s: a later call got %v, want %v", name, err, errShuttingDown)
			}
		})
	}
}
