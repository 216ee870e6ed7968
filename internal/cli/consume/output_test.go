package consume

import (
	"bytes"
	"errors"
	"io"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/clientconfig"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// The command waits for a slow reader however long it takes, but not for one that never starts.
func TestAwaitReader(t *testing.T) {
	for name, test := range map[string]struct {
		unreadAtFirst int64
		want          bool
		wait          time.Duration
	}{
		"slow reader":             {unreadAtFirst: 3, want: true, wait: time.Minute},
		"reader that never reads": {unreadAtFirst: 7, want: false, wait: firstReadMax},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			o := newOutput(io.Discard, func() (int64, bool) {
				if time.Since(start) < time.Minute {
					return test.unreadAtFirst, false
				}
				return 0, false
			}, time.Now)
			o.written.bytes.Store(7)
			if got, waited := o.awaitReader(t.Context()), time.Since(start).Truncate(time.Second); got != test.want || waited != test.wait {
				t.Errorf("%s: %t after %v, want %t after %v", name, got, waited, test.want, test.wait)
			}
		})
	}
}

// A reader that takes nothing delays printing, and so a rebalance, by pacingMax only.
func TestPacingEndsForAStalledReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pipe bytes.Buffer
		out := newOutput(&pipe, func() (int64, bool) { return int64(pipe.Len()), false }, time.Now)
		start := time.Now()
		for range pacedRecords {
			if err := out.print(t.Context(), []byte("record\n")); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(start); took != pacingMax {
			t.Errorf("printing took %v, want %v", took, pacingMax)
		}
	})
}

// resetSocket accepts one write. Its reader then closes without reading, which empties its queue.
type resetSocket struct{ unread, writes int64 }

func (s *resetSocket) Write(p []byte) (int, error) {
	if s.writes++; s.writes > 1 {
		s.unread = 0
		return 0, syscall.ECONNRESET
	}
	s.unread = int64(len(p))
	return len(p), nil
}

func TestDiscardedBytesDoNotCountAsTaken(t *testing.T) {
	var socket resetSocket
	out := newOutput(&socket, func() (int64, bool) { return socket.unread, socket.writes > 1 }, time.Now)
	out.paced = pacingMax
	for range 2 {
		_ = out.print(t.Context(), []byte("record\n"))
		_ = out.flush()
	}

	if taken, closed := out.taken(); taken != 0 || !closed {
		t.Errorf("taken() = %d, %v; want 0, true", taken, closed)
	}
}

// A second fsync can succeed although the first has lost bytes.
func TestNothingIsCommittedAfterAFailedSyncOfTheOutput(t *testing.T) {
	results := []error{syscall.EIO, nil}
	env := cmdutil.Env{Out: io.Discard, Err: io.Discard, Now: time.Now, OutSync: func() (err error) {
		err, results = results[0], results[1:]
		return err
	}}
	c := newConsumer(env, options{Consumer: clientconfig.Consumer{Group: "g"}}, env.Reporter())
	c.commits.start(topicPartition{Topic: "a"}, kgo.EpochOffset{Offset: 1})

	for range 2 {
		if err := c.commit(t.Context()); !errors.Is(err, syscall.EIO) {
			t.Errorf("commit() = %v, want %v", err, syscall.EIO)
		}
	}
}
