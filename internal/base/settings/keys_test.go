package settings

import (
	"maps"
	"testing"
	"time"
)

func TestKeyDefaultsFollowTheSourceAndTheNotes(t *testing.T) {
	const day = 24 * time.Hour
	safe := Keys{
		Header: "idempotency-key", IgnoreCase: true, TopicScope: true, RejectMissing: true,
		Conflict: KeyConflictReject, Window: 30 * day, WindowMin: 15 * time.Minute, Max: NoKeysMax,
	}
	weak := Keys{Header: safe.Header, Window: day, WindowMin: safe.WindowMin, Max: 100_000_000}

	for by, source := range keySources {
		want := safe
		want.By = by
		if by == KeyByKey || by == KeyByContent {
			want.Window = day
		}
		want.TopicScope = by != KeyByContent
		weak.By = by

		own := map[string]string{KeyBySetting: source}
		checkKeys(t, own, want)
		checkKeys(t, WithEarlierDefaults(own), weak)

		own[KeyWindowSetting] = "60000"
		want.Window = time.Minute
		checkKeys(t, own, want)
	}
}

// checkKeys checks what a broker applies, and what a client concludes from the described configs.
func checkKeys(t *testing.T, stored map[string]string, want Keys) {
	t.Helper()
	if err := Defaults().CheckKeys(stored); err != nil {
		t.Errorf("%v: %v", stored, err)
	}

	defaults := map[string]string{}
	for _, s := range keySettings {
		defaults[s.Name] = s.TopicDefault(stored)
	}
	described := Load(stored)
	NoteDefaults(described, defaults)

	for name, got := range map[string]Keys{
		"TopicKeys": TopicKeys(stored), "ForTopic": Defaults().ForTopic(stored).Keys, "a client": TopicKeys(described),
	} {
		if got != want {
			t.Errorf("%v: %s has %+v, want %+v", stored, name, got, want)
		}
	}
}

func TestOwnTopicsKeepTheirKeysAtEveryVersion(t *testing.T) {
	own := QueueKeys("id")
	got, want := TopicKeys(own), TopicKeys(WithEarlierDefaults(own))
	want.IgnoreCase, want.Max = true, NoKeysMax
	if got != want {
		t.Errorf("keys = %+v, want %+v", got, want)
	}
}

func TestOnlyEarlierDefaultsLackProtections(t *testing.T) {
	if missing := TopicKeys(RecommendedKeys()).MissingProtections(); len(missing) > 0 {
		t.Errorf("%v lacks %v", RecommendedKeys(), missing)
	}

	want := map[string]string{KeyConflictSetting: DeadLetter, KeyHeaderMatchSetting: IgnoreCase, KeyScopeSetting: TopicScope}
	if got := TopicKeys(WithEarlierDefaults(RecommendedKeys())).MissingProtections(); !maps.Equal(got, want) {
		t.Errorf("with earlier defaults, %v are missing, want %v", got, want)
	}
}
