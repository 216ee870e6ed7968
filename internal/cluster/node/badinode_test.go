package node_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// In these tests the disk fails on the files of Raft group 1, the only partition of the topic
// "payments". It has idempotency keys, so that it has every kind of file but a compacted prefix.

// paymentKeys is the number of acknowledged records, each with its own key.
const paymentKeys = 20

var (
	paymentsDir = filepath.Join(nodetest.Config.Dir, datadir.RelativeGroupDir(1))
	// diskErrnos mean that a file is corrupt, and resourceErrnos do not.
	diskErrnos     = errfs.MediumErrnos
	resourceErrnos = []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.ENFILE}
)

// errnosFor returns the errors with which to fail the nth call: each in turn, or all with
// -node.stride=1.
func errnosFor(n int, errnos []syscall.Errno) []syscall.Errno {
	if *nodetest.Stride == 1 {
		return errnos
	}
	return errnos[n%len(errnos):][:1]
}

// isPaymentsFile reports whether a path is the partition's directory or a file in it.
func isPaymentsFile(path string) bool {
	return path == paymentsDir || filepath.Dir(path) == paymentsDir
}

// onPayments applies an injector to the calls on the partition's files.
type onPayments struct{ errfs.Injector }

func (o onPayments) Inject(op errfs.Op) error {
	if !isPaymentsFile(op.Path) {
		return nil
	}
	return o.Injector.Inject(op)
}

// callLog records the calls on the partition's files.
type callLog struct {
	mu    sync.Mutex
	calls []errfs.Op
}

func (l *callLog) wrap(fs vfs.FS) vfs.FS {
	return errfs.Wrap(fs, onPayments{nodetest.OnOp(func(op errfs.Op) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.calls = append(l.calls, errfs.Op{Kind: op.Kind, Path: op.Path})
	})})
}

func (l *callLog) all() []errfs.Op {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.calls)
}

// distinct returns each combination of a kind of call and a file once. It adds all calls on each
// file, with the kind "".
func distinct(calls []errfs.Op) (list []errfs.Op) {
	for _, op := range calls {
		for _, op := range []errfs.Op{op, {Path: op.Path}} {
			if !slices.Contains(list, op) {
				list = append(list, op)
			}
		}
	}
	return list
}

// badInodeFor returns an inode that fails an element of distinct.
func badInodeFor(op errfs.Op, errno syscall.Errno) *errfs.BadInode {
	if op.Kind == "" {
		return errfs.NewBadInode(op.Path, errno)
	}
	return errfs.NewBadInode(op.Path, errno, op.Kind)
}

func describeCall(op errfs.Op, errno syscall.Errno) string {
	return fmt.Sprintf("%s %s errno %d", filepath.Base(op.Path), op.Kind, errno)
}

func badInodeConfig(cfg *node.Config) {
	nodetest.ShortSegments(cfg)
	nodetest.WithSmallWAL(cfg)
}

// stoppedNode is a single node with the topics "payments" and "other".
type stoppedNode struct {
	disk            *memfs.FS
	boot            byte
	payments, other *metadata.Topic
}

// stopNodes returns a node after each way of stopping. After a crash, the newest records of both
// topics are in the WAL.
func stopNodes(t *testing.T) map[string]stoppedNode {
	stopped := map[string]stoppedNode{}
	synctest.Test(t, func(t *testing.T) {
		mem := memfs.New()
		s := stoppedNode{boot: 1}
		n := s.mustOpen(t, mem, &logtest.Buffer{})
		for _, topic := range []struct {
			name string
			into **metadata.Topic
		}{{"payments", &s.payments}, {"other", &s.other}} {
			spec := node.NewTopic{Name: topic.name, Partitions: 1, Replication: -1, Settings: nodetest.DedupByHeader()}
			created, err := n.CreateTopic(t.Context(), spec, false)
			nodetest.MustSucceed(t, err)
			*topic.into = created

			// sendPayments waits before each record, so the records cannot outrun the creation of the WAL.
			before := n.Stats().WAL.Records
			sent := sendPayments(t, n, created, 0, paymentKeys, func() bool { return false })
			if logged := n.Stats().WAL.Records - before; sent != paymentKeys || logged < paymentKeys/2 {
				t.Fatalf("%s has stored %d records, %d of them through the WAL", topic.name, sent, logged)
			}
		}
		synctest.Wait()

		stopped["kill"] = s.on(mem.KillClone(), 1)
		stopped["power loss"] = s.on(mem.CrashClone(0, nil), 2)
		nodetest.Close(t, n)
		stopped["clean stop"] = s.on(mem, 1)
	})
	return stopped
}

func (s stoppedNode) on(disk *memfs.FS, boot byte) stoppedNode {
	s.disk = disk
	s.boot = boot
	return s
}

func (s stoppedNode) clone() stoppedNode { return s.on(s.disk.KillClone(), s.boot) }

func (s stoppedNode) afterPowerLoss() stoppedNode { return s.on(s.disk.CrashClone(0, nil), s.boot+1) }

// open starts the node on fs, which wraps its disk. A fatal error fails the test unless fatal is set.
func (s stoppedNode) open(t *testing.T, fs vfs.FS, logs *logtest.Buffer, fatal func(error)) (*nodetest.Node, error) {
	cfg := nodetest.Config
	badInodeConfig(&cfg)
	env := nodetest.Env(t, fs, s.boot)
	env.Logger = logs.Logger()
	if fatal != nil {
		env.Fatal = fatal
	}
	return nodetest.TryOpen(t.Context(), env, cfg)
}

func (s stoppedNode) mustOpen(t *testing.T, fs vfs.FS, logs *logtest.Buffer) *nodetest.Node {
	t.Helper()
	n, err := s.open(t, fs, logs, nil)
	nodetest.MustSucceed(t, err)
	return n
}

// callsOfStart returns the calls that a start makes on the partition's files.
func (s stoppedNode) callsOfStart(t *testing.T) (calls []errfs.Op) {
	synctest.Test(t, func(t *testing.T) {
		var log callLog
		n := s.mustOpen(t, log.wrap(s.disk.KillClone()), &logtest.Buffer{})
		calls = log.all()
		nodetest.Close(t, n)
	})
	if len(calls) < 20 {
		t.Fatalf("a start makes only the calls %v", calls)
	}
	return calls
}

func isServing(n *nodetest.Node, topic *metadata.Topic) bool {
	p, ok := n.Partition(topic.ID, 0)
	return ok && p.Status().Ready && p.Status().Offline == nil && !p.Status().ReadOnly
}

// wantPayments checks that the partition has each of some acknowledged records once, and its key.
func wantPayments(t *testing.T, n *nodetest.Node, topic *metadata.Topic, count int) {
	t.Helper()
	nodetest.Eventually(t, "the partition to serve", func() bool { return isServing(n, topic) })
	nodetest.WantStored(t, n, topic, count, nil)

	records, offsets := nodetest.ReadAll(t, n, topic)
	for number := range count {
		if got := strings.Count(string(records), fmt.Sprintf("<%d>", number)); got != 1 || offsets[number] != batch.Offset(number) {
			t.Fatalf("record %d is stored %d times; the offsets are %v", number, got, offsets)
		}
	}
}

// wantNothingLost starts the node on an intact disk, and checks the partition.
func (s stoppedNode) wantNothingLost(t *testing.T, count int) {
	t.Helper()
	n := s.mustOpen(t, s.disk, &logtest.Buffer{})
	defer nodetest.Close(t, n)
	wantPayments(t, n, s.payments, count)

	names, err := s.disk.List(nodetest.Config.Dir)
	if err != nil || slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, "unreplayed-") }) {
		t.Errorf("the data directory has %v, %v, want no kept records", names, err)
	}
}

// wantNoSilentGap checks that a consumer gets each acknowledged record or an error.
func wantNoSilentGap(t *testing.T, n *nodetest.Node, topic *metadata.Topic) {
	t.Helper()
	p, _ := n.Partition(topic.ID, 0)
	for offset := range batch.Offset(paymentKeys) {
		read, err := p.Read(nil, offset, 1, true)
		waits := err == nil && len(read) == 0 && p.Status().NextOffset > paymentKeys
		if errors.Is(err, partition.ErrOutOfRange) || err == nil && !waits && !strings.Contains(string(read), fmt.Sprintf("<%d>", offset)) {
			t.Fatalf("read at offset %d = %q, %v", offset, read, err)
		}
	}
}

// A call of a start fails once. The other partition serves at once, and this one without an operator.
// A power loss right after the start loses nothing, although a failed fsync leaves readable data.
func TestStartSurvivesEachFailedCallOnAPartition(t *testing.T) {
	t.Parallel()
	for ending, stopped := range stopNodes(t) {
		calls := stopped.callsOfStart(t)
		for i := 0; i < len(calls); i += testsize.Pick(7, nodetest.CrashStride) {
			for _, errno := range errnosFor(i, diskErrnos) {
				t.Run(fmt.Sprint(ending, " ", i, " ", describeCall(calls[i], errno)), func(t *testing.T) {
					nodetest.InBubble(t, func(t *testing.T) {
						s := stopped.clone()
						n := s.mustOpen(t, errfs.Wrap(s.disk, onPayments{errfs.OnIndex(i, errfs.Fail(errno))}), &logtest.Buffer{})
						defer nodetest.Close(t, n)
						synctest.Wait()
						s.afterPowerLoss().wantNothingLost(t, paymentKeys)

						nodetest.WantStored(t, n, s.other, paymentKeys+1, []int{paymentKeys})
						for waited := 0; !isServing(n, s.payments) && waited < 120; waited++ {
							nodetest.Advance(time.Second)
						}
						wantPayments(t, n, s.payments, paymentKeys)
					})
				})
			}
		}
	}
}

// A file stays bad over two starts with a checkpoint and a power loss each. Nothing is lost once the
// file system is repaired. A bad index does not even keep its partition out of service.
func TestStartSurvivesEachBadInodeOfAPartition(t *testing.T) {
	t.Parallel()
	for ending, stopped := range stopNodes(t) {
		calls := distinct(stopped.callsOfStart(t))
		for i := 0; i < len(calls); i += testsize.Pick(7, nodetest.CrashStride) {
			for _, errno := range errnosFor(i, diskErrnos) {
				t.Run(ending+" "+describeCall(calls[i], errno), func(t *testing.T) {
					nodetest.InBubble(t, func(t *testing.T) { testBadInode(t, stopped.clone(), calls[i], errno) })
				})
			}
		}
	}
}

func testBadInode(t *testing.T, s stoppedNode, op errfs.Op, errno syscall.Errno) {
	inode := badInodeFor(op, errno)
	for round := range 2 {
		var logs logtest.Buffer
		n := s.mustOpen(t, inode.Wrap(s.disk), &logs)
		nodetest.Advance(5 * time.Second)
		nodetest.WantStored(t, n, s.other, paymentKeys+round+1, []int{paymentKeys + round})
		if strings.HasSuffix(op.Path, ".idx") && !isServing(n, s.payments) {
			t.Errorf("a bad index keeps the partition out of service:\n%s", &logs)
		}
		if !isServing(n, s.payments) && logs.Count(filepath.Base(op.Path)) == 0 {
			t.Errorf("the log does not name the bad file:\n%s", &logs)
		}

		// Appends bypass the WAL until its first file has been created in the background, which may
		// be after all of those above. So the other topic gets records until there is a checkpoint.
		for sent := 0; round == 0 && n.Stats().WAL.Checkpoints == 0; sent++ {
			if sent == 20 {
				t.Fatal("the WAL had no checkpoint")
			}
			nodetest.MustSucceed(t, nodetest.SendNumbered(t, n, s.other, -1).Err)
			nodetest.Advance(time.Minute)
		}
		wantNoSilentGap(t, n, s.payments)
		s = s.afterPowerLoss()
		_ = n.Close() // it may fail on the bad file
	}

	if inode.Hits() == 0 {
		t.Fatal("no call has failed")
	}
	s.wantNothingLost(t, paymentKeys)
}

// A lack of space or descriptors may delay or fail a start, but nothing takes it for corruption.
func TestLackOfResourcesAtStartIsNoCorruption(t *testing.T) {
	t.Parallel()
	stopped := stopNodes(t)["power loss"]
	calls := stopped.callsOfStart(t)
	for i := 0; i < len(calls); i += testsize.Pick(7, nodetest.CrashStride) {
		for _, errno := range errnosFor(i, resourceErrnos) {
			t.Run(fmt.Sprint(i, " ", describeCall(calls[i], errno)), func(t *testing.T) {
				nodetest.InBubble(t, func(t *testing.T) {
					s := stopped.clone()
					var logs logtest.Buffer
					fs := errfs.Wrap(s.disk, onPayments{errfs.OnIndex(i, errfs.Fail(errno))})
					n, err := s.open(t, fs, &logs, func(error) {})
					if err == nil {
						synctest.Wait()
						_ = n.Close() // it fails after a fatal error
					}

					if errors.Is(err, datadir.ErrCorrupt) || logs.Count("corrupt") > 0 {
						t.Errorf("Open = %v, with the log:\n%s", err, &logs)
					}
					s.afterPowerLoss().wantNothingLost(t, paymentKeys)
				})
			})
		}
	}
}

// check-data examines the other partitions, and names the file that keeps this one from opening.
// accept-loss gives up no record that a repair of the file system would bring back.
func TestOfflineCommandsWithBadInode(t *testing.T) {
	t.Parallel()
	stopped := stopNodes(t)["power loss"]
	paths := append(nodetest.FilesOf(t, stopped.disk, 1, ".log"), paymentsDir)
	for i, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			nodetest.InBubble(t, func(t *testing.T) {
				s := stopped.clone()
				env := nodetest.OfflineEnv(errfs.NewBadInode(path, diskErrnos[i%len(diskErrnos)]).Wrap(s.disk), s.boot)
				found, err := offline.Inspect(env, nodetest.Config.Dir)
				if err != nil || len(found.Problems) > 0 || len(found.Groups) != 3 || !found.Groups[1].Opens {
					t.Fatalf("Inspect = %+v, %v, want the topic other to open", found, err)
				}
				if g := found.Groups[2]; g.Opens || g.Salvageable || !strings.Contains(g.OpenError, path) || !strings.Contains(g.Advice, "fsck") {
					t.Errorf("inspection of the partition = %+v", g)
				}
				if _, err := offline.DiscardCorrupt(env, nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed); err == nil {
					t.Error("accept-loss has given up records")
				}

				// The loss in another partition can be accepted, which replays the WAL.
				nodetest.MustSucceed(t, s.disk.Remove(nodetest.FilesOf(t, s.disk, 2, ".keys")[0]))
				_, err = offline.DiscardCorrupt(env, nodetest.Config.Dir, "other", 0, nodetest.Confirmed, nodetest.Confirmed)
				nodetest.MustSucceed(t, err)
				s.afterPowerLoss().wantNothingLost(t, paymentKeys)
			})
		})
	}
}

// The only replica serves the records of its other segments.
func TestOnlyReplicaIsReadAroundBadInode(t *testing.T) {
	t.Parallel()
	s := stopNodes(t)["clean stop"]
	synctest.Test(t, func(t *testing.T) {
		inode := errfs.NewBadInode(nodetest.FilesOf(t, s.disk, 1, ".log")[1], syscall.EBADMSG)
		n := s.mustOpen(t, inode.Wrap(s.disk), &logtest.Buffer{})
		defer nodetest.Close(t, n)

		for offset, want := range map[batch.Offset]error{0: nil, paymentKeys / 2: partition.ErrCorrupt, paymentKeys - 1: nil} {
			if err := nodetest.ReadAt(n, s.payments, offset); !errors.Is(err, want) {
				t.Errorf("read at offset %d = %v, want %v", offset, err, want)
			}
		}

		inode.Heal()
		wantPayments(t, n, s.payments, paymentKeys)
	})
}

// A batch whose fsync has failed can still be read, but a reboot gives its offset to another record. A
// consumer that had got the batch would skip that record.
func TestOnlyReplicaServesNoBatchThatItCannotSync(t *testing.T) {
	t.Parallel()
	for _, kind := range []errfs.Kind{errfs.OpSyncData, errfs.OpWrite} {
		t.Run(string(kind), func(t *testing.T) {
			nodetest.InBubble(t, func(t *testing.T) {
				s := stoppedNode{disk: memfs.New(), boot: 1}
				var faults errfs.Faults
				n, err := s.open(t, errfs.Wrap(s.disk, &faults), &logtest.Buffer{}, func(error) {})
				nodetest.MustSucceed(t, err)
				topic, err := n.CreateTopic(t.Context(), node.NewTopic{Name: "payments", Partitions: 1, Replication: -1}, false)
				nodetest.MustSucceed(t, err)
				nodetest.Advance(time.Second)

				// A large batch bypasses the WAL, so it needs an fsync of its segment.
				segment := nodetest.FilesOf(t, s.disk, 1, ".log")[0]
				faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpSyncData}, Path: segment, Errno: syscall.EIO})
				if nodetest.SendNumbered(t, n, topic, nodetest.Numbers(0, 5000)...).Err == nil {
					t.Fatal("the batch was acknowledged without an fsync")
				}
				s = s.clone()
				_ = n.Close() // it fails after a fatal error

				inode := errfs.NewBadInode(segment, syscall.EIO, kind)
				n = s.mustOpen(t, inode.Wrap(s.disk), &logtest.Buffer{})
				defer nodetest.Close(t, n)
				nodetest.Advance(5 * time.Second)
				p, _ := n.Partition(topic.ID, 0)
				if read, _ := p.Read(nil, 0, 1, true); len(read) > 0 {
					t.Fatal("a consumer gets the batch that is not on disk")
				}

				// The batch is served once a start has made it durable.
				inode.Heal()
				nodetest.Eventually(t, "the partition to serve", func() bool { return isServing(n, topic) })
				if records, _ := nodetest.ReadAll(t, n, topic); len(records) == 0 {
					t.Error("the segment never had the batch")
				}
			})
		})
	}
}

// An index that can be neither opened nor removed hinders neither the scrubber nor retention.
func TestSegmentWithBadIndexIsScrubbedAndDeleted(t *testing.T) {
	t.Parallel()
	s := stopNodes(t)["clean stop"]
	synctest.Test(t, func(t *testing.T) {
		var logs logtest.Buffer
		inode := errfs.NewBadInode(nodetest.FilesOf(t, s.disk, 1, ".idx")[0], vfs.ErrFileSystemCorrupt)
		cfg := nodetest.Config
		badInodeConfig(&cfg)
		nodetest.ScrubOften(&cfg)
		n := nodetest.OpenWithLog(t, inode.Wrap(s.disk), cfg, &logs)
		nodetest.Advance(time.Minute)
		wantPayments(t, n, s.payments, paymentKeys)

		p, _ := n.Partition(s.payments.ID, 0)
		_, err := p.DeleteRecords(t.Context(), paymentKeys)
		nodetest.MustSucceed(t, err)
		nodetest.Eventually(t, "the segments to be deleted", func() bool { return len(nodetest.FilesOf(t, s.disk, 1, ".log")) == 1 })
		nodetest.Close(t, n)

		n = nodetest.OpenWithLog(t, inode.Wrap(s.disk), cfg, &logs)
		defer nodetest.Close(t, n)
		nodetest.WantStored(t, n, s.payments, paymentKeys+1, []int{paymentKeys})
		if logs.Count("holding the index in memory") != 1 || logs.Count("level=ERROR")+logs.Count("failed to") > 0 {
			t.Errorf("the log has more than a warning about the index:\n%s", &logs)
		}
	})
}

// A file goes bad while the node runs. A failed write or fsync may end the process, but only once.
func TestBadInodeEndsTheProcessAtMostOnce(t *testing.T) {
	t.Parallel()
	stopped := stopNodes(t)["clean stop"]
	var calls []errfs.Op
	synctest.Test(t, func(t *testing.T) {
		var log callLog
		s := stopped.clone()
		n := s.mustOpen(t, log.wrap(s.disk), &logtest.Buffer{})
		defer nodetest.Close(t, n)
		start := len(log.all())
		sendPayments(t, n, s.payments, paymentKeys, 2*paymentKeys, func() bool { return false })
		nodetest.Advance(2 * time.Minute)

		calls = distinct(slices.DeleteFunc(log.all()[start:], func(op errfs.Op) bool {
			return slices.Contains([]errfs.Kind{errfs.OpOpen, errfs.OpSize, errfs.OpRead, errfs.OpClose}, op.Kind)
		}))
	})

	for i := 0; i < len(calls); i += testsize.Pick(7, nodetest.CrashStride) {
		for _, errno := range errnosFor(i, diskErrnos) {
			t.Run(describeCall(calls[i], errno), func(t *testing.T) {
				nodetest.InBubble(t, func(t *testing.T) { testExitsOnce(t, stopped.clone(), calls[i], errno) })
			})
		}
	}
}

// sendPayments sends the keys from first to below end until one fails or the process has exited, and
// returns the first that was not acknowledged.
func sendPayments(t *testing.T, n *nodetest.Node, topic *metadata.Topic, first, end int, exited func() bool) int {
	for number := first; number < end; number++ {
		synctest.Wait()
		if !isServing(n, topic) || nodetest.SendNumbered(t, n, topic, number).Err != nil || exited() {
			return number
		}
	}
	return end
}

func testExitsOnce(t *testing.T, s stoppedNode, op errfs.Op, errno syscall.Errno) {
	inode := badInodeFor(op, errno)
	inode.Heal()
	acknowledged := paymentKeys

	for run := range 2 {
		// The process ends with its first fatal error, and leaves the disk as it is at that moment.
		running := s
		exited := make(chan stoppedNode, 1)
		exit := sync.OnceFunc(func() { exited <- running.clone() })
		n, err := s.open(t, inode.Wrap(s.disk), &logtest.Buffer{}, func(err error) {
			if run > 0 {
				t.Errorf("the process ends at its second start: %v", err)
			}
			exit()
		})
		nodetest.MustSucceed(t, err)
		if run == 0 {
			inode.MoveTo(op.Path)
		}

		acknowledged = sendPayments(t, n, s.payments, acknowledged, (2+run)*paymentKeys, func() bool { return len(exited) > 0 })
		if len(exited) == 0 {
			nodetest.Advance(2 * time.Minute)
		}
		if len(exited) == 0 {
			nodetest.MustSucceed(t, nodetest.SendNumbered(t, n, s.other, paymentKeys+run).Err)
		}

		if inode.Hits() == 0 {
			t.Error("no call has failed")
		}

		exit()
		s = <-exited
		_ = n.Close() // it may fail on the bad file
	}
	s.afterPowerLoss().wantNothingLost(t, acknowledged)
}
