package controller

import (
	"log/slog"
	"testing"

	"go.uber.org/goleak"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const testReplica = raftid.Replica(1<<32 | 1)

var testCluster = [16]byte{1}

func replicaOf(node int) raftid.Replica { return raftid.Replica(node)<<32 | 1 }

// segmentBytes is the segment size of the tests' logs.
var segmentBytes = int64(64 << 10)

// setSegmentBytes changes segmentBytes for one test.
func setSegmentBytes(t testing.TB, n int64) {
	before := segmentBytes
	segmentBytes = n
	t.Cleanup(func() { segmentBytes = before })
}

// testHost is a raftgroup.Host that runs background jobs at once and ignores everything else.
type testHost struct{}

func (testHost) Background(job func())                  { go job() }
func (testHost) ReportCorruption(error)                 {}
func (testHost) LeadershipChanged(raftgroup.Leadership) {}

func quiet() *slog.Logger { return slog.New(slog.DiscardHandler) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
