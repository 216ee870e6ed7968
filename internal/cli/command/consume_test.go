//go:build integration

package command

import (
	"fmt"
	"io"
	"net"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// A record in each of 10,000 partitions is produced and consumed, at a cost per partition that does
// not grow with their number.
func TestProduceAndConsumeManyPartitions(t *testing.T) {
	const partitions, bytesPerPartitionMax = 10_000, 30_000
	l := ostest.Listen(t)
	node := fakenode.New()
	node.Apply(&metadata.RegisterNode{Node: fakenode.ID, Nonce: metadata.ID{2}, Host: "127.0.0.1", Port: int32(l.Addr().(*net.TCPAddr).Port)})
	if host := node.Brokers()[0].Host; host != "127.0.0.1" {
		t.Fatalf("the node advertises %s, want the listener's address", host)
	}
	node.AddTopic("wide", partitions)
	defer servertest.StartOn(t, server.Config{}, node, l).Stop()
	var in, out strings.Builder
	for i := range partitions {
		fmt.Fprintf(&in, `{"partition":%d,"payload":"%[1]d"}`+"\n", i)
	}
	env := cmdutil.Env{In: strings.NewReader(in.String()), Out: &out, Err: io.Discard, Now: time.Now, Random: func() float64 { return 0.5 }}
	if err := runIn(t.Context(), env, "produce wide --json --keep-partitions -b", l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := runIn(t.Context(), env, "consume wide -e -b", l.Addr().String())
	runtime.ReadMemStats(&after)
	distinct := make(map[string]bool)
	for line := range strings.Lines(out.String()) {
		distinct[line] = true
	}
	if lines := strings.Count(out.String(), "\n"); err != nil || lines != partitions || len(distinct) != partitions {
		t.Errorf("consumed %d records, %d distinct, error = %v; want %d", lines, len(distinct), err, partitions)
	}
	if each := (after.TotalAlloc - before.TotalAlloc) / partitions; each > bytesPerPartitionMax {
		t.Errorf("allocated %d bytes per partition, want at most %d", each, bytesPerPartitionMax)
	}
}
