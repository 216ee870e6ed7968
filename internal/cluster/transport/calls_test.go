package transport

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

func TestCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a, b := w.pair(t)
		ended := make(chan error, 100)
		b.call = func(ctx context.Context, from NodeID, method uint8, body []byte) ([]byte, error) {
			switch method {
			case 1:
				return append([]byte{byte(from)}, body...), nil
			case 2:
				return nil, errors.New("handler failed")
			case 3:
				return make([]byte, callMax+1), nil
			}
			<-ctx.Done()
			ended <- ctx.Err()
			return nil, ctx.Err()
		}
		call := func(method uint8, body []byte) ([]byte, error) { return a.transport.Call(t.Context(), 2, method, body) }
		if got, err := call(1, []byte("hello")); err != nil || string(got) != "\x01hello" {
			t.Errorf("call = %q, %v", got, err)
		}
		if got, err := call(1, make([]byte, callMax-1)); err != nil || len(got) != callMax {
			t.Errorf("large call returned %d bytes, %v", len(got), err)
		}
		remote := (*RemoteError)(nil)
		if _, err := call(2, nil); !errors.As(err, &remote) || remote.Text != "handler failed" {
			t.Errorf("failing handler: err = %v, want RemoteError", err)
		}
		if _, err := call(3, nil); !errors.As(err, &remote) || remote.Text != ErrTooLarge.Error() {
			t.Errorf("oversized reply: err = %v, want remote ErrTooLarge", err)
		}
		if _, err := call(1, make([]byte, callMax+1)); !errors.Is(err, ErrTooLarge) {
			t.Errorf("oversized call: err = %v, want ErrTooLarge", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := a.transport.Call(ctx, 2, 9, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("slow call: err = %v, want DeadlineExceeded", err)
		}
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("handler context error = %v, want Canceled", err)
		}
		synctest.Wait() // releases that call's slot
		results := make(chan error, callsMax+1)
		for range callsMax {
			go func() { _, err := call(9, nil); results <- err }()
		}
		synctest.Wait()
		if _, err := call(1, nil); !errors.As(err, &remote) || remote.Text != ErrBusy.Error() {
			t.Errorf("call above the limit: err = %v, want remote ErrBusy", err)
		}
		w.kill(2)
		for range callsMax {
			if err := <-results; !errors.Is(err, ErrNotConnected) {
				t.Errorf("pending call to a killed node: err = %v, want ErrNotConnected", err)
			}
		}
		if _, err := call(1, nil); !errors.Is(err, ErrNotConnected) {
			t.Errorf("new call to a killed node: err = %v, want ErrNotConnected", err)
		}
		if _, err := a.transport.Call(t.Context(), 5, 1, nil); !errors.Is(err, ErrNotConnected) {
			t.Errorf("unknown node: err = %v, want ErrNotConnected", err)
		}
		closeAll(a, b)
	})
}

// A queue accepts what fits, accepts a large item while half empty, and returns limited batches.
func TestQueueLimits(t *testing.T) {
	q := newQueue(10 * kib)
	if v := q.push(item{size: 20 * kib}); v != queued {
		t.Errorf("push of a large item = %d, want queued", v)
	}
	if v := q.push(item{size: 1}); v != queueFull {
		t.Errorf("push above the limit = %d, want queueFull", v)
	}
	if got, _, _ := q.take(nil, 0); len(got) != 1 || q.bytes != 0 {
		t.Errorf("took %d items leaving %d bytes, want 1 and 0", len(got), q.bytes)
	}
	for _, step := range []struct {
		size int
		want pushResult
	}{{5 * kib, queued}, {20 * kib, queued}, {20 * kib, queueFull}, {1, queueFull}} {
		if v := q.push(item{size: step.size}); v != step.want {
			t.Errorf("push of %d bytes with %d queued: unexpected result %d", step.size, q.bytes, v)
		}
	}
	q = newQueue(10 * mib)
	for q.push(item{size: 300 * kib}) == queued {
	}
	for q.bytes > 0 {
		got, _, _ := q.take(nil, 0)
		if len(got) == 0 || len(got) > 3 {
			t.Fatalf("took %d items of 300 KiB, want 1 to 3", len(got))
		}
	}
	large := &pb.Message{Snapshot: &pb.Snapshot{Data: make([]byte, snapshotsWaiting/4)}}
	for i := range 6 {
		if v := q.pushSnapshot(1, large); (v == queued) != (i < snapshotsOpen) {
			t.Errorf("snapshot %d: %d", i, v)
		}
	}
	if _, left := q.close(); len(left) != snapshotsOpen {
		t.Errorf("%d snapshots were left", len(left))
	}
	if q.push(item{}) != queueClosed || q.pushSnapshot(1, large) != queueClosed {
		t.Error("a closed queue accepted a push")
	}
}
