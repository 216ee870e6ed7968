//go:build integration

package offline_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// In these tests the disk cannot read one page of a partition with one replica.

// A pagedNode has a record at each offset below pagedEnd. If it is compacted, that is below
// pagedClean. After a crash, the records from pagedSynced on are in the WAL.
const pagedClean, pagedSynced, pagedEnd = 70, 290, 340

// pagedNode is a stopped single node whose topic "payments" has files of several pages.
type pagedNode struct {
	disk  *memfs.FS
	boot  byte
	topic *metadata.Topic
	keyed bool
}

func (s pagedNode) on(disk *memfs.FS, boot byte) pagedNode {
	s.disk = disk
	s.boot = boot
	return s
}

func (s pagedNode) clone() pagedNode { return s.on(s.disk.KillClone(), s.boot) }

// open starts the node on fs, which wraps its disk.
func (s pagedNode) open(t *testing.T, fs vfs.FS) *nodetest.Node {
	t.Helper()
	cfg := nodetest.Config
	nodetest.WithSmallWAL(&cfg)
	cfg.Settings.SegmentEntries = 140 // an index page has 128
	cfg.Settings.CleanerBackoff = time.Second

	n, err := nodetest.TryOpen(t.Context(), nodetest.Env(t, fs, s.boot), cfg)
	nodetest.MustSucceed(t, err)
	synctest.Wait()
	return n
}

// stopPagedNodes returns a node after each way of stopping. A keyed topic is compacted too.
func stopPagedNodes(t *testing.T, keyed bool) map[string]pagedNode {
	stopped := map[string]pagedNode{}
	synctest.Test(t, func(t *testing.T) {
		s := pagedNode{disk: memfs.New(), boot: 1, keyed: keyed}
		n := s.open(t, s.disk)
		spec := node.NewTopic{Name: "payments", Partitions: 1, Replication: -1}
		if keyed {
			spec.Settings = nodetest.CompactedSoon()
			spec.Settings["dedup.by"] = "header"
		}
		var err error
		s.topic, err = n.CreateTopic(t.Context(), spec, false)
		nodetest.MustSucceed(t, err)

		p, _ := n.Partition(s.topic.ID, 0)
		for offset := range batch.Offset(pagedEnd) {
			if offset == pagedClean && keyed {
				nodetest.Eventually(t, "compaction", func() bool { return p.Cleaning().CleanPoint == pagedClean })
				lags := metadata.Settings{"min.compaction.lag.ms": "86400000", "max.compaction.lag.ms": "86400000"}
				nodetest.MustSucceed(t, n.AlterTopic(t.Context(), s.topic, metadata.Change{Set: lags}))
			}
			if offset == pagedSynced {
				nodetest.Advance(2 * time.Minute)
			}
			synctest.Wait()
			nodetest.MustSucceed(t, s.send(t, n, offset).Err)
		}
		synctest.Wait()

		stopped["kill"] = s.on(s.disk.KillClone(), 1)
		stopped["power loss"] = s.on(s.disk.CrashClone(0, nil), 2)
		stopped["power loss after writeback"] = s.on(s.disk.CrashClone(100, nil), 2)
		nodetest.Close(t, n)
		stopped["clean stop"] = s
	})
	return stopped
}

// pagedValue returns the value at an offset. Some cover a whole page with zeros, so that their
// batches stay valid if zeros are put in the place of that page.
func pagedValue(offset batch.Offset) []byte {
	padding := 60
	if offset%80 == 5 || offset == pagedEnd-1 {
		padding = 2 * vfs.PageBytes
	}
	return append(fmt.Appendf(nil, "<%d>", offset), make([]byte, padding)...)
}

func (s pagedNode) send(t *testing.T, n *nodetest.Node, offset batch.Offset) partition.Ack {
	r := kmsg.Record{Key: fmt.Append(nil, offset), Value: pagedValue(offset)}
	if s.keyed {
		r.Headers = []kmsg.Header{{Key: "idempotency-key", Value: r.Key}}
	}
	body := r.AppendTo(nil)[1:] // without the length 0
	b := append(binary.AppendVarint(make([]byte, batch.HeaderSize), int64(len(body))), body...)
	h := batch.PutHeader(b, 1, time.Now().UnixMilli())

	d := make(nodetest.Acks, 1)
	nodetest.Submit(t, n, s.topic, &partition.Submission{Batch: b, Header: h, Done: d, Acks: -1})
	return <-d
}

func (s pagedNode) isWritable(n *nodetest.Node) bool {
	p, ok := n.Partition(s.topic.ID, 0)
	return ok && p.Status().Ready && p.Status().Offline == nil && !p.Status().ReadOnly
}

// unserved returns the offsets at which a read fails or waits, apart from those in skipped. No read may
// make a consumer skip its record.
func (s pagedNode) unserved(t *testing.T, n *nodetest.Node, skipped ...offlinelog.OffsetRange) (failed []batch.Offset) {
	t.Helper()
	p, _ := n.Partition(s.topic.ID, 0)
	for offset := range batch.Offset(pagedEnd) {
		if within(skipped, offset) {
			continue
		}
		switch b, err := p.Read(nil, offset, 1, true); {
		case len(b) == 0 && !errors.Is(err, partition.ErrOutOfRange):
			failed = append(failed, offset)
		case !bytes.Contains(b, pagedValue(offset)):
			t.Errorf("a read at offset %d returns %d bytes without its record, %v", offset, len(b), err)
		}
	}
	return failed
}

func (s pagedNode) inspect(t *testing.T, fs vfs.FS) offline.GroupInspection {
	t.Helper()
	found, err := offline.Inspect(nodetest.OfflineEnv(fs, s.boot), nodetest.Config.Dir)
	if err != nil || len(found.Problems) > 0 {
		t.Fatalf("Inspect = %+v, %v", found, err)
	}
	return found.Groups[1]
}

func (s pagedNode) acceptLoss(fs vfs.FS) (offlinelog.Loss, error) {
	env := nodetest.OfflineEnv(fs, s.boot)
	plan, err := offline.DiscardCorrupt(env, nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed)
	return plan.Partition.Loss, err
}

// wantRecovered checks that the partition is sound and writable, and lacks only the records of loss.
func (s pagedNode) wantRecovered(t *testing.T, fs vfs.FS, loss offlinelog.Loss) {
	t.Helper()
	if g := s.inspect(t, fs); !g.Opens || g.Salvageable || len(g.Findings) > 0 {
		t.Fatalf("inspection = %+v, want a sound partition", g)
	}

	n := s.open(t, fs)
	defer nodetest.Close(t, n)
	nodetest.Eventually(t, "a writable partition", func() bool { return s.isWritable(n) })
	if loss.Truncates { // the plan counts only the records that it can prove
		loss.Tail.Next = pagedEnd
	}
	if failed := s.unserved(t, n, append(loss.Gaps, loss.Head, loss.Tail)...); len(failed) > 0 {
		t.Fatalf("reads fail at the offsets %v after the loss %+v", failed, loss)
	}
	nodetest.MustSucceed(t, s.send(t, n, pagedEnd).Err)
}

// pageAt is a page of a file.
type pageAt struct {
	path     string
	position int64
}

func (p pageAt) String() string { return fmt.Sprint(filepath.Base(p.path), " ", p.position) }

func (p pageAt) holdsRecords() bool {
	return slices.Contains([]string{".log", ".prefix"}, filepath.Ext(p.path))
}

func pagesOf(t *testing.T, fs vfs.FS, paths ...string) (pages []pageAt) {
	for _, path := range paths {
		file, err := fs.Open(path)
		nodetest.MustSucceed(t, err)
		size, err := file.Size()
		nodetest.MustSucceed(t, err)
		nodetest.MustSucceed(t, file.Close())

		for position := int64(0); position < size; position += vfs.PageBytes {
			pages = append(pages, pageAt{path, position})
		}
	}
	return pages
}

// forEachBadPage runs test with each page of the partition, after each way of stopping. After a
// crash it takes only the last segment and its index, since the other files are the same.
func forEachBadPage(t *testing.T, test func(t *testing.T, s pagedNode, at pageAt, page *errfs.BadPage)) {
	t.Parallel()
	for _, keyed := range []bool{false, true} {
		for ending, stopped := range stopPagedNodes(t, keyed) {
			paths := nodetest.FilesOf(t, stopped.disk, 1, "")
			if ending != "clean stop" {
				logs := nodetest.FilesOf(t, stopped.disk, 1, ".log")
				last := logs[len(logs)-1]
				paths = []string{last, strings.TrimSuffix(last, ".log") + ".idx"}
			}

			for i, at := range pagesOf(t, stopped.disk, paths...) {
				t.Run(fmt.Sprint("keyed=", keyed, " ", ending, " ", at), func(t *testing.T) {
					errno := errfs.MediumErrnos[i%len(errfs.MediumErrnos)]
					nodetest.InBubble(t, func(t *testing.T) {
						test(t, stopped.clone(), at, errfs.NewBadPage(at.path, at.position, errno))
					})
				})
			}
		}
	}
}

// recoverFromBadPage does what check-data advises, and checks the result.
func (s pagedNode) recoverFromBadPage(t *testing.T, at pageAt, page *errfs.BadPage) (loss offlinelog.Loss) {
	t.Helper()
	fs := page.Wrap(s.disk)
	if g := s.inspect(t, fs); !g.Opens || len(g.Findings) > 0 {
		var err error
		if loss, err = s.acceptLoss(fs); err != nil || !reflect.DeepEqual(loss, g.Loss) {
			t.Fatalf("accept-loss = %+v, %v after the inspection %+v", loss, err, g)
		}
	}

	s.wantRecovered(t, fs, loss)
	if lost := loss.Records() > 0 || loss.Truncates || len(loss.Gaps) > 0; lost && at.holdsRecords() && len(page.Names()) == 0 {
		t.Error("the unreadable page was deleted, although it has the only copy of lost records")
	}
	return loss
}

// accept-loss makes the partition writable, and costs no more than if the page had other bytes.
func TestAcceptLossWithEachUnreadablePage(t *testing.T) {
	forEachBadPage(t, func(t *testing.T, s pagedNode, at pageAt, page *errfs.BadPage) {
		twin := s.clone()
		nodetest.Close(t, twin.open(t, twin.disk)) // replays the WAL
		nodetest.RewriteFile(t, twin.disk, at.path, func(b []byte) []byte {
			for i := at.position; i < min(at.position+vfs.PageBytes, int64(len(b))); i++ {
				b[i] ^= 0xff
			}
			return b
		})
		want := twin.inspect(t, twin.disk).Loss

		loss := s.recoverFromBadPage(t, at, page)
		kept, wantKept := loss.Kept(), want.Kept() // Records misses those that the plan cannot prove
		if loss.Records() > want.Records() || loss.Truncates && kept.Len() < wantKept.Len() || !slices.Equal(loss.Gaps, want.Gaps) {
			t.Errorf("the loss is %+v, but with corrupt bytes it is %+v", loss, want)
		}
	})
}

// The node starts, opens the partition if check-data says so, and skips no record silently. It
// destroys nothing that a later read could return, and accept-loss works on what it leaves.
func TestNodeWithEachUnreadablePage(t *testing.T) {
	forEachBadPage(t, func(t *testing.T, s pagedNode, at pageAt, page *errfs.BadPage) {
		g := s.inspect(t, page.Wrap(s.disk))
		n := s.open(t, page.Wrap(s.disk))
		if writable := s.isWritable(n); writable != g.Opens && filepath.Ext(at.path) != ".keys" {
			t.Errorf("the partition is writable: %t, after the inspection %+v", writable, g)
		}

		// A page touches at most 31 batches. Those after it are found by the index, which lacks the
		// batches of the WAL.
		failed := s.unserved(t, n)
		indexed, _ := slices.BinarySearch(failed, pagedSynced)
		if len(failed) > 0 && len(g.Findings) == 0 || indexed > 31 && filepath.Ext(at.path) == ".log" {
			t.Errorf("reads fail at the offsets %v, after the inspection %+v", failed, g)
		}
		nodetest.Advance(5 * time.Second)
		nodetest.Close(t, n)

		healed := s.clone()
		healed.wantRecovered(t, healed.disk, offlinelog.Loss{})
		s.recoverFromBadPage(t, at, page)
	})
}

// A page goes bad in a file that the node has open. Only the records in that page cannot be read.
func TestPageBecomesUnreadableWhileNodeRuns(t *testing.T) {
	t.Parallel()
	stopped := stopPagedNodes(t, false)["clean stop"]
	indexes, logs := nodetest.FilesOf(t, stopped.disk, 1, ".idx"), nodetest.FilesOf(t, stopped.disk, 1, ".log")
	for _, at := range pagesOf(t, stopped.disk, indexes[0], logs[0]) {
		t.Run(at.String(), func(t *testing.T) {
			nodetest.InBubble(t, func(t *testing.T) {
				s := stopped.clone()
				page := errfs.NewBadPage(at.path, at.position, syscall.EILSEQ)
				page.SetReadable(true)
				n := s.open(t, page.Wrap(s.disk))
				defer nodetest.Close(t, n)

				page.SetReadable(false)
				if failed := s.unserved(t, n); len(failed) > 31 || len(failed) > 0 != at.holdsRecords() {
					t.Errorf("reads fail at the offsets %v", failed)
				}
				nodetest.MustSucceed(t, s.send(t, n, pagedEnd).Err)
			})
		})
	}
}

// A replay overwrites corrupt bytes for which the WAL has the records, and so it does with a page.
func TestWALReplayReplacesUnreadablePage(t *testing.T) {
	t.Parallel()
	stopped := stopPagedNodes(t, false)["kill"]
	logs := nodetest.FilesOf(t, stopped.disk, 1, ".log")
	last := logs[len(logs)-1]
	first := int64(bytes.Index(nodetest.Content(t, stopped.disk, last), pagedValue(pagedSynced+1)))

	for _, at := range pagesOf(t, stopped.disk, last)[first/vfs.PageBytes+1:] {
		synctest.Test(t, func(t *testing.T) {
			s := stopped.clone()
			s.wantRecovered(t, errfs.NewBadPage(at.path, at.position, syscall.EIO).Wrap(s.disk), offlinelog.Loss{})
		})
	}
}

// The process or the machine stops before an operation of accept-loss, which must replace the last
// segment. The repeated command names the same loss, and the page is never deleted.
func TestInterruptedAcceptLossKeepsUnreadablePage(t *testing.T) {
	t.Parallel()
	s := stopPagedNodes(t, false)["clean stop"]
	s.disk = s.disk.CrashClone(100, nil) // makes the index durable
	logs := nodetest.FilesOf(t, s.disk, 1, ".log")
	at := pageAt{logs[len(logs)-1], vfs.PageBytes}
	content := nodetest.Content(t, s.disk, at.path)

	var crashed []pagedNode
	rng := rand.New(rand.NewPCG(1, 1))
	page := errfs.NewBadPage(at.path, at.position, syscall.EIO)
	want, err := s.acceptLoss(errfs.Wrap(page.Wrap(s.disk), nodetest.OnOp(func(op errfs.Op) {
		if !slices.Contains([]errfs.Kind{errfs.OpRead, errfs.OpList, errfs.OpSize, errfs.OpOpen, errfs.OpClose}, op.Kind) {
			crashed = append(crashed, s.on(s.disk.KillClone(), s.boot), s.on(s.disk.CrashClone(50, rng), s.boot+1))
		}
	})))
	nodetest.MustSucceed(t, err)

	// original returns the names of the segment as it was, which alone has the bad page.
	original := func(disk vfs.FS) []string {
		return slices.DeleteFunc(nodetest.FilesOf(t, disk, 1, ""), func(name string) bool {
			return !strings.HasPrefix(name, strings.TrimSuffix(at.path, ".log")) || strings.HasSuffix(name, vfs.TemporarySuffix) ||
				!bytes.Equal(nodetest.Content(t, disk, name), content)
		})
	}
	for i, c := range crashed {
		synctest.Test(t, func(t *testing.T) {
			var fs vfs.FS = c.disk
			for _, name := range original(c.disk) {
				fs = errfs.NewBadPage(name, at.position, syscall.EIO).Wrap(fs)
			}

			loss, err := c.acceptLoss(fs)
			finished := err != nil && strings.Contains(err.Error(), "not corrupt") && i >= len(crashed)-6
			if !finished && (err != nil || loss.Head != want.Head || loss.Tail != want.Tail) {
				t.Fatalf("crash %d of %d: the loss is %+v, %v, want %+v", i, len(crashed), loss, err, want)
			}
			c.wantRecovered(t, fs, want)
			if len(original(c.disk)) == 0 {
				t.Fatalf("crash %d of %d: the segment with the unreadable page is gone", i, len(crashed))
			}
		})
	}
}

// A replay has kept the newest records in a file of their own, because the segment was away. They
// cannot be written back, and so the file may be their only copy.
func TestAcceptLossSetsUnreplayedRecordsAside(t *testing.T) {
	t.Parallel()
	stopped := stopPagedNodes(t, false)["power loss"]
	logs := nodetest.FilesOf(t, stopped.disk, 1, ".log")
	last := logs[len(logs)-1]
	kept := filepath.Join(nodetest.Config.Dir, "unreplayed-0000000000000001")
	synctest.Test(t, func(t *testing.T) {
		nodetest.MustSucceed(t, stopped.disk.Rename(last, "away"))
		nodetest.Close(t, stopped.open(t, stopped.disk))
		nodetest.MustSucceed(t, stopped.disk.Rename("away", last))
	})

	faults := map[string]func(t *testing.T, disk vfs.FS) vfs.FS{
		"flipped bit": func(t *testing.T, disk vfs.FS) vfs.FS {
			nodetest.RewriteFile(t, disk, kept, func(b []byte) []byte { b[100] ^= 1; return b })
			return disk
		},
		"missing segment": func(t *testing.T, disk vfs.FS) vfs.FS {
			nodetest.MustSucceed(t, disk.Remove(last))
			return disk
		},
	}
	segmentPages := pagesOf(t, stopped.disk, last)
	for _, at := range append(pagesOf(t, stopped.disk, kept), segmentPages[len(segmentPages)-1]) {
		faults[at.String()] = func(_ *testing.T, disk vfs.FS) vfs.FS {
			return errfs.NewBadPage(at.path, at.position, syscall.EIO).Wrap(disk)
		}
	}

	for name, inject := range faults {
		t.Run(name, func(t *testing.T) {
			nodetest.InBubble(t, func(t *testing.T) {
				s := stopped.clone()
				fs := inject(t, s.disk)
				content := nodetest.Content(t, s.disk, kept)
				loss, err := s.acceptLoss(fs)
				if err != nil || !loss.Truncates {
					t.Fatalf("accept-loss = %+v, %v, want a lost end", loss, err)
				}

				s.wantRecovered(t, fs, loss)
				if !bytes.Equal(nodetest.Content(t, s.disk, kept+".bad"), content) {
					t.Error("the quarantine file differs from the kept records")
				}

				// Deleting the topic erases these records too.
				n := s.open(t, fs)
				nodetest.MustSucceed(t, n.DeleteTopic(t.Context(), s.topic))
				nodetest.Advance(time.Minute)
				nodetest.Close(t, n)
				nodetest.Close(t, s.open(t, fs))
				if names, _ := s.disk.List(nodetest.Config.Dir); slices.Contains(names, filepath.Base(kept)+".bad") {
					t.Errorf("the data directory has %v after the deletion of the topic", names)
				}
			})
		})
	}
}

// A repair of the file system may bring back all records of a file that cannot be opened.
func TestAcceptLossRefusesBadInodeWithRecords(t *testing.T) {
	t.Parallel()
	s := stopPagedNodes(t, true)["clean stop"]
	for _, path := range slices.Concat(nodetest.FilesOf(t, s.disk, 1, ".prefix"), nodetest.FilesOf(t, s.disk, 1, ".log")) {
		for _, errno := range errfs.MediumErrnos {
			fs := errfs.NewBadInode(path, errno).Wrap(s.disk.KillClone())
			if g := s.inspect(t, fs); g.Salvageable || !strings.Contains(g.Advice, "fsck") {
				t.Fatalf("%s, %v: inspection = %+v, want the advice to repair the file system", path, errno, g)
			}
		}
	}
}

// The frames after an unreadable page of the WAL are replayed, and the file with the page is kept.
func TestDiscardWALWithUnreadablePage(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.CrashWithWAL(t)
		position := bytes.Index(nodetest.Content(t, c.FS, nodetest.FirstWALFile), []byte("gap 3"))
		page := errfs.NewBadPage(nodetest.FirstWALFile, int64(position), syscall.ENODATA)
		_, err := offline.DiscardWAL(nodetest.OfflineEnv(page.Wrap(c.FS), 2), nodetest.Config.Dir, nodetest.ConfirmedWAL)
		nodetest.MustSucceed(t, err)

		n := nodetest.Open(t, page.Wrap(c.FS), 2)
		if _, offsets := nodetest.ReadAll(t, n, c.Topics["whole"]); len(offsets) != 6 {
			t.Errorf("a partition without a record in the page serves %v, want 6 records", offsets)
		}
		nodetest.Close(t, n)
		if want := []string{nodetest.FirstWALFile + ".bad"}; !slices.Equal(page.Names(), want) {
			t.Errorf("the page is in %v, want %v", page.Names(), want)
		}
	})
}
