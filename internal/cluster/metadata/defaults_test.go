package metadata

import (
	"bytes"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// atVersion5 returns a cluster with the topics "plain" and "keyed".
func atVersion5(t *testing.T) *State {
	s := New()
	mustApply(t, s,
		&CreateCluster{ID: ID{1}, FirstProducerIDBlock: 1},
		&Finalize{Version: Version5, Founders: []Founder{{Node: 1, Disk: ID{1}}}},
		&RegisterNode{Node: 1, Nonce: ID{1}, Host: "host", Port: 1},
		&CreateTopic{Name: "plain", ID: ID{1}, Partitions: [][]int32{{1}}},
		&CreateTopic{Name: "keyed", ID: ID{2}, Partitions: [][]int32{{1}}, Settings: Settings{"dedup.by": "header"}},
	)
	return s
}

func mustApply(t *testing.T, s *State, commands ...Command) {
	t.Helper()
	for _, c := range commands {
		if result, err := s.Apply(Encode(c)); err != nil || result.Rejected != nil {
			t.Fatalf("%+v: %v, %v", c, err, result.Rejected)
		}
	}
}

// valuesOf returns a topic's effective settings on a node with the given config file.
func valuesOf(s *State, name string, static map[string]string) settings.Values {
	topic, _ := s.View().ByName(name)
	return s.View().EffectiveSettings(settings.Defaults().With(static), 1).ForTopic(topic.Settings)
}

func reparsed(t *testing.T, s *State) *State {
	t.Helper()
	parsed, err := Parse(s.AppendTo(nil))
	if err != nil {
		t.Fatal(err)
	}
	return parsed
}

func hasEarlierKeyDefaults(k settings.Keys) bool {
	return k.Conflict == settings.KeyConflictDrop && !k.IgnoreCase && !k.RejectMissing && !k.TopicScope && k.Window == 24*time.Hour
}

func TestEarlierDefaultsApplyBelowVersion6(t *testing.T) {
	const week = 7 * 24 * time.Hour
	s := atVersion5(t)
	if snapshot := s.AppendTo(nil); bytes.Contains(snapshot, []byte("default:")) {
		t.Errorf("the snapshot differs from that of cluster version 5: %s", snapshot)
	}

	for _, s := range []*State{s, reparsed(t, s)} {
		v := valuesOf(s, "keyed", nil)
		if v.Retention != week || v.OffsetsRetention != week || v.ProducerExpiration != 24*time.Hour ||
			v.RejectSequenceReuse || !hasEarlierKeyDefaults(v.Keys) {
			t.Errorf("settings = %+v, want the earlier defaults", v)
		}

		// A config file that sets the new defaults must not lose to the earlier ones.
		v = valuesOf(s, "keyed", map[string]string{"log.retention.ms": "-1", "producer.sequence.reuse": "reject"})
		if v.Retention >= 0 || !v.RejectSequenceReuse {
			t.Errorf("with a config file: retention = %v, RejectSequenceReuse = %t", v.Retention, v.RejectSequenceReuse)
		}
	}
}

// Whichever way a cluster gets to version 6, its topics accept what they did before.
func TestExistingTopicsKeepTheDefaultsThatCouldReject(t *testing.T) {
	finalized := atVersion5(t)
	mustApply(t, finalized, &Finalize{Version: Version6})
	restored, err := reparsed(t, atVersion5(t)).Restored(ID{9}, ID{9}, 1)
	if err != nil {
		t.Fatal(err)
	}

	for how, s := range map[string]*State{"finalized": finalized, "snapshot": reparsed(t, finalized), "restored": restored} {
		keyed := valuesOf(s, "keyed", nil)
		if keyed.Retention >= 0 || keyed.OffsetsRetention >= 0 || keyed.ProducerExpiration != 30*24*time.Hour {
			t.Errorf("%s: settings = %+v, want the new defaults for deleting data", how, keyed)
		}
		if keyed.RejectSequenceReuse || valuesOf(s, "plain", nil).RejectSequenceReuse || !hasEarlierKeyDefaults(keyed.Keys) {
			t.Errorf("%s: an existing topic has a new default that rejects records: %+v", how, keyed)
		}
		if !valuesOf(s, "plain", map[string]string{"producer.sequence.reuse": "reject"}).RejectSequenceReuse {
			t.Errorf("%s: a kept default overrides the broker's setting", how)
		}

		mustApply(t, s, &CreateTopic{Name: "new", ID: ID{3}, Partitions: [][]int32{{1}}})
		if topic, _ := s.View().ByName("new"); len(topic.Settings) > 0 || !valuesOf(s, "new", nil).RejectSequenceReuse {
			t.Errorf("%s: a new topic has the settings %v", how, topic.Settings)
		}
	}
}

func TestKeysThatAreTurnedOnAtVersion6HaveTheNewDefaults(t *testing.T) {
	s := atVersion5(t)
	on := Change{Set: Settings{"dedup.by": "header"}}
	mustApply(t, s, &Finalize{Version: Version6},
		&AlterTopic{Name: "plain", ID: ID{1}, Change: on},
		&AlterTopic{Name: "keyed", ID: ID{2}, Change: Change{Unset: []string{"dedup.by"}}},
		&AlterTopic{Name: "keyed", ID: ID{2}, Change: on},
	)

	for _, topic := range s.View().All() {
		if notes := settings.DefaultNotes(topic.Settings); len(notes) != 1 || notes["default:producer.sequence.reuse"] == "" {
			t.Errorf("topic %s has the notes %v, want only that of producer.sequence.reuse", topic.Name, notes)
		}
	}
}

func TestDeletionRecordsKeysOnlyFromVersion6(t *testing.T) {
	for _, version := range []Version{Version5, Version6} {
		s := atVersion5(t)
		mustApply(t, s, &Finalize{Version: version}, &DeleteTopic{Name: "plain", ID: ID{1}}, &DeleteTopic{Name: "keyed", ID: ID{2}})

		view := reparsed(t, s).View()
		if plain, keyed := view.DeletedWithKeys("plain"), view.DeletedWithKeys("keyed"); plain || keyed != (version == Version6) {
			t.Errorf("version %d: DeletedWithKeys = %t for the plain topic, and %t for the keyed one", version, plain, keyed)
		}
	}
}
