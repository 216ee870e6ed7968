package mirror_test

import (
	"testing"

	"github.com/oncemq/oncemq/internal/mirror"
)

func TestExclusionsMatchWholeNamesAndWin(t *testing.T) {
	included, _ := mirror.NewSelection("pay.*", "")
	s, err := included.Excluding("pay|drill", "test-.*")
	if err != nil {
		t.Fatal(err)
	}

	for name, want := range map[string]bool{"pay": false, "payments": true, "drill": false, "orders": false} {
		if got := s.Topic(name); got != want {
			t.Errorf("topic %s is selected = %v, want %v", name, got, want)
		}
	}
	for name, want := range map[string]bool{"test-1": false, "a-test-1": true, "pay": true} {
		if got := s.Group(name); got != want {
			t.Errorf("group %s is selected = %v, want %v", name, got, want)
		}
	}
	if _, err := included.Excluding("", "a)|(b"); err == nil {
		t.Error("an invalid pattern was accepted")
	}
}

func TestSelectionMatchesWholeNamesInLists(t *testing.T) {
	for pattern, names := range map[string]map[string]bool{
		"pay|.*log":          {"pay": true, "changelog": true, "payroll": false, "repay": false},
		"billing, audit-.*,": {"billing": true, "audit-1": true, "billings": false},
		"a{1,2},[,x]y,(b,c)": {"aa": true, "aaa": false, "xy": true, "b": false},
		"one,name":           {"one": true, "name": true, "one,name": true},
	} {
		s, err := mirror.NewSelection(pattern, pattern)
		if err != nil {
			t.Fatal(err)
		}
		rest, _ := mirror.Selection{}.Excluding(pattern, pattern)

		for name, want := range names {
			if s.Topic(name) != want || s.Group(name) != want || rest.Topic(name) == want || rest.Group(name) == want {
				t.Errorf("%q: want it to select %q, and to exclude it, only if %t", pattern, name, want)
			}
		}
	}

	for _, patterns := range [][2]string{{"a)|(b", ""}, {"", "["}, {"a,(", ""}} {
		if _, err := mirror.NewSelection(patterns[0], patterns[1]); err == nil {
			t.Errorf("NewSelection%q succeeded", patterns)
		}
	}
}

func TestOnlyTheBrokersOwnNamesAreNeverSelected(t *testing.T) {
	var all mirror.Selection
	for name, want := range map[string]bool{
		"__connect-offsets": true, "_schemas": true, "__consumer_offsets": false, "__share_group_state": false, "__amazon_msk_canary": false,
	} {
		if all.Topic(name) != want {
			t.Errorf("Topic(%q) = %t", name, !want)
		}
	}
	if all.Group("oncemq-mirror") {
		t.Error("the group of the checkpoints is selected")
	}
}
