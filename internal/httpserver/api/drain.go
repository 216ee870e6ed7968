package api

import (
	"context"
	"net/http"
	"sync"
	"time"
)

// clientGrace is how long a stopping node waits for reads, and for bodies that are still arriving.
// Their duration is up to the client, and ending them early is safe, because they have changed
// nothing.
const clientGrace = 2 * time.Second

// drainer counts the calls that still need the node, and ends them in three stages: new calls, then
// the calls that have changed nothing, and then all. It is safe for concurrent use.
type drainer struct {
	// Each context ends with one stage, and at the latest with the stage after it.
	admitting, waiting, running      context.Context
	stopAdmitting, stopWaiting, stop context.CancelFunc

	mu    sync.Mutex // orders enter with the end of admitting
	calls sync.WaitGroup
}

func newDrainer() *drainer {
	d := new(drainer)
	d.running, d.stop = context.WithCancel(context.Background())
	d.waiting, d.stopWaiting = context.WithCancel(d.running)
	d.admitting, d.stopAdmitting = context.WithCancel(d.waiting)
	return d
}

// enter admits a call, or returns errShuttingDown. The call must end with limit. It must call leave,
// as soon as it has only its response left to write, and may call leave again.
func (d *drainer) enter(method string) (limit context.Context, leave func(), err error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.stopping() {
		return nil, nil, errShuttingDown
	}
	limit = d.running
	if method == http.MethodGet {
		limit = d.waiting
	}

	// A call that is blocked in a write to its client cannot notice the end of limit.
	d.calls.Add(1)
	cancel := context.AfterFunc(limit, d.calls.Done)
	return limit, func() {
		if cancel() {
			d.calls.Done()
		}
	}, nil
}

// stopping reports whether new calls are rejected.
func (d *drainer) stopping() bool { return d.admitting.Err() != nil }

// Drain rejects new requests with 503, ends the long polls, and returns once no request needs the
// node anymore. When ctx ends, it cancels the remaining requests, which then report what is known of
// their outcome. Responses may still be in flight to the clients afterward.
func (a *API) Drain(ctx context.Context) {
	d := a.drainer
	d.mu.Lock()
	d.stopAdmitting()
	d.mu.Unlock()

	defer time.AfterFunc(clientGrace, d.stopWaiting).Stop()
	defer context.AfterFunc(ctx, d.stop)()
	d.calls.Wait()
}
