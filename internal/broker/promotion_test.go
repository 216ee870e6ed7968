package broker_test

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

func (c *mirrorClient) promote(how *adminapi.MirrorPromotion, topics ...[16]byte) error {
	_, err := callAdmin(c, adminapi.SetMirrorState, adminapi.MirrorChange{Topics: topics, State: adminapi.MirrorPromoted, Promotion: how})
	return err
}

func (c *mirrorClient) promotions(topic string) []adminapi.Promotion {
	c.t.Helper()
	list, err := callAdmin(c, adminapi.DescribePromotions, adminapi.DescribeMirrorsArguments{Topic: topic})
	if err != nil {
		c.t.Fatal(err)
	}
	return list
}

// addSealedMirror creates another mirror, and returns a client for it.
func (c *mirrorClient) addSealedMirror(name string) *mirrorClient {
	c.t.Helper()
	m := newMirror(nil)
	m.Topic = name
	if _, err := callAdmin(c, adminapi.CreateMirror, m); err != nil {
		c.t.Fatal(err)
	}

	described, err := callAdmin(c, adminapi.DescribeMirrors, adminapi.DescribeMirrorsArguments{Topic: name})
	if err != nil {
		c.t.Fatal(err)
	}
	added := &mirrorClient{t: c.t, Client: c.Client, topic: described[0].ID}
	added.mustSetState(adminapi.MirrorSealed)
	return added
}

func TestPromotedTopicsRememberTheirFirstPromotion(t *testing.T) {
	t.Parallel()
	c := brokertest.Start(t, 1)
	_, m := startMirror(t, c.Addr(1), nil)
	m.mustSetState(adminapi.MirrorSealed)
	n, o, p := m.addSealedMirror("n"), m.addSealedMirror("o"), m.addSealedMirror("p")
	if list := m.promotions(""); len(list) > 0 {
		t.Fatalf("promotions of sealed mirrors = %+v", list)
	}

	// The second call repeats the first with more topics, and the third has no details.
	began := time.Now().UnixMilli()
	err := errors.Join(
		m.promote(&adminapi.MirrorPromotion{Checkpoints: []int64{1000}, KeysComplete: []*bool{new(false)}}, m.topic),
		m.promote(&adminapi.MirrorPromotion{
			Forced: true, Checkpoints: []int64{2000, 3000, 0}, KeysComplete: []*bool{new(true), new(true), nil},
		}, m.topic, n.topic, o.topic),
		m.promote(nil, n.topic, p.topic),
	)
	if err != nil {
		t.Fatal(err)
	}
	ended := time.Now().UnixMilli()

	// Neither a replacement of the configs nor a restart loses anything.
	admin := kadm.NewClient(m.Client)
	if altered, err := admin.AlterTopicConfigsState(t.Context(), nil, "m"); err != nil || altered[0].Err != nil {
		t.Fatal(altered, err)
	}
	c.Restart(1)
	m = newMirrorClient(t, c.Addr(1), "other")

	source := newMirror(nil).Source
	want := []adminapi.Promotion{
		{Topic: "m", Source: source, Checkpoint: 1000, Forced: new(false), KeysComplete: new(false)},
		{Topic: "n", Source: source, Checkpoint: 3000, Forced: new(true), KeysComplete: new(true)},
		{Topic: "o", Source: source, Forced: new(true)},
		{Topic: "p", Source: source},
	}
	got := m.promotions("")
	for i := range got {
		if got[i].Time < began || got[i].Time > ended {
			t.Errorf("%s was promoted at %d, want %d to %d", got[i].Topic, got[i].Time, began, ended)
		}
		got[i].ID, got[i].Time = [16]byte{}, 0
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("promotions = %+v, want %+v", got, want)
	}
	if list := m.promotions("n"); len(list) != 1 || list[0].ID != n.topic {
		t.Errorf("promotions of n = %+v", list)
	}

	configs, err := kadm.NewClient(m.Client).DescribeTopicConfigs(t.Context(), "n")
	if err != nil {
		t.Fatal(err)
	}
	for _, config := range configs[0].Configs {
		if strings.Contains(config.Key, ":") {
			t.Errorf("clients see the config %s", config.Key)
		}
	}
}

func TestInvalidPromotionChangesNothing(t *testing.T) {
	t.Parallel()
	_, m := startMirror(t, brokertest.Start(t, 1).Addr(1), nil)
	m.mustSetState(adminapi.MirrorSealed)

	for _, checkpoints := range [][]int64{nil, {1, 2}, {-1}, {1 << 60}} {
		if err := m.promote(&adminapi.MirrorPromotion{Checkpoints: checkpoints}, m.topic); !errors.Is(err, kerr.InvalidRequest) {
			t.Errorf("checkpoints %v: %v, want INVALID_REQUEST", checkpoints, err)
		}
	}
	tooMany := &adminapi.MirrorPromotion{Checkpoints: []int64{1}, KeysComplete: []*bool{nil, nil}}
	if err := m.promote(tooMany, m.topic); !errors.Is(err, kerr.InvalidRequest) {
		t.Errorf("keys_complete for two topics: %v, want INVALID_REQUEST", err)
	}
	unseal := adminapi.MirrorChange{Topics: [][16]byte{m.topic}, State: adminapi.MirrorCopying, Promotion: &adminapi.MirrorPromotion{Checkpoints: []int64{1}}}
	if _, err := callAdmin(m, adminapi.SetMirrorState, unseal); !errors.Is(err, kerr.InvalidRequest) {
		t.Errorf("a promotion with another state: %v, want INVALID_REQUEST", err)
	}

	if list := m.describe(); len(list) != 1 || list[0].State != adminapi.MirrorSealed {
		t.Errorf("mirrors = %+v, want the sealed one", list)
	}
}

// A standby may have fewer replicas than its source's min.insync.replicas. It describes the value
// unchanged, so that the copier finds nothing to alter.
func TestMinInSyncReplicasAboveTheReplicationFactorRejectsNoWrite(t *testing.T) {
	t.Parallel()
	copier, other := startMirror(t, brokertest.Start(t, 1).Addr(1), map[string]string{"min.insync.replicas": "2"})
	admin := kadm.NewClient(copier.Client)

	altered, err := admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "min.insync.replicas", Value: new("3")}}, "m")
	if err != nil || altered[0].Err != nil {
		t.Fatal(altered, err)
	}
	configs, err := admin.DescribeTopicConfigs(t.Context(), "m")
	isAltered := func(c kadm.Config) bool { return c.Key == "min.insync.replicas" && c.MaybeValue() == "3" }
	if err != nil || !slices.ContainsFunc(configs[0].Configs, isAltered) {
		t.Errorf("configs = %+v, %v; want min.insync.replicas=3", configs, err)
	}

	copier.wantProduced("0", mirroredBatch(0, 0, "a"))
	other.mustSetState(adminapi.MirrorSealed, adminapi.MirrorPromoted)
	other.wantProduced("0", mirroredBatch(0, 0, "b"))
}
