package metadata

import (
	"errors"
	"testing"
)

func createAfter(predecessor *ID) *CreateTopic {
	return &CreateTopic{Name: "a", ID: number(9), Partitions: [][]int32{{1}}, Predecessor: predecessor}
}

func TestPredecessorNeedsVersion3(t *testing.T) {
	if got := MinVersion(createAfter(&ID{})); got != Version3 {
		t.Errorf("MinVersion with a zero Predecessor = %d, want 3", got)
	}
	if got := MinVersion(createAfter(nil)); got >= Version3 {
		t.Errorf("MinVersion without a Predecessor = %d, want less than 3", got)
	}
}

// Topic "a" was deleted twice, with the IDs 1 and 2. A state that was loaded from a snapshot must
// decide like the original.
func TestCreationIsRejectedAfterLaterDeletion(t *testing.T) {
	for name, test := range map[string]struct {
		predecessor *ID
		evicted     bool
		want        error
	}{
		"latest deletion":  {predecessor: new(number(2))},
		"earlier deletion": {predecessor: new(number(1)), want: ErrTopicExists},
		"no deletion seen": {predecessor: &ID{}, want: ErrTopicExists},
		"no predecessor":   {},
		"evicted deletion": {predecessor: new(number(2)), evicted: true},
	} {
		s := newCluster(t)
		for id := uint64(1); id <= 2; id++ {
			mustCreate(t, s, "a", id, 1)
			mustDelete(t, s, "a", id, 100)
		}
		if test.evicted { // as after DeletedNamesMax further deletions
			for _, d := range s.deletions {
				s.view.deleted.drop(d)
			}
			s.deletions = nil
		}
		loaded, err := Parse(s.AppendTo(nil))
		must(t, err)
		for which, s := range map[string]*State{"original": s, "loaded": loaded} {
			r, err := s.Apply(Encode(createAfter(test.predecessor)))
			must(t, err)
			if !errors.Is(r.Rejected, test.want) {
				t.Errorf("%s, %s state: Rejected = %v, want %v", name, which, r.Rejected, test.want)
			}
		}
	}
}
