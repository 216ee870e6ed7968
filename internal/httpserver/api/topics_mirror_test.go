package api_test

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

func TestMirrorIsDescribedAndRejectsWrites(t *testing.T) {
	t.Parallel()
	c, ctx := shared(t), testContext(t)
	copier := c.client(t, append(adminclient.Options(), kgo.ClientID(adminapi.CopierClientID))...)
	created := adminapi.NewMirror{Topic: "mirrored", Partitions: 1, Source: adminapi.MirrorSource{Cluster: "old", Topic: [16]byte{1}}}
	_, err := adminclient.Call(ctx, copier.SeedBrokers()[0], adminapi.CreateMirror, created, patience)
	must(t, err)

	describe := func() adminclient.MirrorStatus {
		var topic adminclient.Topic
		eventually(t, func() bool { // the first request creates the coordinators' topic
			topic = adminclient.Topic{}
			c.do(t, "GET", "/v1/topics/mirrored", "").want(t, 200, &topic)
			return topic.Mirror != nil && topic.Mirror.CheckpointError == ""
		})
		return *topic.Mirror
	}
	if m := describe(); m.SourceClusterID != "old" || m.State != "copying" || m.Checkpoint != nil {
		t.Errorf("new mirror = %+v, want its source and no checkpoint", m)
	}

	checkpoint := adminapi.Checkpoint{Time: 5000, Fault: "diverged", Differences: []adminapi.Difference{{Kind: adminapi.KeysDiffer, Text: "lost"}}, Omitted: 2}
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: "mirrored", LeaderEpoch: -1, Metadata: checkpoint.Encode()})
	must(t, kadm.NewClient(copier).CommitAllOffsets(ctx, adminapi.CheckpointGroup, offsets))
	if m := describe(); m.Checkpoint == nil || !m.Checkpoint.Equal(time.Unix(5, 0)) || m.Fault != "diverged" || len(m.Differences) != 1 || m.OmittedDifferences != 2 {
		t.Errorf("mirror = %+v, want the committed time, fault and differences", m)
	}

	for path, body := range map[string]string{
		"/v1/topics/mirrored/records":       `{"value":1}`,
		"/v1/topics/mirrored/records/batch": `{"records":[{"value":1},{"value":2}]}`,
		"/v1/groups/mirrored/reset":         `{"topic":"mirrored","to":"end","execute":true}`,
	} {
		r := c.do(t, "POST", path, body)
		if r.status != 400 && r.status != 422 || !strings.Contains(string(r.body), "is a mirror") {
			t.Errorf("%s: status %d with %s, want a final error that names the mirror", path, r.status, r.body)
		}
	}

	if r := c.do(t, "DELETE", "/v1/groups/"+adminapi.CheckpointGroup, ""); r.status != 409 || !strings.Contains(string(r.body), "a failover needs") {
		t.Errorf("deletion of the checkpoints: status %d with %s, want 409 with the reason", r.status, r.body)
	}

	mirrors, err := adminclient.Call(ctx, copier.SeedBrokers()[0], adminapi.DescribeMirrors, adminapi.DescribeMirrorsArguments{Topic: "mirrored"}, patience)
	must(t, err)
	ids := [][16]byte{mirrors[0].ID}
	for _, change := range []adminapi.MirrorChange{
		{Topics: ids, State: adminapi.MirrorSealed},
		{Topics: ids, State: adminapi.MirrorPromoted, Promotion: &adminapi.MirrorPromotion{Forced: true, Checkpoints: []int64{5000}}},
	} {
		_, err := adminclient.Call(ctx, copier.SeedBrokers()[0], adminapi.SetMirrorState, change, patience)
		must(t, err)
	}

	var topic adminclient.Topic
	c.do(t, "GET", "/v1/topics/mirrored", "").want(t, 200, &topic)
	if p := topic.Promotion; topic.Mirror != nil || p == nil || p.SourceClusterID != "old" || p.Kind() != "forced" || p.FormatCheckpoint() != "1970-01-01T00:00:05Z" {
		t.Errorf("promoted topic = %+v, want no mirror, and the source, kind and checkpoint of its promotion", topic)
	}
}
