package broker_test

import (
	"cmp"
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

func (c *mirrorClient) commitCheckpoint(text string) error {
	offsets := kadm.Offsets{"m": {0: {Topic: "m", Metadata: text}}}
	committed, err := kadm.NewClient(c.Client).CommitOffsets(c.t.Context(), adminapi.CheckpointGroup, offsets)
	return cmp.Or(err, committed.Error())
}

func (c *mirrorClient) checkpoint() string {
	c.t.Helper()
	offsets, err := kadm.NewClient(c.Client).FetchOffsets(c.t.Context(), adminapi.CheckpointGroup)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		c.t.Fatal(err)
	}
	return offsets["m"][0].Metadata
}

// Every request that can remove or replace a committed offset is rejected for the checkpoints until the
// last mirror is promoted.
func TestCheckpointsAreKeptWhileMirrorsExist(t *testing.T) {
	t.Parallel()
	for name, erase := range map[string]func(*mirrorClient) error{
		"DeleteGroups": func(c *mirrorClient) error {
			deleted, err := kadm.NewClient(c.Client).DeleteGroups(c.t.Context(), "other", adminapi.CheckpointGroup)
			if other := deleted["other"].Err; !errors.Is(other, kerr.GroupIDNotFound) {
				c.t.Errorf("result for another group = %v, want %v", other, kerr.GroupIDNotFound)
			}
			return cmp.Or(err, deleted[adminapi.CheckpointGroup].Err)
		},
		"OffsetDelete": func(c *mirrorClient) error {
			deleted, err := kadm.NewClient(c.Client).DeleteOffsets(c.t.Context(), adminapi.CheckpointGroup, kadm.TopicsSet{"m": {0: {}}})
			return cmp.Or(err, deleted["m"][0])
		},
		"OffsetCommit": func(c *mirrorClient) error { return c.commitCheckpoint("") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			copier, other := startMirror(t, brokertest.Start(t, 1, brokertest.Settings("offsets.topic.num.partitions=1")).Addr(1), nil)
			if err := copier.commitCheckpoint("checkpoint"); err != nil {
				t.Fatal(err)
			}

			for _, state := range []adminapi.MirrorState{adminapi.MirrorCopying, adminapi.MirrorSealed} {
				other.mustSetState(state)
				if err := erase(other); !errors.Is(err, kerr.PolicyViolation) || other.checkpoint() != "checkpoint" {
					t.Fatalf("%s mirror: error = %v, checkpoint = %q, want it rejected and kept", state, err, other.checkpoint())
				}
			}

			other.mustSetState(adminapi.MirrorPromoted)
			if err := erase(other); err != nil || other.checkpoint() != "" {
				t.Errorf("after the promotion: error = %v, checkpoint = %q, want it erased", err, other.checkpoint())
			}
		})
	}
}
