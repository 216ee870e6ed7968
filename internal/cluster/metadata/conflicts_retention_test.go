package metadata

import "testing"

func TestVersion6KeepsConflictsUnlessALimitWasChosen(t *testing.T) {
	const earlier, chosen = "2592000000", "86400000"
	for stored, want := range map[string]string{earlier: "-1", chosen: chosen} {
		s := atVersion5(t)
		conflicts := ConflictsSettings()
		conflicts["retention.ms"] = stored
		mustApply(t, s,
			&CreateTopic{Name: ConflictsTopic, ID: ID{3}, Partitions: [][]int32{{1}}, Settings: conflicts},
			&CreateTopic{Name: "month", ID: ID{4}, Partitions: [][]int32{{1}}, Settings: Settings{"retention.ms": earlier}},
		)

		restored, err := s.Restored(ID{2}, ID{2}, 0)
		if err != nil {
			t.Fatal(err)
		}
		mustApply(t, s, &Finalize{Version: Version6})

		for how, s := range map[string]*State{"restored": restored, "finalized": s} {
			month, _ := s.View().ByName("month")
			if got := s.View().ConflictsTopic().Settings["retention.ms"]; got != want || month.Settings["retention.ms"] != earlier {
				t.Errorf("%s with retention.ms=%s: conflicts have %s, want %s; another topic has %v", how, stored, got, want, month.Settings)
			}
		}
	}
}
