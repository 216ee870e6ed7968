package raftlog

import (
	"bytes"
	"errors"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// A process shortens a segment and its sync fails. The next one finds the file short, and what was
// cut off must not return in a power loss.
func TestShortenedSegmentStaysShortAfterFailedSync(t *testing.T) {
	cfg, segment := WALConfig{Bytes: 1 << 20, LargeFlushBytes: 2000}, seglog.SegmentPath(groupDir(1), 2)
	for name, c := range map[string]struct {
		shorten func(*testing.T, *walNode) error
		appends int
	}{
		"truncation": {func(_ *testing.T, n *walNode) error {
			n.groups[0].submit(2, 10)
			n.settle()
			return n.fatal
		}, 0},
		"torn tail": {func(t *testing.T, n *walNode) error {
			end := n.groups[0].log.Segments().End()
			must(t, n.stop())
			f, err := n.mem.Open(segment)
			must(t, err)
			must(t, errors.Join(f.WriteVAt([][]byte{bytes.Repeat([]byte{7}, 5000)}, int64(end.Position)), f.SyncData(), f.Close()))
			return n.start(0, cfg)
		}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			n := startedWALNode(t, 1, cfg.Bytes)
			g, cut := n.groups[0], false
			n.addToAll(9000)
			n.inject = func(op errfs.Op) error {
				if strings.HasSuffix(op.Path, ".log") {
					if cut = cut || op.Kind == errfs.OpTruncate; cut && op.Kind == errfs.OpSyncData {
						n.mem.FailSync(syscall.EIO)
					}
				}
				return nil
			}
			if err := c.shorten(t, n); !errors.Is(err, syscall.EIO) {
				t.Fatalf("error = %v, want the failed sync", err)
			}
			n.mem, n.inject = n.mem.KillClone(), healthy
			n.groups = append(n.groups, &walGroup{node: n, id: 2, groupModel: groupModel{replica: logReplica, changing: true}})
			must(t, n.start(0, cfg))
			n.groups[1].add(10) // so that the WAL is ready for the first append
			n.settle()
			for range c.appends {
				n.addToAll(10)
			}
			disk := n.mem.CrashClone(0, nil)
			state, _, err := openReplayed(disk, boot2)
			must(t, err)
			log, report, err := OpenGroup(g.config(disk, state, false))
			must(t, err)
			if got, want := log.Segments().End(), g.log.Segments().End(); got != want || report.TruncatedBytes > 0 {
				t.Fatalf("log ends at %+v before a tail of %d bytes, want %+v and none", got, report.TruncatedBytes, want)
			}
		})
	}
}
