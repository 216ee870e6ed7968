//go:build integration

package command

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
)

// On one node of a cluster, check-data never advises restoring a backup, and does not report the
// other nodes' partitions as missing.
func TestCheckDataNeverAdvisesRestoringOneClusterNode(t *testing.T) {
	cluster := startCluster(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	client, admin := newClient(t, kgo.SeedBrokers(cluster.Addr(1)))
	if _, err := admin.CreateTopic(ctx, 3, 1, nil, "t"); err != nil {
		t.Fatal(err)
	}
	awaitMetadata(ctx, t, admin, allPartitionsLed)
	if _, err := admin.CreateTopic(ctx, 1, 3, map[string]*string{"min.insync.replicas": new("3")}, "payments"); err != nil {
		t.Fatal(err)
	}
	for _, value := range []string{"the first record", "the second record"} {
		if err := client.ProduceSync(ctx, &kgo.Record{Topic: "payments", Value: []byte(value)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	cluster.StopAll()
	dir := cluster.Config(1).Dir
	corruptRecord(t, dir, "the first record")
	var out bytes.Buffer
	if err := runIn(t.Context(), cmdutil.Env{Out: &out}, "check-data", dir); !errors.Is(err, datadir.ErrCorrupt) || !strings.Contains(out.String(), "never restore only one node of a cluster from a backup") {
		t.Errorf("error = %v, output:\n%s", err, &out)
	}
	for _, text := range []string{out.String(), fmt.Sprint(runIn(t.Context(), cmdutil.Env{}, "accept-loss", dir, "payments/0", "--confirm", "lose"))} {
		if !strings.Contains(text, "it repairs the replica from the others") || strings.Contains(text, "restore a backup") || strings.Contains(text, "has not been created yet") {
			t.Errorf("output:\n%s", text)
		}
	}
	corruptRecord(t, filepath.Join(dir, "groups", "0000000000000000"), "payments")
	for _, err := range []error{runIn(t.Context(), cmdutil.Env{Out: &out}, "check-data", dir), runIn(t.Context(), cmdutil.Env{}, "accept-loss", dir, "payments/0", "--confirm", "lose")} {
		if !errors.Is(err, datadir.ErrCorrupt) || !strings.Contains(err.Error(), "patches corrupt metadata from the other nodes") {
			t.Errorf("with corrupt metadata: error = %v, want the advice to start the node", err)
		}
	}
}
