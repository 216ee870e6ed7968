package store

import "testing"

func newEmptyStore() *Store {
	return New(Settings{OffsetMetadataMax: 100}, func() Timestamp { return 1 })
}

// commitAs commits an offset for a new partition of a group.
func commitAs(s *Store, principal, group string, index int32) error {
	s.SetCaller(principal)
	defer s.SetCaller("")
	return s.Commit(1, Membership{Group: group, Generation: -1}, []Commit{{Partition: Partition{"t", index}}})[0]
}

// The log has no owners, so a load must neither stop small groups nor let a large one grow.
func TestLoadedGroupCountsForThePrincipalThatUsesIt(t *testing.T) {
	s := newEmptyStore()
	for _, group := range []string{"large", "small"} {
		if err := commitAs(s, "", group, 0); err != nil {
			t.Fatal(err)
		}
	}
	s.Account("large", 0, softLimitBytes)

	if err := commitAs(s, "User:payments", "small", 1); err != nil {
		t.Errorf("commit of the small group: %v", err)
	}
	if err := commitAs(s, "User:greedy", "large", 1); err != ErrStateLimit {
		t.Errorf("commit of the large group: %v, want ErrStateLimit", err)
	}
	if r := s.TakeRejections(); len(r) != 1 || r[0].Holder != "User:greedy" || r[0].LargestGroup != "large" {
		t.Errorf("rejections = %+v, want one that names User:greedy and its group", r)
	}

	s.Account("large", 0, -softLimitBytes)
	for _, group := range []string{"large", "small"} {
		if err := s.Delete(group); err != nil {
			t.Fatal(err)
		}
	}
	if _, held := s.usage.byOwner.Largest(); held != 0 || s.StateBytes() != 0 || len(s.usage.owners) != 0 {
		t.Errorf("usage without groups = %+v, want none", s.usage)
	}
}

func TestSmallOwnersStopAtTheHardLimit(t *testing.T) {
	s := newEmptyStore()
	s.Account("loaded", 0, hardLimitBytes)
	if err := commitAs(s, "User:a", "a", 0); err != nil {
		t.Errorf("commit at the hard limit: %v", err)
	}
	if err := commitAs(s, "User:b", "b", 0); err != ErrStateLimit {
		t.Errorf("commit above the hard limit: %v, want ErrStateLimit", err)
	}
}
