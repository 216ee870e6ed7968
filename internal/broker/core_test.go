package broker_test

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

type bubbleClock struct{}

func (bubbleClock) Now() time.Time { return time.Now() }

// Docker kills a container 10 s after SIGTERM. The pause stands for slow leadership transfers.
func TestUnreadResponseDoesNotOutlastDockersStopTimeout(t *testing.T) {
	for pause, want := range map[time.Duration]time.Duration{0: 5 * time.Second, 6 * time.Second: 9 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			core, err := broker.OpenCore(t.Context(), node.Env{
				FS: memfs.New(), Clock: bubbleClock{}, Random: rand.Reader, Boot: [16]byte{1},
				Logger: slog.New(slog.DiscardHandler), Fatal: func(err error) { t.Error(err) },
			}, broker.CoreConfig{Settings: map[string]string{"disk.reserve.bytes": "4096"}, Node: node.Config{Dir: "/data", Host: "localhost", Port: 9092}})
			if err != nil {
				t.Fatal(err)
			}
			ctx, stop := context.WithCancel(t.Context())
			l, served := memnet.NewListener(), make(chan error)
			go func() { served <- core.Serve(ctx, func() { time.Sleep(pause) }, l) }()
			client := rawclient.New(l.Dial(), rawclient.Options{})
			defer client.Close()
			if err := client.Send(&kmsg.MetadataRequest{Version: 4}); err != nil {
				t.Error(err)
			}
			synctest.Wait()

			start := time.Now()
			stop()
			if err := errors.Join(<-served, core.Close()); err != nil || time.Since(start) > want {
				t.Errorf("shutdown = %v after %v, want at most %v", err, time.Since(start), want)
			}
		})
	}
}

// Without a quorum there is no transferee and no pending request can succeed, so shutdown waits for
// neither the drain timeout nor the stop timeout.
func TestStopWithoutQuorumDoesNotWaitForTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startOnPipes(t, 3)
		c.Stop(2)
		c.Stop(3)
		client := rawclient.New(c.connect(1), rawclient.Options{})
		defer client.Close()
		if err := client.Send(&kmsg.CreateTopicsRequest{
			Version: 5, TimeoutMillis: 60_000,
			Topics: []kmsg.CreateTopicsRequestTopic{{Topic: "t", NumPartitions: 1, ReplicationFactor: 3}},
		}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()

		start := time.Now()
		var stopped sync.WaitGroup
		stopped.Go(func() { c.Stop(1) })
		if response, err := client.Receive(); err != nil {
			t.Error(err)
		} else if code := response.(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode; code != kerr.RequestTimedOut.Code {
			t.Errorf("pending request: code = %d, want REQUEST_TIMED_OUT", code)
		}
		stopped.Wait()
		if took := time.Since(start); took > 3*time.Second {
			t.Errorf("shutdown took %v, want at most 3s", took)
		}
	})
}
