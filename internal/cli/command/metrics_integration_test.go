//go:build integration

package command

import (
	"context"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A coordinator reports lag only for partitions of which it has a replica, leader or follower.
// Deleted records are not lag.
func TestCoordinatorReportsLagOnlyForLocalReplicas(t *testing.T) {
	cluster := startCluster(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	client, admin := newClient(t, kgo.SeedBrokers(cluster.Addr(1)))
	if _, err := admin.CreateTopic(ctx, 3, 2, nil, "t"); err != nil {
		t.Fatal(err)
	}
	var offsets kadm.Offsets
	for i := range int32(12) {
		if err := client.ProduceSync(ctx, &kgo.Record{Topic: "t", Partition: i % 3}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		offsets.AddOffset("t", i%3, 1, -1)
	}
	awaitMetadata(ctx, t, admin, func(kadm.Metadata) bool { return admin.CommitAllOffsets(ctx, "g", offsets) == nil })
	reported := func(want string) bool {
		var lags []string
		for _, b := range cluster.Brokers() {
			_, text := get(t, "http://"+b.HTTPAddr()+"/metrics")
			for _, found := range regexp.MustCompile(`\nkafka_consumergroup_lag\S+ (.*)`).FindAllStringSubmatch(text, -1) {
				lags = append(lags, found[1])
			}
		}
		return slices.Equal(lags, []string{want, want}) // each node has two of the three partitions
	}
	awaitMetadata(ctx, t, admin, func(kadm.Metadata) bool { return reported("3") })
	for i := range int32(3) {
		offsets.AddOffset("t", i, 3, -1)
	}
	awaitMetadata(ctx, t, admin, func(kadm.Metadata) bool {
		_, err := admin.DeleteRecords(ctx, offsets)
		return err == nil && reported("1")
	})
}
