package localcluster

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
)

func openDescriptors(t *testing.T) int {
	t.Helper()
	dir, err := os.Open("/dev/fd")
	must(t, err)
	defer dir.Close()
	names, err := dir.Readdirnames(0)
	must(t, err)
	return len(names)
}

// The test is not parallel, because it counts the descriptors of the process.
func TestNothingOutlivesCloseOrFailedStart(t *testing.T) {
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)
	held, err := net.Listen("tcp", "127.0.0.1:0") // also opens the runtime's poller
	must(t, err)
	defer held.Close()
	before := openDescriptors(t)

	c := startWithTopic(t, Config{Nodes: 3, NoSync: true})
	must(t, errors.Join(c.Stop(1), c.Kill(2), c.Kill(3), c.Restart(testContext(t), 1))) // node 1 keeps waiting
	must(t, c.Close())
	if err := c.Restart(t.Context(), 1); !errors.Is(err, ErrClosed) {
		t.Errorf("Restart after Close = %v, want %v", err, ErrClosed)
	}

	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Start(canceled, Config{Nodes: 3}); !errors.Is(err, context.Canceled) {
		t.Errorf("Start with a canceled context = %v", err)
	}
	if _, err := Start(t.Context(), Config{Port: held.Addr().(*net.TCPAddr).Port}); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("Start on a port in use = %v", err)
	}
	broken := errfs.Wrap(vfs.OS(), errfs.PathSuffix("node2", errfs.EIO))
	if _, err := Start(testContext(t), Config{Nodes: 3, NoSync: true, fs: broken}); !errors.Is(err, syscall.EIO) {
		t.Errorf("Start with a broken disk = %v", err)
	}

	if after := openDescriptors(t); after != before {
		t.Errorf("%d descriptors are open, want %d", after, before)
	}
	if left, err := os.ReadDir(temp); err != nil || len(left) > 0 {
		t.Errorf("temporary directory has %v, %v; want nothing", left, err)
	}
}

// The test is not parallel, because it lowers the limit of the process.
func TestDataFilesLeaveDescriptorsForConnections(t *testing.T) {
	var limit syscall.Rlimit
	must(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 256, Max: limit.Max}))
	defer func() { must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit)) }()
	for nodes := 1; nodes <= NodesMax; nodes++ {
		if got := nodes * openFiles(nodes); got < 32 || got > 64 {
			t.Errorf("%d nodes keep %d files open, want from 32 to 64", nodes, got)
		}
	}
}

func TestCloseKeepsGivenDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	must(t, startWithTopic(t, Config{Dir: dir}).Close())
	_, err := os.Stat(filepath.Join(dir, "node1", "groups"))
	must(t, err)
}

// failingWrites is an errfs.Injector that fails all writes while it is set.
type failingWrites struct{ atomic.Bool }

func (f *failingWrites) String() string { return "failing writes" }

func (f *failingWrites) Inject(op errfs.Op) error {
	if op.Kind == errfs.OpWrite && f.Load() {
		return syscall.EIO
	}
	return nil
}

func TestDiskErrorKillsNodeAndIsReported(t *testing.T) {
	t.Parallel()
	var failing failingWrites
	failures := make(chan error, 1)
	c := startWithTopic(t, Config{NoSync: true, fs: errfs.Wrap(vfs.OS(), &failing), OnFailure: func(err error) { failures <- err }})
	client, topic := dial(t, c, 1)
	failing.Store(true)
	if client.Send(produceRequest(topic, 0, "lost")) == nil && rawtest.ReceiveStored(client) == nil {
		t.Fatal("a batch was acknowledged although its write failed")
	}
	for _, err := range []error{<-failures, c.Close()} {
		if !errors.Is(err, ErrNodeFailed) || !errors.Is(err, syscall.EIO) {
			t.Errorf("error = %v, want %v with %v", err, ErrNodeFailed, syscall.EIO)
		}
	}
}

// nearlyFull is a file system of 100 GiB with 16 MiB left.
type nearlyFull struct{ vfs.FS }

func (nearlyFull) Space(string) (free, total int64, err error) { return 16 << 20, 100 << 30, nil }

func TestNearlyFullDiskAcceptsWrites(t *testing.T) {
	t.Parallel()
	client, topic := dial(t, startWithTopic(t, Config{NoSync: true, fs: nearlyFull{vfs.OS()}}), 1)
	must(t, client.Send(produceRequest(topic, 0, "stored")))
	must(t, rawtest.ReceiveStored(client))
}
