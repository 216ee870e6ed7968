//go:build integration

package e2e

import (
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// checkMirror follows a mirror from its creation to a checkpoint with a fault, and to its promotion.
func (c *console) checkMirror() {
	copier := newFranz(c.t, c.cluster.Node(0), append(adminclient.Options(), kgo.ClientID(adminapi.CopierClientID))...)
	created := adminapi.NewMirror{Topic: "standby", Partitions: 1, Source: adminapi.MirrorSource{Cluster: injected, Topic: [16]byte{1}}}
	_, err := adminclient.Call(c.ctx, copier.SeedBrokers()[0], adminapi.CreateMirror, created, waitTimeout)
	noError(c.t, err)

	c.visit("topics/standby/partitions")
	c.mentions("#summary .notice", "This topic is a read-only mirror of cluster "+injected+".")
	c.mentions("#summary", "None yet")
	c.Await(`![...document.querySelectorAll("button")].some((b) => b.textContent.includes("Produce record"))`)

	checkpoint := adminapi.Checkpoint{Time: time.Date(2024, 5, 15, 12, 0, 0, 0, time.UTC).UnixMilli(), Fault: injected}
	checkpoint.Differences = []adminapi.Difference{{Kind: adminapi.RightsDiffer, Text: injected}}
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: "standby", LeaderEpoch: -1, Metadata: checkpoint.Encode()})
	noError(c.t, kadm.NewClient(copier).CommitAllOffsets(c.ctx, adminapi.CheckpointGroup, offsets))
	c.mentions("#summary .notice", "Fault: "+injected)
	c.mentions("#summary .notice", "Difference in rights: "+injected)
	c.mentions("#summary", "2024-05-1") // in any time zone
	c.inspect("mirror")

	mirrors, err := adminclient.Call(c.ctx, copier.SeedBrokers()[0], adminapi.DescribeMirrors, adminapi.DescribeMirrorsArguments{Topic: "standby"}, waitTimeout)
	noError(c.t, err)
	ids := [][16]byte{mirrors[0].ID}
	for _, change := range []adminapi.MirrorChange{
		{Topics: ids, State: adminapi.MirrorSealed},
		{Topics: ids, State: adminapi.MirrorPromoted, Promotion: &adminapi.MirrorPromotion{Forced: true, Checkpoints: []int64{checkpoint.Time}}},
	} {
		_, err := adminclient.Call(c.ctx, copier.SeedBrokers()[0], adminapi.SetMirrorState, change, waitTimeout)
		noError(c.t, err)
	}
	c.mentions("#summary .notice", "This topic was a mirror of cluster "+injected+",")
	c.mentions("#summary .notice", "It was promoted by force at 20")
	c.mentions("#summary .notice", "Its last checkpoint was at 2024-05-1")

	c.visit("topics") // later steps list the topics and the groups
	_, err = c.admin.DeleteGroup(c.ctx, adminapi.CheckpointGroup)
	noError(c.t, err)
	_, err = c.admin.DeleteTopic(c.ctx, "standby")
	noError(c.t, err)
}
