//go:build integration

package compat_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/test/compat"
)

// The expiry checks run often, so that a misread timestamp deletes something during the test. All
// retention times are the defaults or come from the stored configs. Leaders stay where they are,
// because a transfer would raise a share group's delivery counts.
var clusterSettings = map[string]string{
	"auto.leader.rebalance.enable":             "false",
	"disk.reserve.bytes":                       "4096",
	"log.retention.check.interval.ms":          "100",
	"offsets.retention.check.interval.ms":      "100",
	"producer.id.expiration.check.interval.ms": "100",
}

// shiftedClock is the system clock plus a constant.
type shiftedClock time.Duration

func (c shiftedClock) Now() time.Time { return time.Now().Add(time.Duration(c)) }

// startCluster opens the data directories under dir in this process, as they are, and returns the
// Kafka addresses. The nodes stop when the test ends.
//
// Two parts of the environment are replaced. The clock starts a minute after the release was
// stopped, so no record, producer, offset or transaction has expired, whatever the date. And the
// founders' addresses stored in the directories are never bound or dialed: the dialer maps them to
// listeners on free ports.
func startCluster(ctx context.Context, t *testing.T, dir string, m *compat.Manifest, boot [16]byte) []string {
	t.Helper()
	peers := map[string]net.Listener{}
	for _, founder := range m.Founders {
		peers[founder] = listen(t)
	}
	env := node.Env{
		FS: vfs.OS(), Clock: shiftedClock(time.Until(m.StoppedAt) + time.Minute), Random: rand.Reader, Boot: boot,
		Fatal: func(err error) { t.Errorf("fatal broker error: %v", err) },
		Dial: func(ctx context.Context, founder string) (net.Conn, error) {
			if peers[founder] == nil {
				return nil, fmt.Errorf("%s is not a founder", founder)
			}
			return new(net.Dialer).DialContext(ctx, "tcp", peers[founder].Addr().String())
		},
	}
	addrs, errs := make([]string, m.Nodes), make([]error, m.Nodes)
	opening, abort := context.WithCancel(ctx)
	defer abort()
	serving, stop := context.WithCancel(context.WithoutCancel(ctx))
	var opened, running sync.WaitGroup
	for i := range m.Nodes {
		kafka, env := listen(t), env
		addrs[i] = kafka.Addr().String()
		env.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})).With("self", i+1)
		cfg := broker.CoreConfig{Settings: clusterSettings, Node: node.Config{
			Dir: filepath.Join(dir, compat.NodeDir(i)), Host: "127.0.0.1", Port: int32(kafka.Addr().(*net.TCPAddr).Port),
		}}
		if len(m.Founders) > 0 {
			cfg.Node.Founders, cfg.Node.PeerAddress, cfg.Node.PeerListener = m.Founders, m.Founders[i], peers[m.Founders[i]]
		}
		opened.Go(func() {
			core, err := broker.OpenCore(opening, env, cfg)
			if err != nil {
				errs[i] = fmt.Errorf("open node %d: %w", i+1, err)
				abort() // the others may be waiting for a majority
				return
			}
			running.Go(func() {
				if err := errors.Join(core.Server.Serve(serving, kafka), core.Close()); err != nil {
					t.Errorf("stop node %d: %v", i+1, err)
				}
			})
		})
	}
	opened.Wait()
	t.Cleanup(func() {
		stop()
		running.Wait()
	})
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	return addrs
}

func listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}
